//! Reads the elements of an XML document in order, each with its parent.

use std::io::{self, BufRead, Read};

use quick_xml::errors::IllFormedError;
use quick_xml::events::{BytesStart, Event};
use quick_xml::{Error, Reader};

/// Maximum size of a file in bytes. A cluster of 64 nodes with hundreds of services needs less than half of it.
const FILE_BYTES_MAX: usize = 2 << 20;
const DEPTH_MAX: usize = 16;

/// An element.
#[derive(Debug)]
pub struct Element {
    pub name: String,
    /// Index of the element that contains it.
    pub parent: Option<usize>,
    pub line: usize,
    pub attributes: Vec<(String, String)>,
    /// Number of similar elements that were left out.
    pub more: usize,
    /// A service beyond the number that a cluster can have.
    pub surplus: bool,
}

impl Element {
    /// The value of an attribute, unless it is empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.attributes
            .iter()
            .find(|(key, _)| key == name)
            .map(|(_, value)| value.trim())
            .filter(|value| !value.is_empty())
    }

    /// An attribute that is a time as OCF and rgmanager write it: a number of seconds, or one with a unit.
    pub fn time_ms(&self, name: &str) -> Option<u32> {
        time_ms(self.get(name)?)
    }
}

/// A number of seconds, or one with a unit.
pub fn time_ms(time: &str) -> Option<u32> {
    let unit = time.trim_start_matches(|c: char| c.is_ascii_digit());
    let unit_ms = match unit.to_ascii_lowercase().as_str() {
        "ms" => 1,
        "" | "s" | "sec" => 1_000,
        "m" | "min" => 60_000,
        "h" => 3_600_000,
        _ => return None,
    };
    Some(time.strip_suffix(unit)?.parse::<u32>().ok()?.saturating_mul(unit_ms))
}

/// A reader that counts lines and fails on an oversized file.
struct Lines<'a> {
    source: &'a mut dyn BufRead,
    line: usize,
    /// Bytes that may still be read.
    room: usize,
}

impl Read for Lines<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(into)?;
        self.consume(count);
        Ok(count)
    }
}

impl BufRead for Lines<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.room == 0 { Err(io::ErrorKind::FileTooLarge.into()) } else { self.source.fill_buf() }
    }

    fn consume(&mut self, count: usize) {
        // These bytes are in the source's buffer already.
        let bytes = self.source.fill_buf().ok().and_then(|bytes| bytes.get(..count)).unwrap_or_default();
        self.line += bytes.iter().filter(|&&byte| byte == b'\n').count();
        self.room = self.room.saturating_sub(count);
        self.source.consume(count);
    }
}

/// Parses a document. `keep` appends or skips each element, and returns the index to use as the parent of its children.
/// Text between elements is ignored. Errors carry the line number and the reason.
pub fn elements(
    source: &mut dyn BufRead,
    keep: fn(&mut Vec<Element>, Element) -> usize,
) -> Result<Vec<Element>, (usize, String)> {
    // Guess the real encoding, in case the document wrongly claims to be UTF-8.
    let is_utf16 =
        source.fill_buf().is_ok_and(|head| head.starts_with(&[0xff, 0xfe]) || head.starts_with(&[0xfe, 0xff]));
    let mut encoding = String::from(if is_utf16 { "UTF-16" } else { "ISO-8859-1" });
    let mut reader = Reader::from_reader(Lines { source, line: 1, room: FILE_BYTES_MAX });
    let mut found: Vec<Element> = Vec::new();
    let mut open: Vec<usize> = Vec::new();
    let mut chunk = Vec::new();
    loop {
        chunk.clear();
        let here = reader.get_ref().line;
        let event = reader.read_event_into(&mut chunk).map_err(|error| (here, message(&error, &encoding)))?;
        let (start, empty) = match &event {
            Event::Start(start) => (start, false),
            Event::Empty(start) => (start, true),
            Event::End(_) => {
                open.pop();
                continue;
            }
            Event::Decl(declaration) => {
                let declared = declaration.encoding().and_then(Result::ok);
                if let Some(declared) =
                    declared.filter(|declared| is_name(declared) && !declared.eq_ignore_ascii_case("UTF-8"))
                {
                    encoding = declared.into_owned();
                }
                continue;
            }
            Event::DocType(_) => return Err((here, "it declares a document type, which no cluster.conf has".into())),
            Event::Eof if open.is_empty() => return Ok(found),
            Event::Eof => {
                let last = open.last().and_then(|&index| found.get(index));
                return Err(last.map_or((here, String::new()), |element| {
                    (element.line, format!("the element <{}> that begins here is not closed", element.name))
                }));
            }
            _ => continue,
        };
        if open.len() == DEPTH_MAX {
            return Err((here, format!("elements are nested more than {DEPTH_MAX} deep")));
        }
        let parent = open.last().copied();
        if parent.is_none() && !found.is_empty() {
            return Err((here, "there is a second root element; a cluster.conf has one, <cluster>".into()));
        }
        let element = element(start, parent, here).map_err(|what| (here, what))?;
        let index = keep(&mut found, element);
        if !empty {
            open.push(index);
        }
    }
}

/// Describes the error without quoting the input, which may contain fence device passwords.
fn message(error: &Error, encoding: &str) -> String {
    let message = match error {
        Error::Io(error) if error.kind() == io::ErrorKind::FileTooLarge => {
            return format!("the file has more than {FILE_BYTES_MAX} bytes, which no cluster.conf needs");
        }
        Error::Io(error) => return format!("it cannot be read: {error}"),
        Error::Encoding(_) => {
            return format!("this is not UTF-8; convert it with `iconv -f {encoding} -t UTF-8 cluster.conf`");
        }
        Error::Syntax(_) => "an unterminated tag, quoted value or comment begins here",
        Error::IllFormed(IllFormedError::MismatchedEndTag { .. }) => "this end tag does not match the last start tag",
        Error::IllFormed(IllFormedError::UnmatchedEndTag(_)) => "this end tag has no start tag",
        _ => "it is not well-formed XML",
    };
    message.into()
}

/// Whether the text can be the name of an element or an attribute.
fn is_name(word: &str) -> bool {
    word.len() <= 64 && !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:".contains(c))
}

fn element(start: &BytesStart<'_>, parent: Option<usize>, line: usize) -> Result<Element, String> {
    let name = start.name().as_ref().to_string();
    if !is_name(&name) {
        return Err("element names may only use letters, digits, '-', '_', '.' and ':'".into());
    }
    let mut attributes = Vec::new();
    for attribute in start.attributes() {
        let attribute = attribute.map_err(|error| format!("<{name}>: {error}"))?;
        let key = attribute.key.as_ref().to_string();
        if !is_name(&key) {
            return Err(format!("<{name}>: attribute names may only use letters, digits, '-', '_', '.' and ':'"));
        }
        let value = quick_xml::escape::unescape(&attribute.value)
            .map_err(|_| format!("<{name}>: unescaped & in {key}; write &amp;"))?;
        attributes.push((key, value.into_owned()));
    }
    Ok(Element { name, parent, line, attributes, more: 0, surplus: false })
}
