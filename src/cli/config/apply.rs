//! `quorate config apply`.

use std::path::PathBuf;

use argh::{ArgsInfo, FromArgs};

use crate::admin::change::local;
use crate::api::{Exit, Failure};

/// Switch the running cluster to a configuration.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "apply",
    error_code(1, "not confirmed; active, but its heuristics or services fail; --dry-run: it needs an outage"),
    error_code(5, "the configuration is refused, or not possible in a running cluster"),
    error_code(7, "timed out")
)]
pub(super) struct Apply {
    /// the configuration, as TOML or compiled
    #[argh(positional)]
    file: PathBuf,
    /// only show what would change
    #[argh(switch)]
    dry_run: bool,
    /// apply it even if a running service is known not to start again, a heuristic would cause a loss of quorum, or a
    /// data disk seems wrong; keep it even if a service cannot be stopped
    #[argh(switch)]
    force: bool,
    /// on a cluster created by `setup`: change the running cluster only, and not what its nodes boot with
    #[argh(switch)]
    running_only: bool,
    /// a removed node whose machine you have switched off for good; can be repeated
    #[argh(option, arg_name = "node")]
    is_off: Vec<String>,
    /// do not ask for confirmation
    #[argh(switch, short = 'y')]
    yes: bool,
    /// seconds to wait until the configuration is active (default 60), and then for its services (default 300)
    #[argh(option)]
    timeout: Option<u64>,
    /// the agent's socket, if several agents are running
    #[argh(option)]
    socket: Option<String>,
}

impl Apply {
    pub(super) fn run(self) -> Result<Exit, Failure> {
        let Apply { file, dry_run, force, running_only, is_off, yes, timeout, socket } = self;
        local::Apply { file, base: None, dry_run, force, running_only, is_off, yes, timeout, socket }.run()
    }
}
