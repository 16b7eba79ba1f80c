//! Takes out of a report what a configuration may hold in the clear. `config show` has left out the keys already, but
//! agents and programs get their passwords as parameters and arguments, and may repeat them in any log.

use std::cmp::Reverse;

use toml_edit::visit_mut::{VisitMut, visit_table_like_kv_mut};
use toml_edit::{DocumentMut, Item, KeyMut, Value};

use super::findings::Findings;

/// Stands in place of a secret.
const HIDDEN: &str = "(hidden)";
/// A parameter whose name has one of these parts is a secret.
const SECRET_NAMES: [&str; 8] = ["pass", "pw", "secret", "token", "key", "auth", "cred", "community"];
/// A shorter parameter is hidden in the configuration only. Elsewhere it would match parts of ordinary words.
const PARAMETER_BYTES_MIN: usize = 4;
/// The same for an argument, which is usually a word like `status`.
const ARGUMENT_BYTES_MIN: usize = 8;

/// Hides the secrets of every node's configurations in all files.
pub fn remove(all: &mut [Findings]) {
    let mut found = Secrets(Vec::new());
    for (_, text) in all.iter_mut().flat_map(|node| &mut node.files).filter(|(file, _)| file.ends_with(".toml")) {
        // What cannot be parsed cannot be searched for secrets either.
        let mut document = text.parse().unwrap_or_else(|_| DocumentMut::new());
        found.visit_document_mut(&mut document);
        *text = document.to_string();
    }
    // One secret may be part of another.
    found.0.sort_by_key(|secret| Reverse(secret.len()));
    for (_, text) in all.iter_mut().flat_map(|node| &mut node.files).filter(|(file, _)| !file.ends_with(".toml")) {
        for secret in &found.0 {
            let in_json = serde_json::Value::from(secret.as_str()).to_string();
            *text = text.replace(secret, HIDDEN).replace(&in_json[1..in_json.len() - 1], HIDDEN);
        }
    }
}

struct Secrets(Vec<String>);

impl Secrets {
    /// The text to show for a value of this key.
    fn shown(&mut self, key: &str, text: &str) -> String {
        match key {
            "arguments" => self.hide(text, ARGUMENT_BYTES_MIN),
            // The command line of a heuristic.
            "target" if text.contains(' ') => self.hide(text, ARGUMENT_BYTES_MIN),
            "options" => text.split(',').map(|option| self.parameter(option)).collect::<Vec<_>>().join(","),
            "parameters" => self.parameter(text),
            _ => text.into(),
        }
    }

    /// A value that is more than a word, a path or an address may be a command line, or a URL with a password.
    fn parameter(&mut self, text: &str) -> String {
        let Some((name, value)) = text.split_once('=') else { return text.into() };
        let is_plain = !value.starts_with('-') && value.chars().all(|c| c.is_alphanumeric() || "/._-:,*".contains(c));
        match is_plain && !SECRET_NAMES.iter().any(|part| name.to_lowercase().contains(part)) {
            true => text.into(),
            false => format!("{name}={}", self.hide(value, PARAMETER_BYTES_MIN)),
        }
    }

    fn hide(&mut self, secret: &str, bytes_min: usize) -> String {
        self.0.extend((secret.len() >= bytes_min).then(|| secret.into()));
        HIDDEN.into()
    }
}

impl VisitMut for Secrets {
    fn visit_table_like_kv_mut(&mut self, key: KeyMut<'_>, item: &mut Item) {
        let values: Vec<&mut Value> = match item {
            Item::Value(Value::Array(list)) => list.iter_mut().collect(),
            Item::Value(value) => vec![value],
            _ => return visit_table_like_kv_mut(self, key, item),
        };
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
            arguments = ["-v", "https://chat/T0KEN"]
            [[service]]
            [[service.resource]]
            options = "rw,password=tr0ub"
            parameters = ["datadir=/srv/db", "test_PASSWD=s\"3cr3t", "more=--skip -pc0rrect", "url=http://a:h0rse@b"]"#;
        let log = r#"/srv/db s"3cr3t {"text":"s\"3cr3t"} --skip -pc0rrect http://a:h0rse@b https://chat/T0KEN tr0ub"#;
        let node =
            |file, text: &str| Findings { name: String::new(), ahead_ms: None, files: [(file, text.into())].into() };
        let mut all = [node("a.txt", log), node("b.toml", config), node("c.toml", "passwd = 'tr0ub")];
        remove(&mut all);
        for text in all.iter().flat_map(|node| node.files.values()) {
            assert!(["3cr3t", "c0rrect", "h0rse", "T0KEN", "tr0ub"].iter().all(|it| !text.contains(it)), "{text}");
        }
        assert!(all[0].files["a.txt"].starts_with("/srv/db ") && all[1].files["b.toml"].contains("datadir=/srv/db"));
    }
}
