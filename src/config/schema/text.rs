//! Parses the TOML text of a configuration, and checks it against the list of keys. Errors name the line.
//!
//! `toml_parser` handles the syntax. The result is a list of entries, each with its key path (`node[2].votes`).

use std::borrow::Cow;
use std::string::String;
use std::vec::Vec;
use std::{fmt, format, vec};

use toml_parser::decoder::{Encoding, ScalarKind};
use toml_parser::parser::{EventReceiver, RecursionGuard, ValidateWhitespace, parse_document};
use toml_parser::{ErrorSink, Expected, ParseError, Source, Span};

use crate::base::nearest::nearest;
use crate::config::keys::{Key, Takes};
use crate::config::show::ROOT;
use crate::config::{CheckError, Cluster};

/// Maximum file size in bytes. The largest configuration is about 50 KB.
pub const TEXT_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of tokens. Each takes memory while the text is read.
const TOKENS_MAX: usize = 16384;
/// Maximum number of tables and values, for the same reason.
const ENTRIES_MAX: usize = 3072;
/// Maximum length of a key path in bytes. All valid ones are shorter.
const PLACE_BYTES_MAX: usize = 64;
/// Maximum nesting of lists and tables: `service = [{ resource = [{ remove = [] }] }]`.
const DEPTH_MAX: u32 = 6;

/// An error in the TOML file, with its location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TextError {
    /// Line and column, from 1; `None` if the error concerns the whole file.
    pub at: Option<(usize, usize)>,
    /// Key path, reason and suggested fix.
    pub what: String,
}

impl fmt::Display for TextError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.at {
            Some((line, column)) => write!(f, "line {line}, column {column}: {}", self.what),
            None => f.write_str(&self.what),
        }
    }
}

impl std::error::Error for TextError {}

/// Every table and key with its generic path, `node.votes`, in the order of the documentation.
pub fn keys() -> Vec<(String, &'static Key)> {
    fn add(table: &str, keys: &'static [Key], all: &mut Vec<(String, &'static Key)>) {
        for key in (0..=2).flat_map(|order| keys.iter().filter(move |key| key.takes.order() == order)) {
            if let Takes::Parts(parts) = key.takes {
                add(table, parts, all);
                continue;
            }
            let place = below(table, key);
            all.push((place.clone(), key));
            add(&place, key.takes.table().unwrap_or_default(), all);
        }
    }
    let mut all = vec![(ROOT.name.into(), &ROOT)];
    add(ROOT.name, ROOT.takes.table().unwrap_or_default(), &mut all);
    all
}

/// The path of `key` within `table`. Tables nested in [`Cluster`] are siblings of `[cluster]` in the file.
pub(super) fn below(table: &str, key: &Key) -> String {
    match key.takes.table() {
        Some(_) if table == ROOT.name => key.name.into(),
        _ => format!("{table}.{}", key.name),
    }
}

/// A parsed TOML value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Value {
    Table,
    List,
    Text(String),
    Number(i64),
    Flag(bool),
    /// A value of a type that no key takes.
    Other(&'static str),
}

/// A value and its key path.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Entry {
    place: String,
    value: Value,
    /// Its byte offset in the file.
    at: usize,
}

/// Reads and checks a configuration.
pub fn cluster(text: &str) -> Result<Cluster, TextError> {
    let entries = entries(text)?;
    super::cluster(&entries).map_err(|refused| entries.locate(text, &refused))
}

fn entries(text: &str) -> Result<Entries, TextError> {
    let whole = |what: String| TextError { at: None, what };
    if text.trim_start().starts_with('<') {
        return Err(whole(String::from(
            "this is XML, not TOML; convert an RHCS cluster.conf with `quorate config import cluster.conf -o my-cluster.toml`",
        )));
    }
    if text.len() > TEXT_BYTES_MAX {
        return Err(whole(format!("the file has more than {TEXT_BYTES_MAX} bytes, which no configuration needs")));
    }
    let source = Source::new(text);
    let count = source.lex().count();
    if count > TOKENS_MAX {
        return Err(whole(format!("the file has more than {TOKENS_MAX} words, which no configuration needs")));
    }
    let mut tokens = Vec::with_capacity(count);
    tokens.extend(source.lex());
    // A growing list would need room for two copies.
    let entries = Vec::with_capacity(count.min(ENTRIES_MAX));
    let mut reader = Reader { source, entries, table: Some(String::new()), ..Reader::default() };
    let mut syntax: Option<ParseError> = None;
    let mut reading = ValidateWhitespace::new(&mut reader, source);
    parse_document(&tokens, &mut RecursionGuard::new(&mut reading, DEPTH_MAX), &mut syntax);
    let at = |byte: usize| Some(line_and_column(text, byte));
    if let Some(error) = syntax {
        let span = error.unexpected().or(error.context()).unwrap_or_default();
        return Err(TextError { at: at(span.start()), what: syntax_text(&error) });
    }
    let entries = Entries(reader.entries);
    let found = match reader.error {
        Some(error) => Some(error),
        None => entries.judge(text),
    };
    match found {
        Some((byte, what)) => Err(TextError { at: at(byte), what }),
        None => Ok(entries),
    }
}

