//! Mount options, read as mount(8) reads them.

use std::ffi::CString;
use std::path::Path;

use rustix::io::Errno;
use rustix::mount::{MountFlags, MountPropagationFlags as Propagation, mount_change};

/// `MS_I_VERSION`, for which rustix has no name.
const I_VERSION: MountFlags = MountFlags::from_bits_retain(1 << 23);

/// Generic mount options with their opposites.
const FLAGS: [(&str, &str, MountFlags); 15] = [
    ("ro", "rw", MountFlags::RDONLY),
    ("noatime", "atime", MountFlags::NOATIME),
    ("nodiratime", "diratime", MountFlags::NODIRATIME),
    ("relatime", "norelatime", MountFlags::RELATIME),
    ("strictatime", "nostrictatime", MountFlags::STRICTATIME),
    ("lazytime", "nolazytime", MountFlags::LAZYTIME),
    ("nodev", "dev", MountFlags::NODEV),
    ("nosuid", "suid", MountFlags::NOSUID),
    ("noexec", "exec", MountFlags::NOEXEC),
    ("nosymfollow", "symfollow", MountFlags::NOSYMFOLLOW),
    ("sync", "async", MountFlags::SYNCHRONOUS),
    ("dirsync", "nodirsync", MountFlags::DIRSYNC),
    ("silent", "loud", MountFlags::SILENT),
    ("mand", "nomand", MountFlags::PERMIT_MANDATORY_FILE_LOCKING),
    ("iversion", "noiversion", I_VERSION),
];

/// With an `r` in front, each also applies to the mounts below.
const PROPAGATIONS: [(&str, Propagation); 4] = [
    ("private", Propagation::PRIVATE),
    ("shared", Propagation::SHARED),
    ("slave", Propagation::DOWNSTREAM),
    ("unbindable", Propagation::UNBINDABLE),
];

/// These say when and by whom a line of /etc/fstab is mounted, or are comments.
const FOR_TOOLS: [&str; 9] =
    ["defaults", "auto", "noauto", "nofail", "_netdev", "nouser", "nousers", "noowner", "nogroup"];
const PREFIXES_FOR_TOOLS: [&str; 6] = ["x-", "X-", "comment=", "user=", "helper=", "uhelper="];

/// With these mount(8) mounts another device than the named one, or another view of its files.
const INDIRECT: [&str; 6] = ["loop", "offset", "sizelimit", "encryption", "X-mount.subdir", "X-mount.idmap"];

/// The options that change the root directory after the mount, and the programs that do the same.
const OF_ROOT: [(&str, &str); 3] = [("X-mount.owner", "chown"), ("X-mount.group", "chgrp"), ("X-mount.mode", "chmod")];

/// mount(8) drops these where SELinux is off, and the kernel would refuse them.
const OF_SELINUX: [&str; 5] = ["context", "fscontext", "defcontext", "rootcontext", "seclabel"];
const SELINUX_IS_ON: &str = "/sys/fs/selinux/enforce";

/// The options of a mount, sorted by who carries them out.
#[derive(Debug, PartialEq, Eq)]
pub struct Options<'a> {
    /// The flags of mount(2).
    pub flags: MountFlags,
    /// The options for the driver. Those that [`is_indirect`] are among them, so that the mount fails.
    pub of_driver: Vec<&'a str>,
    /// The programs to run on the root directory, each with its first argument.
    pub of_root: Vec<(&'static str, &'a str)>,
    propagations: Vec<Propagation>,
}

