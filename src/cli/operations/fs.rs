//! `quorate fs create`, `grow` and `check`.

use super::size;
use crate::admin::operations::{fs_check, fs_create, fs_grow};
use crate::api::Exit;

planned! {
    /// Create a GFS2 file system on a new logical volume in a shared volume group, and mount it on all nodes. Only
    /// empty disks and free space are used.
    #[argh(
        subcommand,
        name = "create",
        example = "quorate fs create /archive --disk data2\nquorate fs create /mail --group shared --size 20G"
    )]
    CreateFileSystem {
        /// the mount point, whose last part names the volume
        #[argh(positional)]
        directory: String,
        /// an empty data disk, by its name in `quorate disk list`; can be repeated
        #[argh(option)]
        disk: Vec<String>,
        /// the shared volume group, which is made if necessary (default: shared)
        #[argh(option)]
        group: Option<String>,
        /// the size, such as 10G (default: all free space of the group)
        #[argh(option, from_str_fn(size::parse))]
        size: Option<u64>,
    }
}

planned! {
    /// Grow a mounted GFS2 file system. The new space can come from an enlarged disk, from the volume group, or from an
    /// additional disk.
    #[argh(
        subcommand,
        name = "grow",
        example = "quorate fs grow /storage\nquorate fs grow /archive --size 50G --disk data3"
    )]
    GrowFileSystem {
        /// the mount point
        #[argh(positional)]
        directory: String,
        /// the new size of its logical volume, such as 50G (default: all free space is taken)
        #[argh(option, from_str_fn(size::parse))]
        size: Option<u64>,
        /// an empty data disk to add to its volume group; can be repeated
        #[argh(option)]
        disk: Vec<String>,
    }
}

planned! {
    /// Unmount a GFS2 file system on all nodes, check it with fsck.gfs2, and mount it again. If the check finds errors
    /// or is interrupted, the file system stays unmounted, also after a reboot.
    #[argh(subcommand, name = "check", example = "quorate fs check /storage\nquorate fs check /storage --repair")]
    CheckFileSystem {
        /// the mount point
        #[argh(positional)]
        directory: String,
        /// repair all errors, which can lose files; without this the check only reads
        #[argh(switch)]
        repair: bool,
        /// cancel an earlier check, and mount the file system as it is
        #[argh(switch)]
        cancel: bool,
    }
}

impl CreateFileSystem {
    /// Runs the command on the standard streams.
    pub fn run(&self) -> Exit {
        self.options().run("quorate fs create", |options| {
            fs_create::create(options, &self.directory, &self.disk, self.group.as_deref(), self.size)
        })
    }
}

impl GrowFileSystem {
    /// Runs the command on the standard streams.
    pub fn run(&self) -> Exit {
        self.options().run("quorate fs grow", |options| fs_grow::grow(options, &self.directory, &self.disk, self.size))
    }
}

impl CheckFileSystem {
    /// Runs the command on the standard streams.
    pub fn run(&self) -> Exit {
        self.options()
            .run("quorate fs check", |options| fs_check::check(options, &self.directory, self.repair, self.cancel))
    }
}