/// Describes a syntax error. It never quotes the text, which contains the cluster's key.
fn syntax_text(error: &ParseError) -> String {
    let mut what = format!("not TOML: {}", error.description());
    let mut before = "; expected ";
    for expected in error.expected().unwrap_or_default() {
        let word = match expected {
            Expected::Literal(word) | Expected::Description(word) => word,
            _ => continue,
        };
        what += before;
        what += if *word == "\n" { "the end of the line" } else { word };
        before = ", ";
    }
    what
}

/// Line and column of a byte offset, both from 1. Columns count characters.
fn line_and_column(text: &str, byte: usize) -> (usize, usize) {
    let before = text.as_bytes().get(..byte).unwrap_or(text.as_bytes());
    let line = before.split(|&b| b == b'\n').next_back().unwrap_or_default();
    let characters = line.iter().filter(|&&b| b & 0xc0 != 0x80).count();
    (before.iter().filter(|&&b| b == b'\n').count() + 1, characters + 1)
}

/// Builds entries from the parser's events.
struct Reader<'a> {
    source: Source<'a>,
    entries: Vec<Entry>,
    /// Path of the last table header; `None` while a header is being parsed.
    table: Option<String>,
    /// Stack of open lists (with their element counts) and inline tables, outermost first.
    open: Vec<(String, Option<usize>)>,
    /// Parts of the dotted key that is being read, and the byte where the first one begins.
    key: Vec<String>,
    key_at: usize,
    /// The length of each array of tables.
    counts: Vec<(String, usize)>,
    error: Option<(usize, String)>,
}

impl Default for Reader<'_> {
    fn default() -> Self {
        Reader {
            source: Source::new(""),
            entries: Vec::new(),
            table: None,
            open: Vec::new(),
            key: Vec::new(),
            key_at: 0,
            counts: Vec::new(),
            error: None,
        }
    }
}

impl<'a> Reader<'a> {
    fn header_ends(&mut self, span: Span, list: bool) {
        let mut place = String::new();
        let last = self.key.len().saturating_sub(1);
        for (index, part) in core::mem::take(&mut self.key).iter().enumerate() {
            join(&mut place, part);
            let known = self.counts.iter_mut().find(|(name, _)| *name == place);
            let number = match known {
                Some((_, count)) => {
                    *count += usize::from(list && index == last);
                    Some(*count)
                }
                None if list && index == last => {
                    self.counts.push((place.clone(), 1));
                    Some(1)
                }
                None => None,
            };
            if let Some(number) = number {
                place += &format!("[{number}]");
            }
        }
        self.put(place.clone(), Value::Table, self.key_at.min(span.start()));
        self.table = Some(place);
    }

    /// Path of the next value.
    fn place(&mut self) -> String {
        let mut place = match self.open.last_mut() {
            Some((list, Some(elements))) => {
                *elements += 1;
                return format!("{list}[{elements}]");
            }
            Some((table, None)) => table.clone(),
            None => self.table.clone().unwrap_or_default(),
        };
        self.key.drain(..).for_each(|part| join(&mut place, &part));
        place
    }

    /// Where an error in the next value is reported: at its key, or at the value if it is an element of a list.
    fn place_at(&self, span: Span) -> usize {
        match self.open.last() {
            Some((_, Some(_))) => span.start(),
            _ => self.key_at,
        }
    }

    fn opens(&mut self, span: Span, value: Value) -> bool {
        let at = self.place_at(span);
        let place = self.place();
        let elements = (value == Value::List).then_some(0);
        self.open.push((place.clone(), elements));
        self.put(place, value, at)
    }

    fn put(&mut self, mut place: String, value: Value, at: usize) -> bool {
        if place.len() > PLACE_BYTES_MAX && self.error.is_none() {
            self.error = Some((at, "no key has such a long name; look for an extra dot or bracket".into()));
        }
        if self.entries.len() == ENTRIES_MAX && self.error.is_none() {
            self.error =
                Some((at, format!("the file has more than {ENTRIES_MAX} values, which no configuration needs")));
        }
        if self.error.is_none() {
            place.shrink_to_fit();
            self.entries.push(Entry { place, value, at });
        }
        self.error.is_none()
    }
}

fn join(place: &mut String, part: &str) {
    if !place.is_empty() {
        place.push('.');
    }
    place.push_str(part);
}

