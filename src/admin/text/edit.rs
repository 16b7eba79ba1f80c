//! Changes the text of a configuration by way of its tables as JSON, and keeps its comments and its order.

use serde_json::{Map, Value as Json};
use toml_edit::{ArrayOfTables, DocumentMut, InlineTable, Item, RawString, Table, Value};

use crate::base::sort_short;

/// The member of a table in a list that holds its position in the original text. No key can have this name.
pub const ORIGIN: &str = "#";

/// Gives the text these tables, if any are given. Returns the new text and its tables. Fails if the text is not TOML.
pub fn edit(text: &str, tables: Option<&Map<String, Json>>) -> Result<(String, Json), String> {
    let mut document = parse(text)?;
    if let Some(tables) = tables {
        let mut orphans = Vec::new();
        merge(&mut document, tables, &mut orphans);
        adopt_all(&mut document, orphans);
    }
    Ok((document.to_string(), table_json(&document)))
}

pub(super) fn parse(text: &str) -> Result<DocumentMut, String> {
    text.parse::<DocumentMut>().map_err(|error| {
        // The parser's own message quotes the line, which may hold a key.
        let line = 1 + error.span().map_or(0, |span| text.bytes().take(span.start).filter(|c| *c == b'\n').count());
        format!("line {line}: {}", error.message())
    })
}

/// Gives the document back the comment lines of a table that was taken out of it.
pub(super) fn keep_comments(document: &mut DocumentMut, gone: Table) {
    let mut orphans = Vec::new();
    remove(gone, &mut orphans);
    adopt_all(document, orphans);
}

/// Sets a key in the table of this name. In a list, `choose` selects the table. Without one, nothing changes.
pub fn set_value(text: &str, table: &str, choose: impl Fn(&Json) -> bool, key: &str, value: Json) -> String {
    let Ok((_, Json::Object(mut tables))) = edit(text, None) else { return text.into() };
    let found = match tables.get_mut(table) {
        Some(Json::Array(list)) => list.iter_mut().find(|table| choose(table)),
        single => single,
    };
    if let Some(Json::Object(found)) = found {
        found.insert(key.into(), value);
    }
    edit(text, Some(&tables)).map_or(text.into(), |(text, _)| text)
}

fn table_json(table: &Table) -> Json {
    Json::Object(table.iter().map(|(key, item)| (key.into(), item_json(item))).collect())
}

fn item_json(item: &Item) -> Json {
    match item {
        Item::None => Json::Null,
        Item::Value(value) => value_json(value),
        Item::Table(table) => table_json(table),
        Item::ArrayOfTables(list) => {
            let mut tables: Vec<Json> = list.iter().map(table_json).collect();
            tables.iter_mut().enumerate().for_each(|(index, table)| table[ORIGIN] = index.into());
            Json::Array(tables)
        }
    }
}

fn value_json(value: &Value) -> Json {
    match value {
        Value::String(text) => text.value().as_str().into(),
        Value::Integer(number) => (*number.value()).into(),
        Value::Boolean(flag) => (*flag.value()).into(),
        Value::Array(list) => list.iter().map(value_json).collect(),
        Value::InlineTable(table) => table.iter().map(|(key, value)| (key, value_json(value))).collect(),
        // No key takes these. They stay as they are written, unless they are changed.
        Value::Float(_) | Value::Datetime(_) => value.to_string().trim().into(),
    }
}

fn to_value(json: &Json) -> Value {
    match json {
        Json::Bool(flag) => (*flag).into(),
        Json::String(text) => text.into(),
        Json::Array(list) => list.iter().map(to_value).collect(),
        Json::Object(table) => table.iter().map(|(key, json)| (key, to_value(json))).collect::<InlineTable>().into(),
        // `config check` refuses anything but a whole number.
        Json::Number(_) | Json::Null => json.as_i64().map_or_else(|| json.to_string().into(), Value::from),
    }
}

/// The comment lines above a table or a key that was removed. They stay, since they may be about its neighbours too.
struct Orphan {
    /// That of the table which they stood above or in.
    position: isize,
    lines: String,
}

fn comments(prefix: Option<&RawString>) -> &str {
    prefix.and_then(RawString::as_str).unwrap_or_default()
}

/// Makes the table equal to `wanted`, and touches only what differs.
fn merge(table: &mut Table, wanted: &Map<String, Json>, orphans: &mut Vec<Orphan>) {
    let position = table.position().unwrap_or(0);
    let unwanted: Vec<String> =
        table.iter().map(|(key, _)| key.into()).filter(|key| !wanted.contains_key(key)).collect();
    for (key, item) in unwanted.iter().filter_map(|key| table.remove_entry(key)) {
        orphans.push(Orphan { position, lines: comments(key.leaf_decor().prefix()).into() });
        match item {
            Item::Table(gone) => remove(gone, orphans),
            Item::ArrayOfTables(list) => list.into_iter().for_each(|gone| remove(gone, orphans)),
            Item::None | Item::Value(_) => {}
        }
    }
    for (key, json) in wanted.iter().filter(|(key, _)| *key != ORIGIN) {
        let item = table.entry(key).or_insert_with(|| match json {
            Json::Object(_) => Table::new().into(),
            Json::Array(list) if list.first().is_some_and(Json::is_object) => ArrayOfTables::new().into(),
            _ => to_value(json).into(),
        });
        match (item, json) {
            (Item::Table(table), Json::Object(wanted)) => merge(table, wanted, orphans),
            (Item::ArrayOfTables(list), Json::Array(wanted)) => merge_list(list, wanted, orphans),
            (Item::Value(value), _) if value_json(value) == *json => {}
            (Item::Value(value), _) => {
                let decor = value.decor().clone();
                *value = to_value(json);
                *value.decor_mut() = decor;
            }
            (item, _) => *item = to_value(json).into(),
        }
    }
}

