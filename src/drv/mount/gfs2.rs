//! The mount options that keep a GFS2 from being damaged.

use std::fs;
use std::path::{Path, PathBuf};

use super::MountLine;
use crate::base::LockspaceName;

/// Has a directory for each mounted GFS2 (fs/gfs2/sys.c).
pub const SYSFS: &str = "/sys/fs/gfs2";
const PANIC: &str = "errors=panic";

/// Adds `errors=panic`, unless the options decide otherwise. Before Linux 6.19, a node that does not panic releases a
/// lock whose data it has failed to write (`do_xmote` in fs/gfs2/glock.c).
pub fn with_panic(options: &str) -> String {
    // The kernel refuses a panic beside `debug`.
    let decides = |option: &str| option.starts_with("errors=") || ["debug", "lockproto=lock_nolock"].contains(&option);
    with_default(options, PANIC, decides)
}

/// Adds `lockproto=lock_dlm`, unless the options name a protocol. Otherwise each node would mount a GFS2 that was
/// formatted with lock_nolock without any lock, and destroy it.
pub fn with_dlm(options: &str) -> String {
    with_default(options, "lockproto=lock_dlm", |option| option.starts_with("lockproto="))
}

fn with_default(options: &str, default: &str, decides: impl Fn(&str) -> bool) -> String {
    if options.split(',').any(decides) {
        return options.into();
    }
    if options.is_empty() { default.into() } else { format!("{options},{default}") }
}

/// True for a GFS2 that uses the DLM, and whose kernel would go on after an error. `sysfs`: [`SYSFS`].
pub fn lacks_panic(line: &MountLine<'_>, sysfs: &Path) -> bool {
    if line.kind != "gfs2" || line.has_option(PANIC) {
        return false;
    }
    // The mount table names the protocol only if an option has chosen it.
    lockspace_of(line, sysfs).is_some()
}

/// The lockspace of a mounted GFS2 that uses the DLM, and its directory, which is called `CLUSTER:LOCKSPACE`.
pub fn lockspace_of(line: &MountLine<'_>, sysfs: &Path) -> Option<(LockspaceName, PathBuf)> {
    let entry = fs::read_dir(sysfs).ok()?.flatten().find(|entry| {
        let is = |name, value| fs::read_to_string(entry.path().join(name)).is_ok_and(|text| text.trim() == value);
        is("id", line.number) && is("lock_module/proto_name", "lock_dlm")
    })?;
    Some((LockspaceName::new(entry.file_name().to_str()?.rsplit(':').next()?)?, entry.path()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_choice_of_the_administrator_keeps_the_panic_out() {
        for (options, want) in [
            ("", "errors=panic"),
            ("rw,nodebug,x-errors=no", "rw,nodebug,x-errors=no,errors=panic"),
            ("lockproto=lock_dlm", "lockproto=lock_dlm,errors=panic"),
            ("errors=panic,ro", "errors=panic,ro"),
            ("ro,errors=withdraw", "ro,errors=withdraw"),
            ("debug", "debug"),
            ("lockproto=lock_nolock", "lockproto=lock_nolock"),
        ] {
            assert_eq!(with_panic(options), want);
        }
    }

    #[test]
    fn only_a_gfs2_with_the_dlm_needs_the_panic() {
        let sysfs = std::env::temp_dir().join(format!("quorate-gfs2-{}", std::process::id()));
        for (number, protocol) in [("8:1", "lock_dlm"), ("8:2", "lock_nolock")] {
            let dir = sysfs.join(protocol);
            fs::create_dir_all(dir.join("lock_module")).unwrap();
            fs::write(dir.join("id"), format!("{number}\n")).unwrap();
            fs::write(dir.join("lock_module/proto_name"), format!("{protocol}\n")).unwrap();
        }
        for (line, want) in [
            ("2 1 8:1 / /a rw - gfs2 /dev/sda1 rw,acl", true),
            ("2 1 8:1 / /a rw - gfs2 /dev/sda1 rw,errors=panic,acl", false),
            ("2 1 8:2 / /a rw - gfs2 /dev/sda2 rw", false),
        ] {
            assert_eq!(lacks_panic(&super::super::parse(line.as_bytes()).unwrap(), &sysfs), want, "{line}");
        }
        fs::remove_dir_all(sysfs).unwrap();
    }
}