impl EventReceiver for Reader<'_> {
    fn std_table_open(&mut self, span: Span, _error: &mut dyn ErrorSink) {
        (self.table, self.key_at) = (None, span.start());
    }

    fn std_table_close(&mut self, span: Span, _error: &mut dyn ErrorSink) {
        self.header_ends(span, false);
    }

    fn array_table_open(&mut self, span: Span, _error: &mut dyn ErrorSink) {
        (self.table, self.key_at) = (None, span.start());
    }

    fn array_table_close(&mut self, span: Span, _error: &mut dyn ErrorSink) {
        self.header_ends(span, true);
    }

    fn inline_table_open(&mut self, span: Span, _error: &mut dyn ErrorSink) -> bool {
        self.opens(span, Value::Table)
    }

    fn inline_table_close(&mut self, _span: Span, _error: &mut dyn ErrorSink) {
        self.open.pop();
    }

    fn array_open(&mut self, span: Span, _error: &mut dyn ErrorSink) -> bool {
        self.opens(span, Value::List)
    }

    fn array_close(&mut self, _span: Span, _error: &mut dyn ErrorSink) {
        self.open.pop();
    }

    fn simple_key(&mut self, span: Span, encoding: Option<Encoding>, error: &mut dyn ErrorSink) {
        let mut part = Cow::Borrowed("");
        if let Some(raw) = self.source.get(span) {
            toml_parser::Raw::new_unchecked(raw.as_str(), encoding, span).decode_key(&mut part, error);
        }
        if self.key.is_empty() && self.table.is_some() {
            self.key_at = span.start();
        }
        // Sanitize the name so that it cannot pass for a dotted path or a list index.
        let odd = |c: char| !(c.is_alphanumeric() || matches!(c, '_' | '-'));
        // With more parts the path is too long anyway.
        if self.key.len() <= PLACE_BYTES_MAX {
            self.key.push(part.replace(odd, "?"));
        }
    }

    fn scalar(&mut self, span: Span, encoding: Option<Encoding>, error: &mut dyn ErrorSink) {
        let mut text = Cow::Borrowed("");
        let Some(raw) = self.source.get(span) else { return };
        let raw = toml_parser::Raw::new_unchecked(raw.as_str(), encoding, span);
        let value = match raw.decode_scalar(&mut text, error) {
            ScalarKind::String => Value::Text(text.into_owned()),
            ScalarKind::Boolean(flag) => Value::Flag(flag),
            ScalarKind::Integer(radix) => match i64::from_str_radix(&text, radix.value()) {
                Ok(number) => Value::Number(number),
                Err(_) => Value::Other("a number that is too large"),
            },
            ScalarKind::Float => Value::Other("a number with a fraction"),
            ScalarKind::DateTime => Value::Other("a date"),
        };
        let at = self.place_at(span);
        let place = self.place();
        self.put(place, value, at);
    }
}

/// All entries, in file order.
pub struct Entries(Vec<Entry>);

/// Strips the indices: `node[2].votes` becomes `node.votes`, `node[2].addresses[1]` becomes `node.addresses[]`.
fn general(place: &str) -> String {
    let mut name = String::new();
    let mut parts = place.split('[');
    name += parts.next().unwrap_or_default();
    for part in parts {
        match part.split_once(']') {
            Some((_, "")) => name += "[]",
            Some((_, rest)) => name += rest,
            None => {}
        }
    }
    name
}

/// Splits a path into its parent table and its last component.
pub(super) fn parent(place: &str) -> (&str, &str) {
    place.rsplit_once('.').unwrap_or(("", place))
}

impl Entries {
    /// Returns the byte offset and error message of the first entry that violates the schema.
    fn judge(&self, text: &str) -> Option<(usize, String)> {
        let keys = keys();
        for (index, Entry { place, value, at }) in self.0.iter().enumerate() {
            if let Some(first) = self.0.iter().take(index).find(|entry| entry.place == *place) {
                let (line, _) = line_and_column(text, first.at);
                return Some((*at, format!("{place}: this is already on line {line}; remove one of the two")));
            }
            let name = general(place);
            let (name, element) = name.strip_suffix("[]").map_or((&*name, false), |list| (list, true));
            let refused = match keys.iter().find(|(known, _)| known == name) {
                Some((_, key)) => misfit(key, value, element),
                None => Some(unknown(name, &keys)),
            };
            if let Some(refused) = refused {
                return Some((*at, format!("{place}: {refused}")));
            }
        }
        None
    }

    /// Adds the line and column of the offending key or, if it is missing, of its table.
    pub(super) fn locate(&self, text: &str, refused: &CheckError) -> TextError {
        let mut place = refused.place.as_str();
        let at = loop {
            if let Some(entry) = self.at(place) {
                break Some(line_and_column(text, entry.at));
            }
            if place.is_empty() {
                // A missing table.
                break Some((1, 1));
            }
            place = parent(place).0;
        };
        TextError { at, what: format!("{refused}") }
    }

