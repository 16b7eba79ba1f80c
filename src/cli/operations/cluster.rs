//! The commands of `quorate cluster` that have a plan.

use crate::admin::operations::{cluster, evidence, restart, secret};
use crate::admin::run::rolling::TIMEOUT_S;
use crate::api::Exit;
use crate::health::Trouble;

planned! {
    /// Stop all services, unmount the shared file systems, and stop the agents of all nodes. The machines keep running.
    /// For one node, run `systemctl stop quorate` there.
    #[argh(subcommand, name = "stop")]
    StopCluster {}
}

planned! {
    /// Start the agents, and wait for the shared file systems and the services.
    #[argh(subcommand, name = "start")]
    StartCluster {}
}

planned! {
    /// Destroy the cluster permanently. The nodes forget it, and the reservations are cleared. No file system is
    /// erased.
    #[argh(subcommand, name = "destroy", example = "quorate cluster destroy my-cluster")]
    DestroyCluster {
        /// the name of the cluster; without it the command asks for the name
        #[argh(positional)]
        name: Option<String>,
    }
}

planned! {
    /// Replace the cluster secret and the signing key of the quorum disk, also after a leak. No node restarts.
    #[argh(subcommand, name = "new-secret")]
    NewSecret {}
}

planned! {
    /// Let fences end as soon as the storage shows that the fenced node's writes are over, or always after the timer.
    /// No node restarts.
    #[argh(subcommand, name = "evidence", example = "quorate cluster evidence on")]
    SetEvidence {
        /// on or off
        #[argh(positional, arg_name = "on|off", from_str_fn(is_on))]
        is_on: bool,
    }
}

fn is_on(word: &str) -> Result<bool, String> {
    match word {
        "on" => Ok(true),
        "off" => Ok(false),
        _ => Err("write on or off".into()),
    }
}

fn alert(id: &str) -> Result<Trouble, String> {
    let known = Trouble::ALL.iter().copied().find(|trouble| trouble.as_str() == id);
    known.ok_or_else(|| "no alert has this id; `quorate status --json` shows the ids".into())
}

/// Defines a command that takes one node after the other.
macro_rules! rolling {
    ($command:ident, $name:tt, $reboots:expr, $help:tt) => {
        planned! {
            #[doc = $help]
            #[argh(subcommand, name = $name, error_code(7, "a node was not back in time"))]
            $command {
                /// only these machines, as HOST or USER@HOST (default: all nodes)
                #[argh(positional, arg_name = "host")]
                hosts: Vec<String>,
                /// a shell command to run as root on each machine, before its restart
                #[argh(option)]
                before: Option<String>,
                /// seconds that each step may take (default 900)
                #[argh(option, default = "TIMEOUT_S")]
                timeout: u64,
                /// go on in spite of the alert with this id, such as standby; can be repeated
                #[argh(option, arg_name = "alert", from_str_fn(alert))]
                ignore: Vec<Trouble>,
            }
        }

        impl $command {
            /// Runs the command on the standard streams.
            pub fn run(&self) -> Exit {
                self.options().run(concat!("quorate cluster ", $name), |options| {
                    restart::in_turn(options, &self.hosts, self.before.as_deref(), $reboots, self.timeout, &self.ignore)
                })
            }
        }
    };
}

rolling!(
    RestartCluster,
    "restart",
    false,
    "Restart the agents, one after the other. The command waits until the cluster is healthy after each node, and \
     stops at the first problem."
);
rolling!(RebootCluster, "reboot", true, "Reboot the machines, one after the other, as for a new kernel.");

planned! {
    /// Install a new package of quorate on one node after the other, and restart each agent. Nodes that run the package
    /// already are left alone.
    #[argh(subcommand, name = "upgrade", example = "quorate cluster upgrade ./quorate.deb ./cockpit-quorate.deb")]
    UpgradeCluster {
        /// the .deb or .rpm of quorate, on this machine
        #[argh(positional)]
        package: String,
        /// more packages, such as the web UI; each is installed on the nodes that have an earlier version of it
        #[argh(positional)]
        more: Vec<String>,
        /// reboot each machine, instead of restarting its agent
        #[argh(switch)]
        reboot: bool,
        /// seconds that each step may take (default 900)
        #[argh(option, default = "TIMEOUT_S")]
        timeout: u64,
        /// go on in spite of the alert with this id, such as standby; can be repeated
        #[argh(option, arg_name = "alert", from_str_fn(alert))]
        ignore: Vec<Trouble>,
    }
}

impl StopCluster {
    /// Runs the command on the standard streams.
    pub fn run(&self) -> Exit {
        self.options().run("quorate cluster stop", cluster::stop_all)
    }
}

impl StartCluster {
    /// Runs the command on the standard streams.
    pub fn run(&self) -> Exit {
        self.options().run("quorate cluster start", cluster::start_all)
    }
}

impl DestroyCluster {
    /// Runs the command on the standard streams.
    pub fn run(&self) -> Exit {
        self.options().run("quorate cluster destroy", |options| cluster::destroy_named(options, self.name.as_deref()))
    }
}

impl NewSecret {
    /// Runs the command on the standard streams.
    pub fn run(&self) -> Exit {
        self.options().run("quorate cluster new-secret", secret::replace)
    }
}

impl SetEvidence {
    /// Runs the command on the standard streams.
    pub fn run(&self) -> Exit {
        self.options().run("quorate cluster evidence", |options| evidence::turn(options, self.is_on))
    }
}

impl UpgradeCluster {
    /// Runs the command on the standard streams.
    pub fn run(&self) -> Exit {
        self.options().run("quorate cluster upgrade", |options| {
            restart::upgrade(options, &self.package, &self.more, self.reboot, self.timeout, &self.ignore)
        })
    }
}
