//! The commands that only group others.

use argh::{ArgsInfo, FromArgs};

use super::cluster_test::TestCluster;
use super::control::membership::{ExpectPauseCommand, FenceCommand, GiveUpCommand, LeaveCommand};
use super::control::overrides::{AdmitCommand, ConfirmOffCommand, ReplaceSlotCommand};
use super::control::service::{DrainCommand, UndrainCommand};
use super::control::show::{
    FencesCommand, FileSystemsCommand, HeuristicsCommand, KeysCommand, LockspacesCommand, NodesCommand, PlocksCommand,
    ReservationCommand, ViewCommand, VotesCommand,
};
use super::disk::check_disk::CheckDiskCommand;
use super::mount::{MountCommand, UmountCommand};
use super::operations::cluster::{
    DestroyCluster, NewSecret, RebootCluster, RestartCluster, SetEvidence, StartCluster, StopCluster, UpgradeCluster,
};
use super::operations::disk::{AddDisk, RemoveDisk};
use super::operations::fs::{CheckFileSystem, CreateFileSystem, GrowFileSystem};
use super::operations::node::{AddNode, RemoveNode};
use crate::api::Exit;

/// Defines a noun with its verbs.
macro_rules! noun {
    ($noun:ident, $verbs:ident, $name:tt, $help:tt, $($verb:ident($command:ty)),* $(,)?) => {
        #[doc = $help]
        #[derive(FromArgs, ArgsInfo, Debug)]
        #[argh(subcommand, name = $name)]
        pub struct $noun {
            #[argh(subcommand)]
            verb: $verbs,
        }

        #[derive(FromArgs, ArgsInfo, Debug)]
        #[argh(subcommand)]
        enum $verbs {
            $($verb($command)),*
        }

        impl $noun {
            /// Runs the verb.
            pub fn run(self) -> Exit {
                match self.verb {
                    $($verbs::$verb(command) => command.run()),*
                }
            }
        }
    };
}

noun!(
    NodeCommand,
    NodeVerb,
    "node",
    "List, add, remove, drain or fence nodes.",
    List(NodesCommand),
    Add(AddNode),
    Remove(RemoveNode),
    Drain(DrainCommand),
    Undrain(UndrainCommand),
    Fence(FenceCommand),
    Admit(AdmitCommand),
    ExpectPause(ExpectPauseCommand),
    Leave(LeaveCommand),
);
noun!(
    FsCommand,
    FsVerb,
    "fs",
    "List, create, grow or check shared file systems.",
    List(FileSystemsCommand),
    Create(CreateFileSystem),
    Grow(GrowFileSystem),
    Check(CheckFileSystem),
    Locks(PlocksCommand),
    Lockspaces(LockspacesCommand),
    Mount(MountCommand),
    Umount(UmountCommand),
);
noun!(
    DiskCommand,
    DiskVerb,
    "disk",
    "List, test, add or remove data disks.",
    List(KeysCommand),
    Test(CheckDiskCommand),
    Add(AddDisk),
    Remove(RemoveDisk),
    Reservation(ReservationCommand),
);
noun!(
    ClusterCommand,
    ClusterVerb,
    "cluster",
    "Start, stop, restart, upgrade, test or destroy the whole cluster.",
    Start(StartCluster),
    Stop(StopCluster),
    Restart(RestartCluster),
    Reboot(RebootCluster),
    Upgrade(UpgradeCluster),
    NewSecret(NewSecret),
    Evidence(SetEvidence),
    Test(TestCluster),
    Destroy(DestroyCluster),
    Fences(FencesCommand),
    View(ViewCommand),
    Votes(VotesCommand),
    Heuristics(HeuristicsCommand),
);
noun!(
    RecoverCommand,
    RecoverVerb,
    "recover",
    "Override safety checks after a disaster. A mistake here destroys data.",
    ConfirmOff(ConfirmOffCommand),
    ReplaceSlot(ReplaceSlotCommand),
    GiveUp(GiveUpCommand),
);
