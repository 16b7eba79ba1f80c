//! Keeps a data disk's thread from any disk but the one that the configuration has recorded. On another disk a fence
//! would look proven, and prove nothing.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use super::multipath::Multipath;
use crate::config::wwid::Wwid;

/// The recorded WWID of one disk. A change of the configuration can set it while the disk's thread runs.
#[derive(Clone, Default)]
pub struct Recorded(Arc<Mutex<Option<Wwid>>>);

impl Recorded {
    /// Sets or clears it.
    pub fn set(&self, wwid: Option<&str>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = wwid.and_then(|wwid| wwid.try_into().ok());
    }

    fn get(&self) -> Option<Wwid> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// The thread's side.
#[derive(Default)]
pub struct Binding {
    name: String,
    recorded: Recorded,
    /// In emulation, the file of the disk. The one that has `.wwid` appended to its name holds the WWID.
    emulated: Option<PathBuf>,
    /// The refusal that was last logged.
    reported: String,
}

impl Binding {
    /// For the disk with this name in the configuration.
    pub fn new(name: &str, recorded: Recorded, emulated: Option<PathBuf>) -> Binding {
        Binding { name: name.into(), recorded, emulated, reported: String::new() }
    }

    /// The `wwid:` name of the disk that the configured name leads to.
    pub fn found(&self, multipath: Option<&Multipath>) -> Option<String> {
        if let Some(multipath) = multipath {
            return multipath.wwid().map(String::from);
        }
        let text = std::fs::read_to_string(self.emulated.as_ref()?.with_added_extension("wwid")).ok()?;
        crate::drv::disk::wwid::name(&text)
    }

    /// May a command go to the disk? Logs why not.
    pub fn admits(&mut self, mut multipath: Option<&mut Multipath>) -> bool {
        let Some(recorded) = self.recorded.get() else { return true };
        multipath.iter_mut().for_each(|multipath| multipath.identify());
        let found = self.found(multipath.as_deref());
        let why = match found.as_deref().map(|found| found.trim_prefix("wwid:")) {
            Some(found) if found == recorded => return true,
            Some(found) => format!(
                "this is {found}, and the cluster's disk is {recorded}; attach that one under this name, and reboot. \
                 If the disk was replaced, change the wwid in its [[data]] section"
            ),
            None => format!("the cluster's disk {recorded} is not found under this name; retrying"),
        };
        if why != self.reported {
            log::error!("data disk {}: {why}", self.name);
            self.reported = why;
        }
        false
    }
}
