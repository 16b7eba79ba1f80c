//! Key paths such as `node[2].votes`, and the messages for names and types that the list of keys does not have.

use std::string::String;
use std::vec::Vec;
use std::{format, vec};

use crate::base::nearest::nearest;
use crate::config::keys::{Key, Takes};
use crate::config::show::ROOT;

/// Every table and key with its generic path, `node.votes`, in the order of the documentation.
pub fn keys() -> Vec<(String, &'static Key)> {
    fn add(table: &str, keys: &'static [Key], all: &mut Vec<(String, &'static Key)>) {
        for key in (0..=2).flat_map(|order| keys.iter().filter(move |key| key.takes.order() == order)) {
            if let Takes::Parts(parts) = key.takes {
                add(table, parts, all);
                continue;
            }
            let path = below(table, key);
            all.push((path.clone(), key));
            add(&path, key.takes.table().unwrap_or_default(), all);
        }
    }
    let mut all = vec![(ROOT.name.into(), &ROOT)];
    add(ROOT.name, ROOT.takes.table().unwrap_or_default(), &mut all);
    all
}

/// The path of `key` within `table`. Tables nested in `Cluster` are siblings of `[cluster]` in the file.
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

/// Strips the indices: `node[2].votes` becomes `node.votes`, `node[2].addresses[1]` becomes `node.addresses[]`.
pub(super) fn general(path: &str) -> String {
    let mut name = String::new();
    let mut parts = path.split('[');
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
pub(super) fn parent(path: &str) -> (&str, &str) {
    path.rsplit_once('.').unwrap_or(("", path))
}

/// Is `path` the path `outer`, or below it? Everything is below the empty path.
pub(super) fn is_within(path: &str, outer: &str) -> bool {
    outer.is_empty() || path.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
}

/// The error message if the value does not match the key's type. `element`: the value is an element of the key's list.
pub(super) fn misfit(key: &Key, value: &Value, element: bool) -> Option<String> {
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
        (Takes::OneOf(choices), Value::Text(text)) if !element && choices.contains(&text.as_str()) => return None,
        (Takes::OneOf(choices), Value::Text(text)) => {
            return Some(format!("{text:?} is not valid here; write \"{}\"", choices.join("\" or \"")));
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
        Takes::OneOf(choices) => format!("{name} = \"{}\"", choices.join("\" or \"")),
    }
}

/// The likely intention behind an unknown key.
pub(super) enum Meant<'a> {
    /// This key of the same table.
    Key(&'a str),
    /// A key of one of these tables.
    Tables(Vec<&'a str>),
    Unknown,
}

/// The error message for an unknown key, with a spelling suggestion.
pub(super) fn unknown<'a>(name: &str, keys: &'a [(String, &'static Key)]) -> (String, Meant<'a>) {
    let (table, key) = parent(name);
    let header = |of: &str| match keys.iter().find(|(name, _)| name == of) {
        Some((_, Key { takes: Takes::Tables(_), .. })) => format!("[[{of}]]"),
        _ => format!("[{of}]"),
    };
    let elsewhere = keys.iter().map(|(name, _)| parent(name)).filter(|(of, other)| !of.is_empty() && *other == key);
    let tables: Vec<&str> = elsewhere.map(|(of, _)| of).collect();
    let elsewhere: Vec<String> = tables.iter().map(|of| header(of)).collect();
    // `address` in a [[node]] is a misspelt `addresses`, although resources have such a key.
    let has_plural = keys.iter().any(|(other, _)| matches!(other.strip_prefix(name), Some("s" | "es")));
    if !elsewhere.is_empty() && !has_plural {
        let what = match table {
            "" => format!("this setting is outside any section; write {} on a line above it", elsewhere.join(" or ")),
            _ => format!("{} has no such setting; it belongs to {}", header(table), elsewhere.join(" or ")),
        };
        return (what, Meant::Tables(tables));
    }
    let siblings: Vec<&str> =
        keys.iter().map(|(name, _)| parent(name)).filter(|(of, _)| *of == table).map(|(_, key)| key).collect();
    match nearest(key, siblings.iter().copied()) {
        Some(other) => (format!("unknown name; did you mean {other}?"), Meant::Key(other)),
        None if siblings.is_empty() => {
            (String::from("unknown name; see quorate.toml(5) or docs/reference/configuration.md"), Meant::Unknown)
        }
        None => (format!("unknown name; expected {}", siblings.join(", ")), Meant::Unknown),
    }
}