/// The tables that stay keep their order, and new ones follow their predecessors.
fn merge_list(list: &mut ArrayOfTables, wanted: &[Json], orphans: &mut Vec<Orphan>) {
    let mut old: Vec<Option<Table>> = std::mem::take(list).into_iter().map(Some).collect();
    for wanted in wanted.iter().filter_map(Json::as_object) {
        let origin = wanted.get(ORIGIN).and_then(Json::as_u64);
        let mut table = origin.and_then(|index| old.get_mut(index as usize)?.take()).unwrap_or_default();
        merge(&mut table, wanted, orphans);
        list.push(table);
    }
    old.into_iter().flatten().for_each(|gone| remove(gone, orphans));
}

fn remove(mut table: Table, orphans: &mut Vec<Orphan>) {
    orphans.push(Orphan { position: table.position().unwrap_or(0), lines: comments(table.decor().prefix()).into() });
    merge(&mut table, &Map::new(), orphans);
}

fn adopt_all(document: &mut DocumentMut, mut orphans: Vec<Orphan>) {
    sort_short(&mut orphans, |orphan| std::cmp::Reverse(orphan.position));
    orphans.into_iter().for_each(|orphan| adopt(document, orphan));
}

/// Puts the comments above the next table of the text, or else at its end.
fn adopt(document: &mut DocumentMut, Orphan { position, lines }: Orphan) {
    if lines.trim().is_empty() {
        return;
    }
    let lines = format!("\n{}\n", lines.trim());
    let mut next = None;
    each_header(document, &mut |table| {
        next = table.position().filter(|at| *at > position).into_iter().chain(next).min()
    });
    if next.is_none() {
        return document.set_trailing(lines + comments(Some(document.trailing())));
    }
    each_header(document, &mut |table| {
        if table.position() == next {
            let prefix = lines.clone() + comments(table.decor().prefix());
            table.decor_mut().set_prefix(prefix);
        }
    });
}

/// Visits the tables below this one that have a header in the text.
fn each_header(table: &mut Table, visit: &mut dyn FnMut(&mut Table)) {
    for (_, item) in table.iter_mut() {
        let tables: Vec<&mut Table> = match item {
            Item::Table(table) => vec![table],
            Item::ArrayOfTables(list) => list.iter_mut().collect(),
            Item::None | Item::Value(_) => continue,
        };
        for table in tables {
            if !table.is_implicit() && !table.is_dotted() {
                visit(table);
            }
            each_header(table, visit);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const TEXT: &str =
        "# a\n[[s]] # b\nn = 'x#]'  # c\nl = [\n  \"1\", # d\n]\n# r\n[[s.r]]\nk = 1\n\n# e\n[[s]]\nn = 1_0\n";

    fn edited(change: impl Fn(&mut Json)) -> String {
        let mut tables = edit(TEXT, None).unwrap().1;
        change(&mut tables);
        edit(TEXT, tables.as_object()).unwrap().0
    }

    #[test]
    fn only_what_differs_is_rewritten() {
        assert_eq!(edited(|_| ()), TEXT);
        assert_eq!(edited(|all| all["s"][0]["n"] = "y".into()), TEXT.replace("'x#]'", "\"y\""));
        assert_eq!(set_value(TEXT, "s", |table| table["n"] == 10, "m", 2.into()), format!("{TEXT}m = 2\n"));
    }

    #[test]
    fn a_new_table_follows_its_siblings() {
        let text = edited(|all| all["s"][0]["r"].as_array_mut().unwrap().push(json!({ "k": 2 })));
        assert_eq!(text, TEXT.replace("k = 1\n", "k = 1\n\n[[s.r]]\nk = 2\n"));
        assert_eq!(edited(|all| all["q"] = json!({ "k": true })), format!("{TEXT}\n[q]\nk = true\n"));
    }

    #[test]
    fn the_comment_lines_of_a_removed_table_stay() {
        let without = |index| edited(|all| _ = all["s"].as_array_mut().unwrap().remove(index));
        assert_eq!(without(0), "\n# a\n\n# r\n\n# e\n[[s]]\nn = 1_0\n");
        assert!(without(1).ends_with("k = 1\n\n# e\n"));
    }

    #[test]
    fn a_syntax_error_does_not_quote_its_line() {
        let why = edit("[cluster]\nkey = \"secret\n", None).unwrap_err();
        assert!(why.starts_with("line 2: ") && !why.contains("secret"), "{why}");
    }
}
