//! The line protocol. A request is `NUMBER COMMAND WORDS...`. Its reply is one line, `NUMBER ok TEXT` or `NUMBER error
//! TEXT`, which may follow the replies to later requests. Unsolicited lines begin with a star.

use std::fmt;
use std::str::FromStr;

/// The first line of the guest: a star, this word, and the id of the boot.
pub const READY: &str = "ready";
/// A line of the kernel's log.
pub const KERNEL: &str = "kernel";
/// A record has been synced to both files: the id of the run, and the counter.
pub const ACKNOWLEDGED: &str = "acknowledged";
/// The workload has exited on its own: the id of the run, and the reason.
pub const FAILED: &str = "failed";

/// The lock with which workers protect the shared file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lock {
    /// flock(2), which GFS2 implements with its own locks.
    Flock,
    /// fcntl(2), which GFS2 passes to a daemon through /dev/misc/dlm_plock.
    Posix,
}

impl fmt::Display for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Flock => "flock",
            Self::Posix => "posix",
        })
    }
}

impl FromStr for Lock {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "flock" => Ok(Self::Flock),
            "posix" => Ok(Self::Posix),
            _ => Err(format!("unknown lock `{text}`; expected flock or posix")),
        }
    }
}

/// A command to the guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Returns the id of the boot.
    Hello,
    /// mount(2). The reply follows when it has returned.
    Mount {
        /// The device.
        device: String,
        /// The directory, which is created if necessary.
        directory: String,
        /// The type of the file system.
        kind: String,
        /// Comma-separated mount options; may be empty.
        options: String,
    },
    /// umount(2).
    Umount {
        /// The directory.
        directory: String,
    },
    /// Creates a file.
    Write {
        /// The path.
        file: String,
        /// The contents, without the final line feed.
        text: String,
    },
    /// Appends to a file.
    Append {
        /// The path.
        file: String,
        /// The appended text, without the final line feed.
        text: String,
    },
    /// Returns the contents of a file.
    Read {
        /// The path.
        file: String,
    },
    /// Runs a program and returns its output if it succeeds.
    Run {
        /// The path.
        program: String,
        /// The arguments, which must not contain spaces.
        arguments: Vec<String>,
    },
    /// Appends records until told to stop.
    Work {
        /// The directory.
        directory: String,
        /// The id of the node.
        node: u8,
        /// The lock for the shared file.
        lock: Lock,
        /// The pause after each record in milliseconds.
        pause_ms: u64,
    },
    /// Ends the worker after its current record.
    Stop,
    /// Reads all records back.
    Check {
        /// The directory.
        directory: String,
    },
}

impl Command {
    /// Parses a command, without its number.
    pub fn parse(text: &str) -> Result<Self, String> {
        let (verb, rest) = text.split_once(' ').unwrap_or((text, ""));
        let mut words = rest.split_whitespace().map(str::to_owned);
        let mut word = |what: &str| words.next().ok_or_else(|| format!("`{verb}` needs {what}"));
        let lines = |rest: &str| {
            let (file, text) = rest.split_once(' ').ok_or_else(|| format!("`{verb}` needs a file and a text"))?;
            Ok::<_, String>((file.to_owned(), unfold(text)))
        };
        Ok(match verb {
            "hello" => Self::Hello,
            "mount" => Self::Mount {
                device: word("a device")?,
                directory: word("a directory")?,
                kind: word("a file system")?,
                // The options may be missing.
                options: word("options").unwrap_or_default(),
            },
            "umount" => Self::Umount { directory: word("a directory")? },
            "write" => lines(rest).map(|(file, text)| Self::Write { file, text })?,
            "append" => lines(rest).map(|(file, text)| Self::Append { file, text })?,
            "read" => Self::Read { file: word("a file")? },
            "run" => Self::Run { program: word("a program")?, arguments: words.collect() },
            "work" => Self::Work {
                directory: word("a directory")?,
                node: number(&word("a node")?)?,
                lock: word("a lock")?.parse()?,
                pause_ms: number(&word("milliseconds")?)?,
            },
            "stop" => Self::Stop,
            "check" => Self::Check { directory: word("a directory")? },
            _ => return Err(format!("unknown command `{verb}`")),
        })
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hello => f.write_str("hello"),
            Self::Mount { device, directory, kind, options } => {
                write!(f, "mount {device} {directory} {kind} {options}")
            }
            Self::Umount { directory } => write!(f, "umount {directory}"),
            Self::Write { file, text } => write!(f, "write {file} {}", fold(text)),
            Self::Append { file, text } => write!(f, "append {file} {}", fold(text)),
            Self::Read { file } => write!(f, "read {file}"),
            Self::Run { program, arguments } => write!(f, "run {program} {}", arguments.join(" ")),
            Self::Work { directory, node, lock, pause_ms } => write!(f, "work {directory} {node} {lock} {pause_ms}"),
            Self::Stop => f.write_str("stop"),
            Self::Check { directory } => write!(f, "check {directory}"),
        }
    }
}

fn number<T: FromStr>(word: &str) -> Result<T, String> {
    word.parse().map_err(|_| format!("`{word}` is not a valid number"))
}

/// Encodes a text of several lines as one line; [`unfold`] reverses it.
pub fn fold(text: &str) -> String {
    text.replace('\\', "\\\\").replace('\n', "\\n").replace('\r', "\\r")
}

/// Decodes a text encoded by [`fold`].
pub fn unfold(line: &str) -> String {
    let mut text = String::new();
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => match characters.next() {
                Some('n') => text.push('\n'),
                Some('r') => text.push('\r'),
                Some(other) => text.push(other),
                None => {}
            },
            other => text.push(other),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_survive_encoding() {
        let word = |text: &str| text.to_owned();
        let commands = [
            Command::Hello,
            Command::Mount {
                device: word("/dev/sda"),
                directory: word("/storage"),
                kind: word("gfs2"),
                options: word("noatime"),
            },
            Command::Umount { directory: word("/storage") },
            Command::Write { file: word("/storage/a"), text: word("two words\nand \\n") },
            Command::Append { file: word("/storage/a"), text: word("x") },
            Command::Read { file: word("/proc/mounts") },
            Command::Run { program: word("/sbin/lvm"), arguments: vec![word("vgs"), word("-a")] },
            Command::Work { directory: word("/storage"), node: 5, lock: Lock::Posix, pause_ms: 20 },
            Command::Stop,
            Command::Check { directory: word("/storage") },
        ];
        for command in commands {
            assert_eq!(Command::parse(&command.to_string()), Ok(command));
        }
    }

    #[test]
    fn errors_name_the_missing_word() {
        let error = |text: &str| Command::parse(text).unwrap_err();
        assert_eq!(error("mount /dev/sda"), "`mount` needs a directory");
        assert_eq!(error("write /storage/a"), "`write` needs a file and a text");
        assert_eq!(error("work /storage 300 flock 0"), "`300` is not a valid number");
        assert_eq!(error("work /storage 3 lockf 0"), "unknown lock `lockf`; expected flock or posix");
        assert_eq!(error("fly"), "unknown command `fly`");
        assert_eq!(
            Command::parse("mount /dev/sda /storage gfs2").unwrap().to_string(),
            "mount /dev/sda /storage gfs2 "
        );
    }

    #[test]
    fn folding_is_reversible() {
        for text in ["", "a\nb\n", "a\\nb", "\r\n\\", "\\"] {
            assert!(!fold(text).contains(['\n', '\r']));
            assert_eq!(unfold(&fold(text)), text);
        }
    }
}
