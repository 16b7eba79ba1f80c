//! The ring of bytes to send, with the pager. A long answer stays in the ring and is released one screenful at a time,
//! so the pager needs no memory of its own, and later output waits behind the answer.

use core::fmt::{self, Write};

use heapless::String;

/// Size of the ring in bytes. A listing of 64 nodes or disks fits.
pub const OUTPUT_BYTES: usize = 32 * 1024;

/// After a drop nothing is accepted until this many bytes are free, so that whole lines appear and not fragments.
const ROOM_AFTER_DROP: usize = OUTPUT_BYTES / 2;

/// The pager's prompt.
const MORE: &[u8] = b"-- more -- (space, enter, q)";
/// Erases the prompt on any terminal.
const NO_MORE: &[u8] = b"\r                            \r";
/// Replaces the prompt when nobody has pressed a key in time.
const UNREAD: &[u8] = b"\r[rest not shown: timeout]   \r\n";

/// The ring of bytes to send.
pub(super) struct Output {
    bytes: [u8; OUTPUT_BYTES],
    head: usize,
    length: usize,
    /// Number of bytes dropped since the ring was full.
    dropped: u64,
    /// Sent before the bytes of the ring.
    lead: &'static [u8],
    page: Option<Page>,
}

/// A long answer in the ring.
struct Page {
    /// Number of bytes in the ring before it.
    before: usize,
    /// Number of its bytes that were not sent yet.
    left: usize,
    /// Number of its lines that may be sent before the pager waits for a key.
    lines: usize,
}

impl Output {
    pub(super) const fn new() -> Output {
        Output { bytes: [0; OUTPUT_BYTES], head: 0, length: 0, dropped: 0, lead: &[], page: None }
    }

    /// Bytes that may be sent now.
    pub(super) fn pending(&self) -> &[u8] {
        if !self.lead.is_empty() {
            return self.lead;
        }
        let whole = &self.bytes[self.head..(self.head + self.length).min(OUTPUT_BYTES)];
        match &self.page {
            None => whole,
            Some(page) if page.before > 0 => &whole[..page.before.min(whole.len())],
            Some(page) => {
                let part = &whole[..page.left.min(whole.len())];
                let ends = part.iter().enumerate().filter(|(_, byte)| **byte == b'\n');
                let open = match page.lines.checked_sub(1) {
                    None => 0,
                    Some(lines) => ends.map(|(at, _)| at + 1).nth(lines).unwrap_or(part.len()),
                };
                &part[..open]
            }
        }
    }

    /// Removes pending bytes that were sent.
    pub(super) fn sent(&mut self, count: usize) {
        if !self.lead.is_empty() {
            self.lead = self.lead.get(count..).unwrap_or_default();
            return;
        }
        let count = count.min(self.pending().len());
        if let Some(page) = &mut self.page {
            if page.before > 0 {
                page.before -= count;
            } else {
                let sent = self.bytes[self.head..].iter().take(count);
                page.lines = page.lines.saturating_sub(sent.filter(|byte| **byte == b'\n').count());
                page.left -= count;
            }
        }
        self.skip(count);
        match &self.page {
            Some(page) if page.left == 0 => self.page = None,
            Some(page) if page.before == 0 && page.lines == 0 && count > 0 => self.lead = MORE,
            _ => {}
        }
    }

    fn skip(&mut self, count: usize) {
        self.head = (self.head + count) % OUTPUT_BYTES;
        self.length -= count;
    }

    /// Whether there is nothing to send.
    pub(super) fn is_empty(&self) -> bool {
        self.length == 0 && self.lead.is_empty()
    }

    /// Number of bytes in the ring, which is where the next text begins.
    pub(super) fn length(&self) -> usize {
        self.length
    }

    /// Pages the text from `start` to the end if it has more than `lines` lines.
    pub(super) fn page(&mut self, start: usize, lines: usize) {
        let text = (start..self.length).map(|at| self.bytes[(self.head + at) % OUTPUT_BYTES]);
        if self.page.is_none() && text.filter(|byte| *byte == b'\n').count() > lines {
            self.page = Some(Page { before: start, left: self.length - start, lines });
        }
    }

    /// Whether a long answer is being sent, so that keys are for the pager.
    pub(super) fn is_paging(&self) -> bool {
        self.page.is_some()
    }

    /// Whether the pager waits for a key.
    pub(super) fn waits_for_key(&self) -> bool {
        self.page.as_ref().is_some_and(|page| page.before == 0 && page.lines == 0)
    }

    /// Releases this many more lines.
    pub(super) fn more(&mut self, lines: usize) {
        if let Some(page) = &mut self.page {
            page.lines += lines;
            self.lead = NO_MORE;
        }
    }

    /// Discards the rest of the answer, but not the output after it. `read`: the user asked for this. Call only while
    /// the pager is waiting for a key.
    pub(super) fn give_up(&mut self, read: bool) {
        if let Some(page) = self.page.take() {
            self.skip(page.left);
            self.lead = if read { NO_MORE } else { UNREAD };
        }
    }

    /// Turns off paging. An answer still being transmitted is sent in full.
    pub(super) fn end_page(&mut self) {
        if self.waits_for_key() {
            self.give_up(false);
        }
        self.page = None;
    }

    /// Adds the bytes, or drops and counts them.
    pub(super) fn raw(&mut self, bytes: &[u8]) {
        if self.dropped > 0 && OUTPUT_BYTES - self.length >= ROOM_AFTER_DROP {
            let mut mark = String::<80>::new();
            let dropped = core::mem::take(&mut self.dropped);
            // The text fits 80 bytes, whatever the number.
            let _ = write!(mark, "\r\n[{dropped} bytes not shown: nobody was reading]\r\n");
            self.put(mark.as_bytes());
        }
        if self.dropped > 0 || bytes.len() > OUTPUT_BYTES - self.length {
            self.dropped += bytes.len() as u64;
        } else {
            self.put(bytes);
        }
    }

    fn put(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.bytes[(self.head + self.length) % OUTPUT_BYTES] = byte;
            self.length += 1;
        }
    }
}

/// Adds text. A newline becomes CR LF, as terminals need it.
impl Write for Output {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for (position, line) in text.split('\n').enumerate() {
            if position > 0 {
                self.raw(b"\r\n");
            }
            if !line.is_empty() {
                self.raw(line.as_bytes());
            }
        }
        Ok(())
    }
}
