//! Remembers which block device has which WWID. Each data disk looks for its paths after each device event, and would
//! otherwise read the WWIDs of all paths of all disks.

use std::path::{Path, PathBuf};

use super::wwid::{attribute, entries};
use crate::base::CRC32C;

/// With more devices than this, each search reads them all.
const DEVICES_MAX: usize = 512;
/// Enough for `sdzzz`, and for `nvme99n99`.
const NAME_BYTES_MAX: usize = 11;

/// The count of the kernel's device events, and the second. A WWID can change without an event.
type Moment = (Option<String>, u64);

/// The devices that have a WWID, each with a checksum of it.
pub(super) struct Census {
    /// `None` if the list is incomplete.
    taken: Option<Moment>,
    devices: heapless::Vec<(u32, heapless::String<NAME_BYTES_MAX, u8>), DEVICES_MAX>,
}

impl Census {
    pub(super) const NONE: Census = Census { taken: None, devices: heapless::Vec::new() };

    /// Calls `found` with each directory in `block` that has this WWID.
    pub(super) fn visit(&mut self, block: &Path, wwid: &str, now: Moment, found: &mut dyn FnMut(PathBuf)) {
        if self.taken.as_ref() != Some(&now) {
            return self.take(block, wwid, now, found);
        }
        let checksum = CRC32C.checksum(wwid.as_bytes());
        let alike = self.devices.iter().filter(|(known, _)| *known == checksum).map(|(_, name)| block.join(&**name));
        alike.filter(|disk| wwid_of(disk).as_deref() == Some(wwid)).for_each(found);
    }

    fn take(&mut self, block: &Path, wanted: &str, now: Moment, found: &mut dyn FnMut(PathBuf)) {
        self.devices.clear();
        self.taken = Some(now);
        for disk in entries(block) {
            let Some(wwid) = wwid_of(&disk) else { continue };
            let name = disk.file_name().and_then(|name| name.to_str()?.try_into().ok());
            if name.is_none_or(|name| self.devices.push((CRC32C.checksum(wwid.as_bytes()), name)).is_err()) {
                self.taken = None;
            }
            if wwid == wanted {
                found(disk);
            }
        }
    }
}

fn wwid_of(disk: &Path) -> Option<String> {
    attribute(disk, "device/wwid")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn devices_are_listed_again_after_an_event_or_if_one_did_not_fit() {
        let block = std::env::temp_dir().join(format!("quorate-census-{}", std::process::id()));
        let add = |name: &str, wwid: &str| {
            std::fs::create_dir_all(block.join(name).join("device")).unwrap();
            std::fs::write(block.join(name).join("device/wwid"), wwid).unwrap();
        };
        let mut census = Census::NONE;
        let mut count = |wwid: &str, events: &str| {
            let mut count = 0;
            census.visit(&block, wwid, (Some(events.into()), 0), &mut |_| count += 1);
            count
        };
        add("sda", "naa.1");
        add("sdb", "naa.2");
        assert_eq!((count("naa.1", "1"), count("naa.2", "1")), (1, 1));
        add("sdc", "naa.2");
        assert_eq!((count("naa.2", "1"), count("naa.2", "2")), (1, 2));
        add("sdc", "naa.3");
        assert_eq!(count("naa.2", "2"), 1, "a device that leads to another disk now is never returned");
        add("a-very-long-name", "naa.2");
        assert_eq!((count("naa.1", "3"), count("naa.2", "3")), (1, 2));
        std::fs::remove_dir_all(&block).unwrap();
    }
}
