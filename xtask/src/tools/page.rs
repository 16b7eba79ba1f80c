//! The browser test of the Cockpit page. The checks are in tests/page.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;
use argh::FromArgs;
use fs_err as fs;

use crate::paths::{self, RunDir};
use crate::{apt, build, process};

/// Unpacked and not installed: cockpit-ws would open a login on this machine's network.
const COCKPIT: [&str; 3] = ["cockpit-ws", "cockpit-bridge", "cockpit-system"];

/// Test the Cockpit page with headless Chromium against Cockpit and four agents, in namespaces. Needs root.
#[derive(FromArgs)]
#[argh(subcommand, name = "page")]
pub struct Page {
    /// the quorate binary (default: build it)
    #[argh(option)]
    binary: Option<PathBuf>,
    /// take Cockpit from this Debian suite, such as bookworm-backports
    #[argh(option)]
    suite: Option<String>,
    /// write the pictures in docs/images
    #[argh(switch)]
    screenshots: bool,
    /// run only this part: wizard, forms, overview, previews, storage, conflicts, drafts, stress, nodes or access; can
    /// be repeated
    #[argh(option)]
    only: Vec<String>,
    /// the number of changes that the four clients of the part `stress` make (default 4)
    #[argh(option, default = "4")]
    changes: u32,
}

impl Page {
    /// Runs the subcommand.
    pub fn run(self) -> Result<()> {
        apt::ensure_for_page()?;
        let cockpit = match &self.suite {
            Some(suite) => apt::unpack_from(suite, "cockpit", &COCKPIT)?,
            None => apt::unpack("cockpit", &COCKPIT)?,
        };
        let binary = self.binary.map_or_else(build::local, Ok)?;
        let run = RunDir::create()?;
        // The test is PID 1 of its namespace, so all that it starts ends with it.
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "unshare", "--mount", "--net", "--pid", "--mount-proc", "--kill-child"]);
        command.args(["/usr/bin/python3", "-B"]).arg(paths::workspace().join("tests/page/run.py"));
        command.args([run.files(), &binary, &cockpit]);
        command.arg(format!("--changes={}", self.changes));
        command.args(self.only.iter().map(|part| format!("--only={part}")));
        if self.screenshots {
            let images = paths::workspace().join("docs/images");
            fs::create_dir_all(&images)?;
            command.arg("--screenshots").arg(images);
        }
        process::run(&mut command)
    }
}
