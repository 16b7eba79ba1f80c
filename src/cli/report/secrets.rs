//! Takes out of a report what a configuration may hold in the clear. `config show` has left out the keys already, but
//! agents and programs get their passwords as parameters and arguments, and may repeat them in any log.
//!
//! The configuration keeps only values that are plainly harmless. Logs would be useless without every word that is in
//! some parameter, so they lose only the words that look like secrets. Logs outlast configurations, so they also lose
//! what they themselves call a password.

use std::net::IpAddr;

use serde_json::Value as Json;
use toml_edit::visit_mut::{VisitMut, visit_table_like_kv_mut};
use toml_edit::{DocumentMut, Item, KeyMut, Value};

use super::findings::Findings;

/// Stands in place of a secret.
const HIDDEN: &str = "(hidden)";
/// Parts of names that announce a secret.
const SECRET_NAMES: [&str; 11] =
    ["pass", "pw", "secret", "token", "key", "auth", "cred", "community", "psk", "pin", "chap"];
/// The ends of names that announce a secret even in a log, which is full of reservation keys.
const PASSWORD_NAMES: [&str; 4] = ["password", "passwd", "secret", "token"];
const SWITCHES: [&str; 6] = ["true", "false", "yes", "no", "on", "off"];
/// These part the words of command lines and URLs.
const SEPARATORS: [char; 10] = [' ', '=', ':', '@', '/', ',', '&', '?', '"', '\''];
/// A shorter word is searched for only if it is announced as a secret.
const WORD_BYTES_MIN: usize = 6;
/// The agent cuts long lines, so this much of the beginning of a secret is enough.
const PREFIX_BYTES_MIN: usize = 8;

/// Hides the secrets of every node's configurations in all files.
pub fn remove(all: &mut [Findings]) {
    let mut secrets = Secrets::default();
    for (_, text) in all.iter_mut().flat_map(|node| &mut node.files).filter(|(file, _)| file.ends_with(".toml")) {
        // What cannot be parsed cannot be searched for secrets either.
        let mut document = text.parse().unwrap_or_else(|_| DocumentMut::new());
        secrets.visit_document_mut(&mut document);
        *text = document.to_string();
    }
    for (_, text) in all.iter().flat_map(|node| &node.files).filter(|(file, _)| !file.ends_with(".toml")) {
        secrets.words.extend(text.split([' ', '\n', '"', '\'', ',', '&']).filter_map(password_in).map(String::from));
    }
    secrets.words.sort_unstable();
    secrets.words.dedup();
    for (file, text) in all.iter_mut().flat_map(|node| &mut node.files).filter(|(file, _)| !file.ends_with(".toml")) {
        *text = match serde_json::from_str(text).ok().filter(|_| file.ends_with(".json")) {
            Some(json) => format!("{}\n", secrets.without_in_json(json)),
            None => secrets.without(text),
        };
    }
}

fn announces_secret(name: &str) -> bool {
    SECRET_NAMES.iter().any(|part| name.to_lowercase().contains(part))
}

/// The password in a word of a log, as in `--password=WORD` or `https://user:WORD@host`.
fn password_in(word: &str) -> Option<&str> {
    let password = match word.split_once("://") {
        Some((_, rest)) => rest.split_once('@')?.0.split_once(':')?.1,
        None => {
            let (name, value) = word.split_once('=')?;
            let name = name.to_lowercase();
            if !PASSWORD_NAMES.iter().any(|ending| name.ends_with(ending)) {
                return None;
            }
            value
        }
    };
    if password.is_empty() || SWITCHES.contains(&password) {
        return None;
    }
    Some(password)
}

/// The words to take out of logs.
#[derive(Default)]
struct Secrets {
    words: Vec<String>,
    /// The previous argument was an option like `-p` or `--password`.
    is_announced: bool,
}

impl Secrets {
    /// The text to show for a value of this key.
    fn shown(&mut self, key: &str, text: &str) -> String {
        match key {
            "arguments" => self.hide(text),
            // The command line of a heuristic.
            "target" if text.contains(' ') => self.hide(text),
            "options" if announces_secret(text) => self.hide(text),
            "parameters" => self.parameter(text),
            _ => text.into(),
        }
    }