    /// The first entry at or below this path. A table can be written without a header of its own: `cluster.name = "c"`.
    fn at(&self, place: &str) -> Option<&Entry> {
        let rest = |entry: &Entry| entry.place.strip_prefix(place).map(|rest| rest.chars().next());
        self.0.iter().find(|entry| !place.is_empty() && matches!(rest(entry), Some(None | Some('.' | '['))))
    }

    pub(super) fn has(&self, place: &str) -> bool {
        self.at(place).is_some()
    }

    pub(super) fn value(&self, place: &str) -> Option<&Value> {
        self.0.iter().find(|entry| entry.place == place).map(|entry| &entry.value)
    }
}

/// The error message if the value does not match the key's type. `element`: the value is an element of the key's list.
fn misfit(key: &Key, value: &Value, element: bool) -> Option<String> {
    let found = match value {
        Value::Table if element => "[[...]]",
        Value::Table => "[...]",
        Value::List => "a list",
        Value::Text(_) => "a string",
        Value::Number(_) => "a number",
        Value::Flag(_) => "true or false",
        Value::Other(what) => what,
    };
    let (expected, example) = match (key.takes, value) {
        (Takes::Table(_), Value::Table) if !element => return None,
        (Takes::Tables(_), Value::Table) if element => return None,
        (Takes::Tables(_) | Takes::List, Value::List) if !element => return None,
        (Takes::List, Value::Text(_)) if element => return None,
        (Takes::Text, Value::Text(_)) | (Takes::Number, Value::Number(_)) | (Takes::Flag, Value::Flag(_))
            if !element =>
        {
            return None;
        }
        (Takes::OneOf(words), Value::Text(text)) if !element && words.contains(&text.as_str()) => return None,
        (Takes::OneOf(words), Value::Text(text)) => {
            return Some(format!("{text:?} is not valid here; write \"{}\"", words.join("\" or \"")));
        }
        (Takes::Table(_) | Takes::Parts(_), _) => ("[...]", example(key)),
        (Takes::Tables(_), _) => ("[[...]]", example(key)),
        (Takes::List, _) if element => ("a string", String::from("it in quotes")),
        (Takes::List, _) => ("a list of strings", example(key)),
        (Takes::Text | Takes::OneOf(_), _) => ("a string", example(key)),
        (Takes::Flag, _) => ("true or false", example(key)),
        (Takes::Number, _) => ("a whole number", format!("{key}, without quotes")),
    };
    Some(format!("expected {expected}, found {found}; write {example}"))
}

/// An example of the key's syntax.
pub(super) fn example(key: &Key) -> String {
    let name = key.name;
    match key.takes {
        Takes::Table(_) | Takes::Parts(_) => format!("[{name}]"),
        Takes::Tables(_) => format!("[[{name}]]"),
        Takes::Text => format!("{name} = \"...\""),
        Takes::Number => format!("{name} = {}", key.range.0),
        Takes::Flag => format!("{name} = true or {name} = false"),
        Takes::List => format!("{name} = [\"...\"]"),
        Takes::OneOf(words) => format!("{name} = \"{}\"", words.join("\" or \"")),
    }
}

/// The error message for an unknown key, with a spelling suggestion.
fn unknown(name: &str, keys: &[(String, &'static Key)]) -> String {
    let (table, key) = parent(name);
    let header = |of: &str| match keys.iter().find(|(name, _)| name == of) {
        Some((_, Key { takes: Takes::Tables(_), .. })) => format!("[[{of}]]"),
        _ => format!("[{of}]"),
    };
    let elsewhere = keys.iter().map(|(name, _)| parent(name)).filter(|(of, other)| !of.is_empty() && *other == key);
    let elsewhere: Vec<String> = elsewhere.map(|(of, _)| header(of)).collect();
    // `address` in a [[node]] is a misspelt `addresses`, although resources have such a key.
    let has_plural = keys.iter().any(|(other, _)| matches!(other.strip_prefix(name), Some("s" | "es")));
    if !elsewhere.is_empty() && !has_plural {
        return match table {
            "" => format!("this key is outside any table; write {} on a line above it", elsewhere.join(" or ")),
            _ => format!("{} has no such key; it belongs to {}", header(table), elsewhere.join(" or ")),
        };
    }
    let siblings: Vec<&str> =
        keys.iter().map(|(name, _)| parent(name)).filter(|(of, _)| *of == table).map(|(_, key)| key).collect();
    match nearest(key, siblings.iter().copied()) {
        Some(other) => format!("unknown name; did you mean {other}?"),
        None if siblings.is_empty() => String::from("unknown name; see quorate.toml(5) or docs/configuration.md"),
        None => format!("unknown name; expected {}", siblings.join(", ")),
    }
}
