//! Takes a compiled configuration as Base64 text, which is the only way into a node that has nothing but its serial
//! line. The text has the cluster secret, so it is neither echoed nor kept in the history.

use core::fmt::Write;

use base64ct::{Base64, Encoding};

use super::keys::Key;
use super::{Console, Mode};
use crate::base::limits::BLOB_BYTES_MAX;
use crate::config::blob::{self, BlobError};
use crate::ui::input::query::Query;
use crate::ui::input::request::{ApplyCommand, Request};
use crate::ui::text::wrap::Wrap;

const TEXT_BYTES_MAX: usize = BLOB_BYTES_MAX.div_ceil(3) * 4;

const INVITATION: &str = "Paste the output of `base64 COMPILED-FILE`; it is not shown. Then type a full stop and \
                          Enter. Ctrl-C cancels.";
const DAMAGED: &str = "The text is incomplete or damaged (wrong checksum); nothing was done.";
const NOT_BASE64: &str = "That is not Base64; nothing was done. Run `quorate config compile FILE.toml -o \
                          COMPILED-FILE` and `base64 COMPILED-FILE`.";
const AGAIN: &str = "Paste again, or cancel with Ctrl-C.";

/// The text that is being pasted, and then the configuration that it stands for.
#[derive(Default)]
pub(super) struct Paste {
    /// Has no capacity on a console that takes no paste.
    bytes: Vec<u8>,
    /// Enter would end the text.
    may_end: bool,
    /// The line has more than blanks.
    has_text_in_line: bool,
    is_base64: bool,
    /// The operator has said `yes` to it.
    pub(super) is_confirmed: bool,
}

impl Paste {
    pub(super) fn is_possible(&self) -> bool {
        self.bytes.capacity() > 0
    }

    pub(super) fn wipe(&mut self) {
        self.bytes.fill(0);
        core::hint::black_box(&mut self.bytes).clear();
        (self.may_end, self.has_text_in_line, self.is_base64, self.is_confirmed) = (false, false, true, false);
    }

    fn push(&mut self, byte: u8) {
        // The comments of a TOML file that was pasted by mistake end in full stops too.
        self.may_end = byte == b'.' && (self.is_base64 || !self.has_text_in_line);
        self.has_text_in_line = true;
        self.is_base64 &= byte.is_ascii_alphanumeric() || b"+/=.".contains(&byte);
        // A text that is cut off fails its checksum.
        if byte != b'.' && self.bytes.len() < TEXT_BYTES_MAX {
            self.bytes.push(byte);
        }
    }

    /// Replaces the text by its bytes, and checks them.
    fn decode(&mut self) -> Result<u32, BlobError> {
        let length = Base64::decode_in_place(&mut self.bytes).map_err(|_| BlobError::Crc)?.len();
        self.bytes[length..].fill(0);
        self.bytes.truncate(length);
        blob::decode(&self.bytes).map(|cluster| cluster.version)
    }
}

impl Console {
    /// Reserves the memory for a pasted configuration. Without it, `config apply` needs a file.
    pub fn accept_pastes(&mut self) {
        self.paste.bytes.reserve_exact(TEXT_BYTES_MAX);
    }

    /// Lends the configuration that was pasted and confirmed to `take`, and forgets it. False if there is none.
    pub fn take_paste(&mut self, take: impl FnOnce(&[u8])) -> bool {
        if !self.paste.is_confirmed {
            return false;
        }
        take(&self.paste.bytes);
        self.paste.wipe();
        true
    }

    pub(super) fn begin_paste(&mut self, command: ApplyCommand) {
        let mut text = Wrap::new(&mut self.output, 0);
        if self.paste.is_possible() {
            let _ = writeln!(text, "{INVITATION}");
            self.paste.wipe();
            self.mode = Mode::Paste(command);
        } else {
            let _ = writeln!(text, "Only a serial console takes a pasted configuration. Here, name its file.");
        }
        self.prompt();
    }

    pub(super) fn paste_key(&mut self, command: ApplyCommand, key: Key) -> Option<Query> {
        match key {
            Key::Enter if self.paste.may_end => return self.end_paste(command),
            Key::Enter => self.paste.has_text_in_line = false,
            Key::Close => return self.end_paste(command),
            Key::Char(b' ') => {}
            Key::Char(byte) => self.paste.push(byte),
            Key::Cancel => {
                let _ = self.output.write_str("^C\n");
                self.paste.wipe();
                self.mode = Mode::Command;
                self.prompt();
            }
            _ => {}
        }
        None
    }

    fn end_paste(&mut self, command: ApplyCommand) -> Option<Query> {
        let _ = self.output.write_str("\n");
        let mut text = Wrap::new(&mut self.output, 0);
        let _ = match self.paste.decode() {
            Ok(version) => {
                let _ = writeln!(text, "Received configuration {version}; its checksum is correct.");
                self.mode = Mode::Command;
                return Some(Query::May(Request::Apply(command)));
            }
            Err(_) if !self.paste.is_base64 => writeln!(text, "{NOT_BASE64}"),
            Err(BlobError::Short | BlobError::Crc) => writeln!(text, "{DAMAGED}"),
            Err(why) => writeln!(text, "Nothing was done: {why}."),
        };
        // The prompt for commands would show the rest of this text, or the next attempt.
        let _ = writeln!(text, "{AGAIN}");
        self.paste.wipe();
        self.prompt();
        None
    }
}
