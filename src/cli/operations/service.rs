//! `quorate service add`, `edit` and `remove`.

use crate::admin::operations::service::{self, Request};
use crate::admin::operations::service_storage::StorageWishes;
use crate::admin::text::service_edits::ServiceEdits;
use crate::api::Exit;

/// Defines a command with the options that describe a service.
macro_rules! describing {
    ($(#[$attribute:meta])* $command:ident { $($field:tt)* }) => {
        planned! {
            $(#[$attribute])*
            $command {
                /// the name of the service
                #[argh(positional)]
                name: String,
                $($field)*
                /// a directory on which the service mounts a file system; needs --disk
                #[argh(option, arg_name = "directory")]
                mount: Option<String>,
                /// the shared disk, partition or logical volume for --mount, such as /dev/sdc or data2. A file system
                /// on it is used as it is; an empty disk gets a volume group with ext4. A new disk needs no `disk add`.
                /// Leave this out to have the nodes look for new disks, and list the empty ones
                #[argh(option)]
                disk: Option<String>,
                /// make an XFS instead of an ext4
                #[argh(switch)]
                xfs: bool,
                /// make no volume group
                #[argh(switch)]
                no_lvm: bool,
                /// fill the empty file system with the files that the directory has on this node, and then do as for
                /// --set-aside
                #[argh(switch)]
                copy: bool,
                /// on each node that has files in the directory, stop the service's units and move the files to
                /// DIRECTORY.before-quorate
                #[argh(switch)]
                set_aside: bool,
                /// a floating IP, such as 10.0.0.50 or 10.0.0.50/24; can be repeated
                #[argh(option, arg_name = "ip")]
                address: Vec<String>,
                /// a systemd unit or timer, which is then disabled on all nodes; can be repeated
                #[argh(option)]
                unit: Vec<String>,
                /// an OCF agent with its parameters, such as "heartbeat:apache port=80"; can be repeated
                #[argh(option)]
                agent: Vec<String>,
                /// the path of a script that takes start, stop and status, with its arguments; can be repeated
                #[argh(option)]
                program: Vec<String>,
                /// a unit, agent or program whose failure never stops or moves the service, such as an exporter; can
                /// be repeated
                #[argh(option, arg_name = "daemon")]
                optional: Vec<String>,
                /// a command that exits with 0 while the last daemon works, not counting optional ones
                #[argh(option, arg_name = "command")]
                check: Option<String>,
                /// a TCP port that is open on the service's node, for the probe of a load balancer; can be repeated
                #[argh(option)]
                port: Vec<String>,
                /// a mount point or unit that the node must have, such as /storage; can be repeated
                #[argh(option, arg_name = "what")]
                requires: Vec<String>,
                /// the nodes that may run it, the preferred one first, such as node2,node1 (default: any node)
                #[argh(option)]
                nodes: Option<String>,
                /// a setting of `man quorate.toml`: KEY=VALUE for the service, such as failback=true, or
                /// RESOURCE:KEY=VALUE, such as mount:options=noatime; can be repeated
                #[argh(option, arg_name = "setting")]
                set: Vec<String>,
            }
        }

        impl $command {
            fn request(&self) -> Request<'_> {
                let Self { xfs, no_lvm, copy, set_aside, .. } = *self;
                let (directory, disk) = (self.mount.clone(), self.disk.clone());
                let edits = ServiceEdits {
                    nodes: self.nodes.clone(),
                    requires: self.requires.clone(),
                    addresses: self.address.clone(),
                    ports: self.port.clone(),
                    units: self.unit.clone(),
                    agents: self.agent.clone(),
                    programs: self.program.clone(),
                    optional: self.optional.clone(),
                    check: self.check.clone(),
                    set: self.set.clone(),
                    ..ServiceEdits::default()
                };
                let storage = StorageWishes { directory, disk, xfs, no_lvm, copy, set_aside };
                Request { name: &self.name, edits, storage }
            }
        }
    };
}

describing! {
    /// Add a service, and start it. Install its software on each node first. Only an empty disk or volume is ever
    /// formatted.
    #[argh(
        subcommand,
        name = "add",
        example = "quorate service add web --mount /srv/web --disk /dev/sdc \\\n  --address 10.0.0.50 --unit apache2",
        example = "quorate service add db --mount /var/lib/postgresql --disk /dev/sdc --copy \\\n  \
            --address 10.0.0.51 --unit postgresql@17-main \\\n  --check /usr/bin/pg_isready \
            --set mount:remove=17/main/postmaster.pid",
        example = "quorate service add shop --requires /storage --address 10.0.0.52 \\\n  \
            --unit nginx --optional nginx-exporter --nodes node2,node1",
        note = "The resources start in this order: requirements, file system, floating IPs,\nports, units, agents, \
            programs, optional ones. RESOURCE is the name of one,\nsuch as apache2 or 10.0.0.50, or its kind, or its \
            number in that order."
    )]
    AddService {}
}

describing! {
    /// Change a service: add, replace or remove its resources and settings, or rename it. The plan says what is
    /// restarted.
    #[argh(
        subcommand,
        name = "edit",
        example = "quorate service edit web --address 10.0.0.60 --optional exporter",
        example = "quorate service edit web --replace 10.0.0.50=10.0.0.55 --remove exporter",
        example = "quorate service edit db --set mount:options=noatime --unset unit:check",
        example = "quorate service edit db --nodes node2,node1 --set failback=true",
        example = "quorate service edit db --rename orders",
        note = "RESOURCE is the name of a resource, such as apache2 or 10.0.0.50, or its\nkind, or its number. \
            `quorate config show --running` lists them."
    )]
    EditService {
        /// a new name. A running service is restarted, and a stopped one stays stopped
        #[argh(option, arg_name = "name")]
        rename: Option<String>,
        /// RESOURCE=NEW: put another unit, IP address or the like in the place of one, with the same settings; can be
        /// repeated
        #[argh(option, arg_name = "pair")]
        replace: Vec<String>,
        /// a resource to remove; can be repeated
        #[argh(option, arg_name = "resource")]
        remove: Vec<String>,
        /// KEY or RESOURCE:KEY: return a setting to its default; can be repeated
        #[argh(option, arg_name = "key")]
        unset: Vec<String>,
        /// start the new resources before this one (default: a file system before the daemons, and all else last)
        #[argh(option, arg_name = "resource")]
        before: Option<String>,
    }
}

planned! {
    /// Stop a service, and remove it from the cluster. Its disks and files stay as they are.
    #[argh(subcommand, name = "remove", example = "quorate service remove web")]
    RemoveService {
        /// the name of the service
        #[argh(positional)]
        name: String,
    }
}

impl AddService {
    /// Runs the command on the standard streams.
    pub fn run(&self) -> Exit {
        self.options().run("quorate service add", |options| service::add(options, &self.request()))
    }
}

impl EditService {
    /// Runs the command on the standard streams.
    pub fn run(&self) -> Exit {
        let mut request = self.request();
        request.edits = ServiceEdits {
            rename: self.rename.clone(),
            replace: self.replace.clone(),
            remove: self.remove.clone(),
            unset: self.unset.clone(),
            before: self.before.clone(),
            ..request.edits
        };
        self.options().run("quorate service edit", |options| service::edit(options, &request))
    }
}

impl RemoveService {
    /// Runs the command on the standard streams.
    pub fn run(&self) -> Exit {
        self.options().run("quorate service remove", |options| service::remove(options, &self.name))
    }
}
