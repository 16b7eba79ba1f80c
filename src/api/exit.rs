//! Exit codes: one table for the whole binary.

/// The exit code for the process, and the reason as a sentence.
pub type Failure = (Exit, String);

/// The exit code of a command or an agent. docs/reference/configuration.md has the same table, and
/// tests/it/cli/answers.rs compares them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// Done; for `status`: quorate.
    Ok = 0,
    /// `status`: not quorate. Otherwise: not done, and the reason was printed.
    No = 1,
    /// The command line or the request is invalid.
    Usage = 2,
    /// No agent is running, or several and none was named.
    NoAgent = 3,
    /// Permission denied.
    Permission = 4,
    /// The configuration is missing, damaged or refused.
    Config = 5,
    /// A device is missing, too small, has foreign data, or failed.
    Device = 6,
    /// The agent, or a disk, did not answer in time.
    Timeout = 7,
    /// The agent took no action: one is already running, or it got no socket, thread or memory.
    Start = 8,
    /// The gate was already opened in this boot: only a reset starts a new incarnation of this node.
    StaleBoot = 85,
    /// The node fenced itself, and the process represents a machine that would have been reset.
    SelfFence = 86,
}

impl Exit {
    /// All codes, in order.
    pub const ALL: [Exit; 11] = [
        Exit::Ok,
        Exit::No,
        Exit::Usage,
        Exit::NoAgent,
        Exit::Permission,
        Exit::Config,
        Exit::Device,
        Exit::Timeout,
        Exit::Start,
        Exit::StaleBoot,
        Exit::SelfFence,
    ];

    /// The code as a number.
    pub const fn code(self) -> u8 {
        self as u8
    }

    /// The variant for a numeric exit code.
    pub fn from_code(code: u8) -> Option<Exit> {
        Exit::ALL.into_iter().find(|exit| exit.code() == code)
    }

    /// The description in the table.
    pub const fn meaning(self) -> &'static str {
        match self {
            Exit::Ok => "done; for `status`: quorate",
            Exit::No => "`status`: not quorate; otherwise: not done, and the reason was printed",
            Exit::Usage => "invalid command line, or an agent whose answers this command cannot read",
            Exit::NoAgent => "no agent is running",
            Exit::Permission => "not allowed: run as root",
            Exit::Config => "the configuration is missing, damaged or refused",
            Exit::Device => "a device is missing, too small, has foreign data, or failed",
            Exit::Timeout => "the agent, or a disk, did not answer in time",
            Exit::Start => "the agent took no action: one is already running, or it got no socket, thread or memory",
            Exit::StaleBoot => "`agent --self-fence exit`: a gate was already opened in this boot; reset the machine",
            Exit::SelfFence => "`agent --self-fence exit` or `--emulate`: the node fenced itself",
        }
    }
}

impl From<Exit> for std::process::ExitCode {
    fn from(exit: Exit) -> std::process::ExitCode {
        exit.code().into()
    }
}

impl From<Exit> for i32 {
    fn from(exit: Exit) -> i32 {
        exit.code().into()
    }
}
