//! Finds the lines of /etc/fstab for the file systems of a service. The guard makes them harmless to the data, but a
//! boot that waits for such a mount ends in emergency mode.

use std::path::{Path, PathBuf};

use super::devices;
use super::wishes::{Guarded, Source};
use crate::base::guards::FstabLine;
use crate::config::device::is_in_group;
use crate::drv::mount::fstab::{self, Line};
use crate::resource::{device, unit};

/// The gravest line of this text for the service, which has these devices.
pub fn line_for(text: &str, service: &Guarded, devices: &[PathBuf]) -> Option<FstabLine> {
    let numbered = (1..).zip(text.lines()).filter_map(|(number, row)| Some((number, fstab::lines(row).next()?)));
    let found = numbered.filter(|(_, line)| is_for(line, service, devices)).filter_map(|(number, line)| {
        let fails_boot = line.is_automatic() && !line.has_option("nofail") && !line.has_option("x-systemd.automount");
        (fails_boot || !makes_unit(&line, service)).then_some(FstabLine { number, fails_boot })
    });
    found.min_by_key(|line| !line.fails_boot)
}

fn is_for(line: &Line, service: &Guarded, devices: &[PathBuf]) -> bool {
    let name = device::path_of_source(&line.source().to_string_lossy());
    // Other sources may lead through a dead NFS mount.
    let path = if name.starts_with("/dev/") { device::find(&name) } else { None };
    service.directories.iter().any(|directory| line.directory == Path::new(directory))
        || service.groups().any(|group| is_in_group(&name, group))
        || devices::shared(path.as_slice(), service, devices).is_some()
}

/// True if systemd makes one of the service's mount units from this line.
fn makes_unit(line: &Line, service: &Guarded) -> bool {
    let made = Source::Unit(unit::escape(&line.directory.to_string_lossy()) + ".mount");
    service.sources.iter().any(|(_, source)| *source == made)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ServiceId;

    #[test]
    fn only_a_line_that_the_boot_waits_for_fails_it() {
        let sources = vec![(0, Source::Group("vg".into())), (1, Source::Unit("srv-db.mount".into()))];
        let directories = vec!["/var/www".into(), "/srv/db".into()];
        let service = Guarded { id: ServiceId::of("web"), name: "web".into(), sources, directories };
        for (text, want) in [
            ("UUID=1 /var/www/ ext4 defaults 0 2", Some((1, true))),
            ("\r\n/dev/mapper/vg-www\t/mnt ext4 noauto_da_alloc\r\n", Some((2, true))),
            ("/dev/vg/www /mnt ext4 nofail", Some((1, false))),
            ("/dev/vg/www /mnt ext4 noauto\n/dev/vg/www /var/www ext4", Some((2, true))),
            ("/dev/vg/www /mnt ext4 x-systemd.automount", Some((1, false))),
            ("/dev/vg/db /srv/db ext4 noauto", None),
            ("#/dev/vg/www /var/www ext4 defaults", None),
            ("/dev/vg2/root / ext4 defaults", None),
        ] {
            assert_eq!(line_for(text, &service, &[]).map(|line| (line.number, line.fails_boot)), want, "{text}");
        }
    }
}
