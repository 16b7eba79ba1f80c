//! The format of /etc/fstab, by fstab(5).

use std::fmt::{self, Display, Formatter};
use std::path::PathBuf;

use super::plain;

/// The administrator's file.
pub const FILE: &str = "/etc/fstab";
/// Its shared file systems in the same format, with each directory as the kernel's mount table has it. systemd's
/// generator writes this list, and the agent reads it.
pub const SHARED: &str = "/run/quorate/fstab";

/// A line without its last two fields. Only the escapes of the directory are decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    pub device: String,
    pub directory: PathBuf,
    pub kind: String,
    pub options: String,
}

/// The lines that are neither comments nor too short.
pub fn lines(text: &str) -> impl Iterator<Item = Line> {
    text.lines().filter_map(|line| {
        let mut fields = line.split_ascii_whitespace();
        let device = fields.next().filter(|first| !first.starts_with('#'))?.into();
        let directory = path_of(fields.next()?);
        let kind = fields.next()?.into();
        Some(Line { device, directory, kind, options: fields.next().unwrap_or("defaults").into() })
    })
}

/// Decodes the escapes of a field.
pub fn path_of(field: &str) -> PathBuf {
    let bytes: Vec<u8> = plain(field.as_bytes()).collect();
    String::from_utf8_lossy_owned(bytes).into()
}

impl Line {
    /// The device as a path, as a bind mount has it.
    pub fn source(&self) -> PathBuf {
        path_of(&self.device)
    }

    /// The directory as the file has it.
    pub fn field_of_directory(&self) -> String {
        let escape = |letter: char| match letter {
            ' ' | '\t' | '\n' | '\\' => format!("\\{:03o}", u32::from(letter)),
            _ => letter.into(),
        };
        self.directory.to_string_lossy().chars().map(escape).collect()
    }

    pub fn has_option(&self, wanted: &str) -> bool {
        self.options.split(',').any(|option| option == wanted)
    }

    /// True if `mount -a` would mount it. The later of two opposite options counts.
    pub fn is_automatic(&self) -> bool {
        self.options.split(',').rfind(|option| ["auto", "noauto"].contains(option)) != Some("noauto")
    }
}

/// The whole line with its end. It asks for no fsck.
impl Display for Line {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} {} {} {} 0 0", self.device, self.field_of_directory(), self.kind, self.options)
    }
}
