//! The words with which `quorate service add` and `edit` name resources, keys and values.

use toml_edit::{Array, Item, Table, TableLike, Value};

use super::service_table::text_of;
use crate::base::nearest::nearest;
use crate::config::keys::Takes;
use crate::config::schema::text::keys;

/// The lists that are typed as a command line is. All others have commas.
const WITH_SPACES: [&str; 3] = ["check", "arguments", "parameters"];
/// A name that ends in none of these is that of a service, as for systemctl.
const UNIT_TYPES: [&str; 11] =
    ["service", "socket", "target", "timer", "path", "mount", "automount", "swap", "device", "slice", "scope"];

/// The table of a resource of this kind. `words`: its name, and for an agent or a program what follows that.
pub fn resource(kind: &str, words: &str) -> Result<Table, String> {
    let mut table = Table::from_iter([("kind", kind)]);
    let (name, rest) = match kind {
        "agent" | "program" => words.trim().split_once(' ').unwrap_or((words.trim(), "")),
        _ => (words, ""),
    };
    let key = match kind {
        "lvm" => "group",
        "mount" => "directory",
        "requires" if name.starts_with('/') => "directory",
        "requires" => "unit",
        _ => kind,
    };
    let name = match key {
        "unit" => full_unit_name(name),
        "agent" => name.trim_prefix("ocf:").into(),
        "directory" => name.trim_end_matches('/').into(),
        _ => name.into(),
    };
    table.insert(key, value_of(true, key, &name)?.into());
    if !rest.is_empty() {
        let key = if kind == "agent" { "parameters" } else { "arguments" };
        table.insert(key, value_of(true, key, rest)?.into());
    }
    Ok(table)
}

/// The kind of a daemon, by the form of its name.
pub fn kind_of_daemon(words: &str) -> &'static str {
    let name = words.split_whitespace().next().unwrap_or_default();
    if name.starts_with('/') {
        "program"
    } else if name.contains(':') && !name.contains('@') {
        "agent"
    } else {
        "unit"
    }
}

fn full_unit_name(name: &str) -> String {
    let has_type = name.rsplit_once('.').is_some_and(|(_, suffix)| UNIT_TYPES.contains(&suffix));
    if has_type { name.into() } else { format!("{name}.service") }
}

/// The name by which an admin knows a resource.
pub fn name_of(resource: &dyn TableLike) -> String {
    let names = ["group", "directory", "address", "unit", "agent", "program"].map(|key| text_of(resource, key));
    let port = resource.get("port").and_then(Item::as_integer);
    port.map_or_else(|| names.concat(), |port| port.to_string())
}

/// The kind and the name of a resource.
pub fn title_of(resource: &dyn TableLike) -> String {
    format!("{} {}", text_of(resource, "kind"), name_of(resource))
}

/// The position of the resource with this name, kind, or number from 1.
pub fn find(resources: &[&dyn TableLike], word: &str) -> Result<usize, String> {
    let is_named = |resource: &dyn TableLike| {
        let name = name_of(resource);
        [text_of(resource, "kind"), text_of(resource, "name"), text_of(resource, "device")].contains(&word)
            || [word.trim_end_matches('/'), &full_unit_name(word)].contains(&name.as_str())
            || text_of(resource, "address").split('/').next() == Some(word)
    };
    let named: Vec<usize> = (0..resources.len()).filter(|at| !word.is_empty() && is_named(resources[*at])).collect();
    let number = word.parse::<usize>().ok().filter(|number| (1..=resources.len()).contains(number));
    let list: Vec<String> = (1..).zip(resources).map(|(number, it)| format!("{number}: {}", title_of(*it))).collect();
    let list = list.join("; ");
    match (&named[..], number) {
        ([at], _) => Ok(*at),
        ([], Some(number)) => Ok(number - 1),
        ([], None) => Err(format!("The service has no resource `{word}`. Its resources are {list}.")),
        _ => Err(format!("`{word}` fits several resources. Give the name or the number of one: {list}.")),
    }
}

/// The type of a key of a resource, or else of a service.
pub fn type_of(is_of_resource: bool, key: &str) -> Result<Takes, String> {
    let all = keys();
    let keys_of = |table: &'static str| {
        let below = all.iter().filter_map(move |(path, key)| Some((path.strip_prefix(table)?, key.takes)));
        below.filter(|(name, takes)| !name.contains('.') && takes.table().is_none())
    };
    let own = if is_of_resource { "service.resource." } else { "service." };
    if (is_of_resource, key) == (false, "name") {
        return Err("Change the name of a service with `quorate service edit NAME --rename NEW`.".into());
    }
    if let Some((_, takes)) = keys_of(own).find(|(name, _)| *name == key) {
        return Ok(takes);
    }
    if keys_of("service.resource.").any(|(name, _)| name == key) {
        return Err(format!("`{key}` is a setting of a resource. Name that resource too, as RESOURCE:{key}."));
    }
    let names = || keys_of(own).map(|(name, _)| name);
    Err(match nearest(key, names()) {
        Some(meant) => format!("There is no setting `{key}`. Did you mean `{meant}`?"),
        None => format!("There is no setting `{key}`. Choose from {}.", names().collect::<Vec<_>>().join(", ")),
    })
}

/// The value for a key of a resource, or else of a service. The check of the whole text judges its contents.
pub fn value_of(is_of_resource: bool, key: &str, typed: &str) -> Result<Value, String> {
    let wrong = |form: &str| format!("`{key}` takes {form}, and `{typed}` is none.");
    match type_of(is_of_resource, key)? {
        Takes::Number => typed.parse::<i64>().map(Value::from).map_err(|_| wrong("a whole number")),
        Takes::Flag => typed.parse::<bool>().map(Value::from).map_err(|_| wrong("true or false")),
        Takes::List if typed.starts_with('[') => typed.parse().map_err(|_| wrong("a list such as [\"a b\", \"c\"]")),
        Takes::List if typed.contains(['"', '\'']) => {
            Err(format!("No shell reads the quotes in `{key}`. Write it as a list instead: [\"a b\", \"c\"]."))
        }
        Takes::List if WITH_SPACES.contains(&key) => Ok(typed.split_whitespace().collect::<Array>().into()),
        Takes::List => Ok(typed.split([',', ' ']).filter(|word| !word.is_empty()).collect::<Array>().into()),
        _ => Ok(typed.into()),
    }
}
