//! The list of commands.

use argh::{ArgsInfo, FromArgs};

use super::child::ChildCommand;
use super::config::ConfigCommand;
use super::control::check::CheckCommand;
use super::control::follow::{EventsCommand, WatchCommand};
use super::control::membership::{
    AdmitCommand, ConfirmOffCommand, DismissCommand, ExpectPauseCommand, FenceCommand, GiveUpCommand, LeaveCommand,
    ReplaceSlotCommand, TestAlarmCommand,
};
use super::control::service::{DrainCommand, ServiceCommandLine, UndrainCommand};
use super::control::shell::ConsoleCommand;
use super::control::show::{
    FencesCommand, GateCommand, HeuristicsCommand, KeysCommand, LockspacesCommand, NodesCommand, PlocksCommand,
    ReservationCommand, ServicesCommand, StatsCommand, StatusCommand, ViewCommand, VotesCommand,
};
use super::control::wait::WaitCommand;
use super::disk::check_disk::CheckDiskCommand;
use super::disk::pr::PrCommandLine;
use super::disk::qdisk::QdiskCommand;
use super::mount::{MountCommand, UmountCommand};
use super::report::ReportCommand;
use super::rolling::RollingCommand;
use super::setup::SetupCommand;
use super::system::SystemCommand;
use crate::ui::options::AgentCommand;

/// Membership, quorum disk and SCSI-3 fencing for a few VMs on shared disks.
#[derive(FromArgs, ArgsInfo, Debug)]
pub struct Arguments {
    /// what to do
    #[argh(subcommand)]
    pub command: Command,
}

/// Subcommands.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand)]
#[allow(missing_docs)]
pub enum Command {
    Setup(SetupCommand),
    Agent(AgentCommand),
    Child(ChildCommand),
    Config(ConfigCommand),
    Report(ReportCommand),
    Rolling(RollingCommand),
    Mount(MountCommand),
    Umount(UmountCommand),
    Console(ConsoleCommand),
    Status(StatusCommand),
    Check(CheckCommand),
    Nodes(NodesCommand),
    Services(ServicesCommand),
    View(ViewCommand),
    Votes(VotesCommand),
    Keys(KeysCommand),
    Reservation(ReservationCommand),
    Heuristics(HeuristicsCommand),
    Lockspaces(LockspacesCommand),
    Plocks(PlocksCommand),
    Events(EventsCommand),
    Fences(FencesCommand),
    Gate(GateCommand),
    Stats(StatsCommand),
    Watch(WatchCommand),
    Service(ServiceCommandLine),
    Drain(DrainCommand),
    Undrain(UndrainCommand),
    Fence(FenceCommand),
    ConfirmOff(ConfirmOffCommand),
    ReplaceSlot(ReplaceSlotCommand),
    GiveUp(GiveUpCommand),
    Admit(AdmitCommand),
    Dismiss(DismissCommand),
    TestAlarm(TestAlarmCommand),
    ExpectPause(ExpectPauseCommand),
    Leave(LeaveCommand),
    CheckDisk(CheckDiskCommand),
    Pr(PrCommandLine),
    Metrics(MetricsCommand),
    Wait(WaitCommand),
    System(SystemCommand),
    Clustat(ClustatCommand),
    Clusvcadm(ClusvcadmCommand),
    CmanTool(CmanToolCommand),
    DlmTool(DlmToolCommand),
    Mkqdisk(MkqdiskCommand),
    Qdisk(QdiskCommand),
    Version(VersionCommand),
}

/// Show the version.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "version")]
pub struct VersionCommand {}

/// Show all counters and gauges, for Prometheus.
#[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
#[argh(subcommand, name = "metrics")]
pub struct MetricsCommand {
    /// the agent's socket, if several run (default: the only one)
    #[argh(option)]
    pub socket: Option<String>,
}

/// Adds an RHCS tool to the list of commands. `cli::rhcs` runs it before argh sees its options.
macro_rules! old_tool {
    ($command:ident, $name:tt, $help:tt) => {
        #[doc = $help]
        #[derive(FromArgs, ArgsInfo, Debug, Clone, PartialEq, Eq)]
        #[argh(subcommand, name = $name)]
        pub struct $command {}
    };
}

old_tool!(ClustatCommand, "clustat", "Show members and services as RHCS did: `quorate clustat -h`.");
old_tool!(ClusvcadmCommand, "clusvcadm", "Start, stop and move services as RHCS did: `quorate clusvcadm -h`.");
old_tool!(CmanToolCommand, "cman_tool", "Show and wait as RHCS did: `quorate cman_tool -h`.");
old_tool!(DlmToolCommand, "dlm_tool", "Show lockspaces and locks for scripts: `quorate dlm_tool -h`.");
old_tool!(MkqdiskCommand, "mkqdisk", "Show and create quorum disks as RHCS did: `quorate mkqdisk -h`.");