    fn parameter(&mut self, text: &str) -> String {
        let (name, value) = text.split_once('=').unwrap_or(("", text));
        let is_path = value.starts_with('/') && value.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c));
        let is_address = value.split('/').next().is_some_and(|address| address.parse::<IpAddr>().is_ok());
        self.is_announced = announces_secret(name);
        match SWITCHES.contains(&value) || (!self.is_announced && (is_path || is_address)) {
            true => text.into(),
            false => format!("{name}={}", self.hide(value)),
        }
    }

    fn hide(&mut self, text: &str) -> String {
        if self.is_announced && !text.is_empty() {
            self.words.push(text.into());
        }
        for word in text.split(SEPARATORS).filter(|word| !word.is_empty()) {
            let is_plain =
                word.chars().all(|c| c.is_ascii_lowercase() || "._-".contains(c)) || word.parse::<f64>().is_ok();
            // As in `USER:PASSWORD`, but not in `HOST:PORT`.
            let ends_login = text.ends_with(&format!(":{word}")) && word.parse::<u16>().is_err();
            let is_in_login = ends_login || text.contains(&format!(":{word}@"));
            if self.is_announced || is_in_login || (!is_plain && word.len() >= WORD_BYTES_MIN) {
                self.words.push(word.into());
            }
            let is_name = word.starts_with('-') || text.contains(&format!("{word}="));
            self.is_announced = word == "-p" || (is_name && announces_secret(word));
        }
        HIDDEN.into()
    }

    /// Replaces each secret that stands as a word of its own, and each long beginning of one.
    fn without(&self, text: &str) -> String {
        let (mut clean, mut rest, mut is_in_word) = (String::new(), text, false);
        while let Some(first) = rest.chars().next() {
            let matched = |word: &String| {
                let same = word.chars().zip(rest.chars()).take_while(|(ours, theirs)| ours == theirs);
                let bytes: usize = same.map(|(c, _)| c.len_utf8()).sum();
                let stands_alone =
                    bytes == word.len() && !is_in_word && !rest[bytes..].starts_with(char::is_alphanumeric);
                (stands_alone || bytes >= PREFIX_BYTES_MIN).then_some(bytes)
            };
            let bytes = self.words.iter().filter_map(matched).max();
            clean += bytes.map_or(&rest[..first.len_utf8()], |_| HIDDEN);
            (rest, is_in_word) = (&rest[bytes.unwrap_or(first.len_utf8())..], first.is_alphanumeric());
        }
        clean
    }

    /// The same in the strings only, so that numbers and the names of members stay.
    fn without_in_json(&self, json: Json) -> Json {
        match json {
            Json::String(text) => self.without(&text).into(),
            Json::Array(items) => items.into_iter().map(|item| self.without_in_json(item)).collect(),
            Json::Object(members) => members.into_iter().map(|(name, it)| (name, self.without_in_json(it))).collect(),
            other => other,
        }
    }
}

impl VisitMut for Secrets {
    fn visit_table_like_kv_mut(&mut self, key: KeyMut<'_>, item: &mut Item) {
        let values: Vec<&mut Value> = match item {
            Item::Value(Value::Array(list)) => list.iter_mut().collect(),
            Item::Value(value) => vec![value],
            _ => return visit_table_like_kv_mut(self, key, item),
        };
        self.is_announced = false;
        for value in values {
            if let Some(shown) = value.as_str().map(|text| self.shown(key.get(), text)) {
                *value = shown.into();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_of_one_node_is_hidden_in_all_files_of_all() {
        let config = r#"
            [[hook]]
            arguments = ["postgres", "https://chat/services/T0KEN0123456", "-p", "horse",
                "--password=battery", "u:zebra"]
            [[qdisk.heuristic]]
            target = "/bin/test -u admin -p staple"
            [[service]]
            [[service.resource]]
            options = "rw,password=tr0ub,,4dor"
            parameters = ["datadir=/srv/db", "test_PASSWD=s\"3cr3t", "login=scott/T1ger99", "url=http://a:lion@b",
                "passive=true", "key_bits=1798"]"#;
        let harmless = "1798505150.1 postgres services /srv/db true";
        let log = format!("{harmless} s\"3cr3t /T0KEN0123 horse battery staple tr0ub T1ger99 a:lion@b zebra");
        // No configuration has these any more.
        let log = log + " DB_PASSWORD=otter ftp://u:badger@h otter";
        let json = r#"{"text":"s\"3cr3t","quorate":true,"ms":1798}"#;
        let node = |file, text: &str| Findings { files: [(file, text.into())].into(), ..Findings::default() };
        let mut all = [node("a.txt", &log), node("b.toml", config), node("c.toml", "x = 'tr0ub"), node("d.json", json)];
        remove(&mut all);
        let secrets = [
            "3cr3t", "T0KEN", "horse", "battery", "staple", "tr0ub", "4dor", "T1ger", "lion", "zebra", "otter",
            "badger",
        ];
        for text in all.iter().flat_map(|node| node.files.values()) {
            assert!(secrets.iter().all(|it| !text.contains(it)), "{text}");
        }
        assert!(all[0].files["a.txt"].starts_with(harmless) && all[1].files["b.toml"].contains("datadir=/srv/db"));
        assert_eq!(all[3].files["d.json"], "{\"text\":\"(hidden)\",\"quorate\":true,\"ms\":1798}\n");
    }
}