impl<'a> Options<'a> {
    /// Reads a list with commas. Later options override earlier ones.
    pub fn parse(list: &'a str) -> Options<'a> {
        let mut options =
            Options { flags: MountFlags::empty(), of_driver: vec![], of_root: vec![], propagations: vec![] };
        // The categories of an SELinux context have commas. A stray quote must not swallow the options that follow.
        let has_pairs = list.matches('"').count().is_multiple_of(2);
        let mut is_quoted = false;
        let is_separator = |c: char| {
            is_quoted ^= has_pairs && c == '"';
            c == ',' && !is_quoted
        };
        list.split(is_separator).filter(|option| !option.is_empty()).for_each(|option| options.add(option));
        options
    }

    fn add(&mut self, option: &'a str) {
        let (key, value) = option.split_once('=').unwrap_or((option, ""));
        if let Some((_, _, flag)) = FLAGS.iter().find(|(set, _, _)| *set == option) {
            self.flags |= *flag;
        } else if let Some((_, _, flag)) = FLAGS.iter().find(|(_, clear, _)| *clear == option) {
            self.flags -= *flag;
        } else if matches!(option, "user" | "users") {
            self.flags |= MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
        } else if matches!(option, "owner" | "group") {
            self.flags |= MountFlags::NOSUID | MountFlags::NODEV;
        } else if let Some(propagation) = propagation_of(option) {
            self.propagations.push(propagation);
        } else if let Some((_, program)) = OF_ROOT.iter().find(|(name, _)| *name == key) {
            self.of_root.push((program, value));
        } else if is_indirect(option) || !is_ignored(option, key) {
            self.of_driver.push(option);
        }
    }

    /// The last argument of mount(2).
    pub fn data(&self) -> Option<CString> {
        // Options cannot contain a NUL, because neither the configuration nor a command line can.
        CString::new(self.of_driver.join(",")).ok().filter(|data| !data.is_empty())
    }

    /// Sets the propagation of the mount with this root. mount(2) cannot do that in the call that mounts.
    pub fn propagate(&self, root: &str) -> Result<(), Errno> {
        self.propagations.iter().try_for_each(|propagation| mount_change(root, *propagation))
    }
}

/// True for an option with which neither fencing nor the guards would cover what is mounted.
pub fn is_indirect(option: &str) -> bool {
    let key = option.split('=').next().unwrap_or_default();
    INDIRECT.contains(&key) || key.starts_with("verity.")
}

fn is_ignored(option: &str, key: &str) -> bool {
    FOR_TOOLS.contains(&option)
        || PREFIXES_FOR_TOOLS.iter().any(|prefix| option.starts_with(prefix))
        || (OF_SELINUX.contains(&key) && !Path::new(SELINUX_IS_ON).exists())
}

fn propagation_of(option: &str) -> Option<Propagation> {
    let (_, propagation) = PROPAGATIONS.iter().find(|(name, _)| *name == option.trim_prefix('r'))?;
    Some(if option.starts_with('r') { *propagation | Propagation::REC } else { *propagation })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_for_tools_never_reach_the_kernel() {
        let list = "defaults,auto,noauto,nofail,_netdev,nouser,nousers,noowner,nogroup,user=anna,comment=\"a,b\",\
                    x-initrd.mount,X-app.note,X-mount.mkdir=0700,helper=a,uhelper=b,,";
        assert_eq!(Options::parse(list), Options::parse(""));
        assert_eq!(Options::parse("").data(), None);
    }

    #[test]
    fn later_flags_override_earlier_and_implied_ones() {
        let flags = |list| Options::parse(list).flags;
        assert_eq!(flags("noatime,nodev"), MountFlags::NOATIME | MountFlags::NODEV);
        assert_eq!(flags("ro,noexec,rw"), MountFlags::NOEXEC);
        assert_eq!(flags("ro,defaults"), MountFlags::RDONLY);
        assert_eq!(flags("exec,users"), flags("nosuid,nodev,noexec"));
        assert_eq!(flags("user,exec"), flags("owner"));
        assert_eq!(flags("group,dev"), MountFlags::NOSUID);
    }

    #[test]
    fn the_driver_gets_the_rest() {
        let options = Options::parse("acl,,noatime,rslave,user_xattr,X-mount.mode=750,X-mount.subdir=a,errors=panic");
        assert_eq!(options.data().unwrap(), c"acl,user_xattr,X-mount.subdir=a,errors=panic");
        assert_eq!(options.of_root, [("chmod", "750")]);
        assert_eq!(options.propagations, [Propagation::DOWNSTREAM | Propagation::REC]);
    }
}
