//! `quorate cluster test`.

use argh::{ArgsInfo, FromArgs};

use super::term::finish;
use crate::admin::operations::cluster_test::test;
use crate::api::Exit;

/// Test whether this platform is safe: pause, disconnect and switch off nodes and storage, while all nodes write. The
/// command asks you for each fault, notices it, and judges. It interrupts everything, so run it before you go live.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "test",
    example = "quorate cluster test --only pause,network",
    error_code(1, "a trial has failed, none has passed, or the test could not begin")
)]
pub struct TestCluster {
    /// run only these trials, with commas between them: migration, backup, path, fenced-write, pause, network,
    /// storage-cut, shutdown, last-node, storage-restart, power-loss
    #[argh(option, arg_name = "trials")]
    only: Vec<String>,
    /// how long the cluster may take for a fence, or a node for its return (default: 600)
    #[argh(option, arg_name = "seconds", default = "600")]
    timeout: u32,
    /// talk to a script that causes the faults, in one JSON object per line
    #[argh(switch)]
    json: bool,
}

impl TestCluster {
    pub fn run(self) -> Exit {
        finish("quorate cluster test", test(&self.only, self.timeout, self.json))
    }
}
