//! The protocol outputs of a node, and the deviations that can be applied to each.

use std::fmt;
use std::str::FromStr;

/// A protocol output of a node, at which a deviation can be placed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Output {
    /// A message other than a heartbeat, or a heartbeat with new contents.
    Frame,
    /// A slot write with new contents.
    SlotWrite,
    /// The read that follows it.
    QdiskRead,
    /// The repair of a damaged record.
    Repair,
    /// A command to a data disk, except for the audit's reads.
    Pr,
    /// A command to the kernel about a lockspace.
    Lockspace,
    /// The opening of the gate.
    Gate,
    /// A self-fence.
    Reset,
}

/// A deviation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Kind {
    /// The frame is lost.
    Lost,
    /// The frame arrives seconds late.
    Late,
    /// The frame arrives twice.
    Twice,
    /// The command is executed but returns an error.
    Failed,
    /// The command is not executed and returns an error.
    Refused,
    /// The command hangs past its timeout, then is executed.
    Hung,
    /// Half of the slot is written, and the write returns an error.
    Torn,
    /// The node dies while the command is in flight; the command is executed later.
    Orphan,
    /// The machine pauses just before the output, and its clock stops.
    Pause,
    /// The machine pauses just before the output, after the driver has read the clock. The clock keeps running.
    PauseRunning,
    /// The machine pauses just before the output, before the driver reads the clock. The clock keeps running.
    PauseStale,
    /// The machine pauses just after the output, and its clock stops.
    PauseAfter,
    /// The machine pauses just after the output. The clock keeps running.
    PauseAfterRunning,
    /// The machine dies just before the output and boots soon.
    Crash,
    /// The machine dies just before the output and boots late.
    CrashLong,
    /// The machine dies just after the output and boots soon.
    CrashAfter,
    /// The machine dies just after the output and boots late.
    CrashAfterLong,
    /// The target of the first data disk loses power.
    TargetReset,
    /// The quorum disk is overwritten with zeros.
    Wipe,
}

impl Kind {
    /// All kinds, with their names on the command line.
    pub const ALL: [(Kind, &str); 19] = [
        (Kind::Lost, "lost"),
        (Kind::Late, "late"),
        (Kind::Twice, "twice"),
        (Kind::Failed, "failed"),
        (Kind::Refused, "refused"),
        (Kind::Hung, "hung"),
        (Kind::Torn, "torn"),
        (Kind::Orphan, "orphan"),
        (Kind::Pause, "pause"),
        (Kind::PauseRunning, "pause-running"),
        (Kind::PauseStale, "pause-stale"),
        (Kind::PauseAfter, "pause-after"),
        (Kind::PauseAfterRunning, "pause-after-running"),
        (Kind::Crash, "crash"),
        (Kind::CrashLong, "crash-long"),
        (Kind::CrashAfter, "crash-after"),
        (Kind::CrashAfterLong, "crash-after-long"),
        (Kind::TargetReset, "reset"),
        (Kind::Wipe, "wipe"),
    ];

    /// The kinds that apply to an output.
    pub fn at(output: Output, qdisk: bool) -> impl Iterator<Item = Kind> {
        Kind::ALL.into_iter().map(|(kind, _)| kind).filter(move |kind| kind.applies(output, qdisk))
    }

    fn applies(self, output: Output, qdisk: bool) -> bool {
        use Output::{Frame, Gate, Lockspace, Pr, QdiskRead, Repair, Reset, SlotWrite};
        match self {
            Kind::Lost | Kind::Late | Kind::Twice => output == Frame,
            Kind::Failed | Kind::Hung => matches!(output, SlotWrite | QdiskRead | Repair | Pr),
            Kind::Refused => matches!(output, SlotWrite | Repair | Pr),
            Kind::Torn => output == SlotWrite,
            Kind::Orphan => output == Pr,
            Kind::Pause | Kind::PauseRunning => true,
            Kind::PauseStale => matches!(output, SlotWrite | QdiskRead | Repair | Pr),
            Kind::PauseAfter | Kind::PauseAfterRunning | Kind::CrashAfter | Kind::CrashAfterLong => output != Reset,
            // A crash just before a self-fence is no different from the self-fence.
            Kind::Crash | Kind::CrashLong => output != Reset,
            Kind::TargetReset => !matches!(output, Gate | Lockspace),
            Kind::Wipe => qdisk && !matches!(output, Gate | Lockspace),
        }
    }

    /// Whether this kind can be the first of a pair: its effect must differ from that of another kind and last into
    /// later events.
    pub fn may_come_first(self) -> bool {
        !matches!(
            self,
            // The receiver always refuses the second copy.
            Kind::Twice
            // These differ from a pause with a stopped clock only by the subsequent poll of the disks.
            | Kind::PauseRunning | Kind::PauseStale | Kind::PauseAfterRunning
            // The next action of the same step is an output too, and can have its own pause just before it.
            | Kind::PauseAfter
            // A crash before an output equals one after the previous output, except for events in between.
            | Kind::Crash | Kind::CrashLong
            // These fail a whole device, not a single output.
            | Kind::TargetReset | Kind::Wipe
        )
    }

    /// Whether this kind can be the second of a pair.
    pub fn may_come_second(self) -> bool {
        // A late frame matters only if something else goes wrong before it arrives.
        self.may_come_first() && self != Kind::Late
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Kind::ALL.iter().find(|(kind, _)| kind == self).map_or("?", |(_, name)| name))
    }
}

/// A deviation at a numbered output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Place {
    /// The number of the output in the run that results from the preceding places.
    pub point: u32,
    /// The deviation at that output.
    pub kind: Kind,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.point, self.kind)
    }
}

impl FromStr for Place {
    type Err = String;

    fn from_str(text: &str) -> Result<Place, String> {
        let (point, name) = text.split_once(':').ok_or(format!("`{text}` is not NUMBER:KIND"))?;
        let point = point.parse().map_err(|_| format!("`{point}` is not a number"))?;
        let names = || Kind::ALL.map(|(_, name)| name).join(" ");
        let kind = Kind::ALL.iter().find(|(_, known)| *known == name);
        let (kind, _) = kind.ok_or_else(|| format!("`{name}` is not one of {}", names()))?;
        Ok(Place { point, kind: *kind })
    }
}
