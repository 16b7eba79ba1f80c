//! The `[[service]]` table of one service in a text. An edit leaves all other lines as they are.
//!
//! A list of tables may also be written inline, and then stays so.

use toml_edit::{ArrayOfTables, DocumentMut, Item, Table, TableLike, Value};

use super::edit::{keep_comments, parse};

/// The keys with which one service names others.
const REFERENCES: [&str; 2] = ["apart_from", "prefer_apart_from"];

/// A text, and the position of the service in it.
pub struct ServiceTable {
    document: DocumentMut,
    at: usize,
}

impl ServiceTable {
    /// The service with this name, which is appended without resources if the text lacks it.
    pub fn open(text: &str, name: &str) -> Result<ServiceTable, String> {
        let mut document = parse(text)?;
        let names: Vec<_> = tables(document.get("service")).map(|service| text_of(service, "name")).collect();
        let (found, count) = (names.iter().position(|own| *own == name), names.len());
        if found.is_none() {
            insert(document.as_table_mut(), "service", count, Table::from_iter([("name", name)]));
        }
        Ok(ServiceTable { document, at: found.unwrap_or(count) })
    }

    /// The whole text.
    pub fn text(&self) -> String {
        self.document.to_string()
    }

    /// The position of the service among all, from 0.
    pub fn position(&self) -> usize {
        self.at
    }

    /// The service's own keys.
    pub fn settings(&self) -> &dyn TableLike {
        tables(self.document.get("service")).nth(self.at).expect("`open` has found or made it")
    }

    /// The resources, in their order.
    pub fn resources(&self) -> Vec<&dyn TableLike> {
        tables(self.settings().get("resource")).collect()
    }

    fn table_mut(&mut self, resource: Option<usize>) -> &mut dyn TableLike {
        let service = &mut self.document["service"][self.at];
        let table = match resource {
            Some(at) => &mut service["resource"][at],
            None => service,
        };
        table.as_table_like_mut().expect("the text is a valid configuration")
    }

    /// Sets a key of the resource at this position, or else of the service.
    pub fn set(&mut self, resource: Option<usize>, key: &str, value: Value) {
        let table = self.table_mut(resource);
        match table.get_mut(key).and_then(Item::as_value_mut) {
            Some(old) => overwrite(old, value),
            None => _ = table.insert(key, value.into()),
        }
    }

    /// Removes a key of the resource at this position, or else of the service.
    pub fn unset(&mut self, resource: Option<usize>, key: &str) {
        self.table_mut(resource).remove(key);
    }

    /// Adds a resource at this position.
    pub fn insert(&mut self, at: usize, resource: Table) {
        insert(self.table_mut(None), "resource", at, resource);
    }

    /// Removes the resource at this position.
    pub fn remove_resource(&mut self, at: usize) {
        if let Some(gone) = take(self.table_mut(None), "resource", at) {
            keep_comments(&mut self.document, gone);
        }
    }

    /// Renames the service, also where others name it.
    pub fn rename(&mut self, new: &str) {
        self.replace_references(Some(new));
        self.set(None, "name", new.into());
    }

    /// Removes the service, also where others name it, and returns the text.
    pub fn remove(mut self) -> String {
        self.replace_references(None);
        if let Some(gone) = take(self.document.as_table_mut(), "service", self.at) {
            keep_comments(&mut self.document, gone);
        }
        self.text()
    }

    fn replace_references(&mut self, new: Option<&str>) {
        let name = text_of(self.settings(), "name").to_owned();
        let is_it = |value: &Value| value.as_str() == Some(&name);
        for at in 0..tables(self.document.get("service")).count() {
            let Some(other) = self.document["service"][at].as_table_like_mut() else { continue };
            for key in REFERENCES {
                let Some(list) = other.get_mut(key).and_then(Item::as_array_mut) else { continue };
                match new {
                    Some(new) => list.iter_mut().filter(|it| is_it(it)).for_each(|it| overwrite(it, new.into())),
                    None => list.retain(|value| !is_it(value)),
                }
            }
        }
    }
}

/// The string under a key; empty if there is none.
pub fn text_of<'a>(table: &'a dyn TableLike, key: &str) -> &'a str {
    table.get(key).and_then(Item::as_str).unwrap_or_default()
}

/// True if two values differ only in how they are written.
pub fn is_same(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::String(one), Value::String(other)) => one.value() == other.value(),
        (Value::Integer(one), Value::Integer(other)) => one.value() == other.value(),
        (Value::Boolean(one), Value::Boolean(other)) => one.value() == other.value(),
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| is_same(one, other))
        }
        _ => false,
    }
}

/// Keeps a comment behind the value.
fn overwrite(old: &mut Value, mut new: Value) {
    if !is_same(old, &new) {
        *new.decor_mut() = old.decor().clone();
        *old = new;
    }
}

fn tables(list: Option<&Item>) -> impl Iterator<Item = &dyn TableLike> {
    (0..).map_while(move |at: usize| list?.get(at)?.as_table_like())
}

fn insert(parent: &mut dyn TableLike, key: &str, at: usize, table: Table) {
    match parent.entry(key).or_insert(ArrayOfTables::new().into()) {
        Item::ArrayOfTables(list) => list.insert(at, table),
        Item::Value(Value::Array(list)) => list.insert(at, table.into_inline_table()),
        _ => {}
    }
}

/// Removes a table from a list, and returns it unless it was inline.
fn take(parent: &mut dyn TableLike, key: &str, at: usize) -> Option<Table> {
    match parent.get_mut(key)? {
        Item::ArrayOfTables(list) => Some(list.remove(at)),
        inline => inline.as_array_mut().map(|list| list.remove(at)).and(None),
    }
}
