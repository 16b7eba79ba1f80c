//! The verbs of `cargo xtask kit`.

use std::fs::TryLockError;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail};
use argh::FromArgs;
use fs_err as fs;

use super::user::{self, say};
use super::{Choices, Site};
use crate::kit::default_folder;
use crate::kit::manifest::Manifest;
use crate::process;

#[derive(FromArgs)]
#[argh(subcommand)]
pub enum Verb {
    Create(Create),
    Start(Start),
    Console(Console),
    Test(Test),
    Update(Update),
    Check(Check),
    Stop(Stop),
    Remove(Remove),
}

/// Check this machine, and make the VMs and their disks. Existing ones are kept.
#[derive(FromArgs)]
#[argh(subcommand, name = "create")]
pub struct Create {
    /// the kit's folder (default: kit, in the source tree)
    #[argh(option, default = "default_folder()")]
    folder: PathBuf,
    /// make the VMs domains of libvirt; the kit remembers it
    #[argh(switch)]
    libvirt: bool,
    /// the URI of libvirt (default: that of virsh)
    #[argh(option)]
    connect: Option<String>,
    /// the page's port on 127.0.0.1 (default: 8080); if it is taken, a free one is used
    #[argh(option)]
    port: Option<u16>,
}

/// Boot the VMs, after making them if necessary, and wait for the page. Also mends what a broken-off test has left.
#[derive(FromArgs)]
#[argh(subcommand, name = "start")]
pub struct Start {
    /// the kit's folder (default: kit, in the source tree)
    #[argh(option, default = "default_folder()")]
    folder: PathBuf,
    /// make the VMs domains of libvirt; the kit remembers it
    #[argh(switch)]
    libvirt: bool,
    /// the URI of libvirt (default: that of virsh)
    #[argh(option)]
    connect: Option<String>,
    /// the page's port on 127.0.0.1 (default: 8080); if it is taken, a free one is used
    #[argh(option)]
    port: Option<u16>,
}

/// Attach to the serial console of a node; Ctrl-] leaves. With a command, run it in the node's root shell.
#[derive(FromArgs)]
#[argh(subcommand, name = "console")]
pub struct Console {
    /// the kit's folder (default: kit, in the source tree)
    #[argh(option, default = "default_folder()")]
    folder: PathBuf,
    /// the node's name
    #[argh(positional)]
    node: String,
    /// a line for the shell; its status becomes the exit code
    #[argh(positional)]
    command: Option<String>,
}

/// Cause the faults that `cluster test` asks for, and save its report in the kit's folder.
#[derive(FromArgs)]
#[argh(subcommand, name = "test")]
pub struct Test {
    /// the kit's folder (default: kit, in the source tree)
    #[argh(option, default = "default_folder()")]
    folder: PathBuf,
    /// run only these trials, with commas between them
    #[argh(option)]
    only: Option<String>,
    /// do not ask for the cluster's name
    #[argh(switch, short = 'y')]
    yes: bool,
}

/// Bring a changed kit to its VMs: the configuration, nodes, the size of the disk, and the image node by node.
#[derive(FromArgs)]
#[argh(subcommand, name = "update")]
pub struct Update {
    /// the kit's folder (default: kit, in the source tree)
    #[argh(option, default = "default_folder()")]
    folder: PathBuf,
}

/// Stop the services, check the GFS2 without changing it, and start them again.
#[derive(FromArgs)]
#[argh(subcommand, name = "check")]
pub struct Check {
    /// the kit's folder (default: kit, in the source tree)
    #[argh(option, default = "default_folder()")]
    folder: PathBuf,
}

/// Shut the VMs down. Their disks are kept.
#[derive(FromArgs)]
#[argh(subcommand, name = "stop")]
pub struct Stop {
    /// the kit's folder (default: kit, in the source tree)
    #[argh(option, default = "default_folder()")]
    folder: PathBuf,
    /// cut the power of a node that does not shut down
    #[argh(switch)]
    force: bool,
}

/// Delete the VMs and their disks, with all data. The kit itself is kept.
#[derive(FromArgs)]
#[argh(subcommand, name = "remove")]
pub struct Remove {
    /// the kit's folder (default: kit, in the source tree)
    #[argh(option, default = "default_folder()")]
    folder: PathBuf,
    /// do not ask for the cluster's name
    #[argh(switch, short = 'y')]
    yes: bool,
}

impl Verb {
    pub fn run(self) -> Result<()> {
        process::be_quiet();
        match self {
            Self::Create(Create { folder, libvirt, connect, port }) => alone(&folder, || {
                Site::create(&folder, &Choices { libvirt, connect, port })?;
                say("The VMs exist. `cargo xtask kit start` boots them.");
                Ok(())
            }),
            Self::Start(Start { folder, libvirt, connect, port }) => {
                alone(&folder, || Site::create(&folder, &Choices { libvirt, connect, port })?.start())
            }
            Self::Console(console) => console.run(),
            Self::Test(Test { folder, only, yes }) => alone(&folder, || {
                let site = Site::open(&folder)?;
                site.test(&site, only.as_deref(), yes)
            }),
            Self::Update(Update { folder }) => alone(&folder, || Site::open(&folder)?.update()),
            Self::Check(Check { folder }) => alone(&folder, || Site::open(&folder)?.check()),
            Self::Stop(Stop { folder, force }) => if_made(&folder, |mut site| site.stop(force)),
            Self::Remove(Remove { folder, yes }) => if_made(&folder, |site| site.remove(yes)),
        }
    }
}

impl Console {
    fn run(self) -> Result<()> {
        let site = Site::open(&self.folder)?;
        site.node(&self.node)?;
        let Some(command) = self.command else { return user::attach(&site.console_socket(&self.node), &self.node) };
        let ran = site.console(&self.node)?.run_showing(&command, Duration::MAX, &mut |line| println!("{line}"))?;
        if ran.status != 0 {
            std::process::exit(ran.status.into());
        }
        Ok(())
    }
}

/// Runs a verb while no other one changes the kit's VMs.
fn alone(folder: &Path, verb: impl FnOnce() -> Result<()>) -> Result<()> {
    Manifest::read(folder)?;
    let lock = fs::File::open(folder)?.into_file();
    match lock.try_lock() {
        Ok(()) => verb(),
        Err(TryLockError::WouldBlock) => bail!("another command is working on this kit; wait for it, or end it"),
        Err(TryLockError::Error(error)) => Err(error.into()),
    }
}

/// The same for a verb that has nothing to do without VMs.
fn if_made(folder: &Path, verb: impl FnOnce(Site) -> Result<()>) -> Result<()> {
    alone(folder, || {
        let Some(site) = Site::find(folder)? else {
            say("The kit has no VMs.");
            return Ok(());
        };
        verb(site)
    })
}
