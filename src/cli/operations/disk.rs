//! `quorate disk add` and `remove`.

use crate::admin::operations::disk;
use crate::api::Exit;

planned! {
    /// Add a shared disk to the cluster, so that fencing covers it. Attach the disk to all nodes first. The command
    /// looks for new disks, also in a dry run, and changes no data.
    #[argh(subcommand, name = "add", example = "quorate disk add\nquorate disk add /dev/sdc --service web")]
    AddDisk {
        /// the disk, by its path here or as wwid:ID (default: the only empty shared disk)
        #[argh(positional)]
        disk: Option<String>,
        /// a service that is going to use the disk
        #[argh(option)]
        service: Option<String>,
    }
}

planned! {
    /// Take a data disk out of the cluster. Its data stays on it. A disk that is still in use is refused.
    #[argh(subcommand, name = "remove", example = "quorate disk remove data2")]
    RemoveDisk {
        /// the disk, by its path here or its name in `quorate disk list`
        #[argh(positional)]
        disk: String,
    }
}

impl AddDisk {
    /// Runs the command on the standard streams.
    pub fn run(&self) -> Exit {
        self.options()
            .run("quorate disk add", |options| disk::add(options, self.disk.as_deref(), self.service.as_deref()))
    }
}

impl RemoveDisk {
    /// Runs the command on the standard streams.
    pub fn run(&self) -> Exit {
        self.options().run("quorate disk remove", |options| disk::remove(options, &self.disk))
    }
}
