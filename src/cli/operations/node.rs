//! `quorate node add` and `remove`.

use crate::admin::operations::node;
use crate::api::Exit;

planned! {
    /// Add machines to the cluster. Each gets quorate, the shared file systems of the other nodes, and a journal in
    /// each GFS2 file system. Attach the shared disks first.
    #[argh(subcommand, name = "add", example = "quorate node add node3")]
    AddNode {
        /// the machines, as HOST or USER@HOST; a user other than root needs sudo
        #[argh(positional)]
        hosts: Vec<String>,
        /// if a journal has to be added, let the other nodes unmount and mount again, one after the other
        #[argh(switch)]
        remount: bool,
        /// the .deb or .rpm for machines without this version (default: a copy of the .deb installed here)
        #[argh(option)]
        package: Option<String>,
    }
}

planned! {
    /// Take a node out of the cluster. Its services move, it leaves, and its machine forgets the cluster.
    #[argh(
        subcommand,
        name = "remove",
        example = "quorate node remove node3\nquorate node remove node3 --is-off node3"
    )]
    RemoveNode {
        /// the node, by name or id
        #[argh(positional)]
        node: String,
    }
}

impl AddNode {
    /// Runs the command on the standard streams.
    pub fn run(&self) -> Exit {
        self.options()
            .run("quorate node add", |options| node::add(options, &self.hosts, self.remount, self.package.as_deref()))
    }
}

impl RemoveNode {
    /// Runs the command on the standard streams.
    pub fn run(&self) -> Exit {
        self.options().run("quorate node remove", |options| node::remove(options, &self.node))
    }
}
