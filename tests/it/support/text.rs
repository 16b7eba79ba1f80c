//! Texts that commands print: their golden files, their width, and their contents without line breaks.

use quorate::config::check::EXAMPLE_SIGNING_KEY;

/// Compares the text with a file of tests/data/golden; `REWRITE=1` writes it. Panics with the whole text if they
/// differ.
pub fn golden(name: &str, text: &str) {
    let path = format!("tests/data/golden/{name}");
    if std::env::var_os("REWRITE").is_some() {
        std::fs::write(&path, text).unwrap();
    }
    let want = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(want == text, "{path} differs; actual output:\n{text}");
}

/// Checks that no line has more than 80 columns.
pub fn fits(text: &str) {
    for line in text.lines() {
        assert!(line.chars().count() <= 80, "longer than 80 columns: {line}");
        assert!(line.trim_end() == line, "trailing whitespace: {line:?}");
    }
}

/// Joins wrapped lines.
pub fn unwrapped(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// JSON with one member in each line, in alphabetical order.
pub fn sorted_json(value: &serde_json::Value) -> String {
    let mut value = value.clone();
    value.sort_all_objects();
    serde_json::to_string_pretty(&value).unwrap()
}

/// configs/five-node.toml with a signing key of its own, which `qdisk format` demands.
pub fn example_with_signing_key() -> String {
    let example: String = EXAMPLE_SIGNING_KEY.iter().map(|byte| format!("{byte:02x}")).collect();
    std::fs::read_to_string("configs/five-node.toml").unwrap().replace(&example, &"d1".repeat(32))
}
