//! Turns the options of `quorate service add` and `edit` into edits of a text. Adding what is there changes nothing, so
//! an interrupted command can be repeated.

use toml_edit::{Array, Item, Table, TableLike, Value};

use super::service_table::{ServiceTable, is_same, text_of};
use super::service_words::{self as words, find, kind_of_daemon, title_of};
use super::source::Source;
use crate::config::Cluster;
use crate::ui::disk_changes::find_disk;

/// The options of a new mount, as setup writes them.
const MOUNT_OPTIONS: &str = "nosuid,nodev";
/// Two resources of one kind are the same if they agree in these keys.
const IDENTITY: [&str; 10] =
    ["kind", "group", "directory", "address", "unit", "agent", "parameters", "program", "arguments", "port"];

/// The options, whose help explains each.
#[derive(Debug, Default, Clone)]
#[expect(missing_docs, reason = "the help of `quorate service edit` has them")]
pub struct ServiceEdits {
    pub rename: Option<String>,
    pub nodes: Option<String>,
    pub requires: Vec<String>,
    pub addresses: Vec<String>,
    pub ports: Vec<String>,
    pub units: Vec<String>,
    pub agents: Vec<String>,
    pub programs: Vec<String>,
    pub optional: Vec<String>,
    pub check: Option<String>,
    pub before: Option<String>,
    pub replace: Vec<String>,
    pub remove: Vec<String>,
    pub set: Vec<String>,
    pub unset: Vec<String>,
}

/// A file system for a service.
#[derive(Debug, Clone)]
pub struct NewMount {
    /// The mount point.
    pub directory: String,
    /// The disk, partition or logical volume.
    pub device: String,
    /// The volume group of that.
    pub group: Option<String>,
    /// The `device` of each data disk below it.
    pub disks: Vec<String>,
}

/// The facts that the edits need besides the text.
pub struct Surroundings<'a> {
    /// The configuration of the text.
    pub cluster: &'a Cluster,
    /// A file system to add.
    pub mount: Option<&'a NewMount>,
    /// Gives an IP address the prefix length of its network, if it has none.
    pub with_prefix: &'a dyn Fn(&str) -> String,
}

/// The groups in which new resources are placed, in the order of their start.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Requirement,
    Storage,
    Needed,
    Optional,
}

fn stage_of(resource: &dyn TableLike) -> Stage {
    match text_of(resource, "kind") {
        "requires" => Stage::Requirement,
        "lvm" | "mount" => Stage::Storage,
        _ if resource.get("optional").and_then(Item::as_bool) == Some(true) => Stage::Optional,
        _ => Stage::Needed,
    }
}

impl ServiceEdits {
    /// True if they add a resource.
    pub fn add_a_resource(&self) -> bool {
        let Self { requires, addresses, ports, units, agents, programs, optional, .. } = self;
        [requires, addresses, ports, units, agents, programs, optional].iter().any(|list| !list.is_empty())
    }

    /// True if they ask for anything.
    pub fn are_any(&self) -> bool {
        let Self { rename, nodes, check, replace, remove, set, unset, .. } = self;
        self.add_a_resource()
            || [rename, nodes, check].iter().any(|option| option.is_some())
            || [replace, remove, set, unset].iter().any(|list| !list.is_empty())
    }

    /// The text in which this service is edited, or added. It is a valid configuration.
    pub fn apply(&self, source: &Source, name: &str, around: &Surroundings<'_>) -> Result<Source, String> {
        let mut service = ServiceTable::open(&source.0, name)?;
        let is_new = service.resources().is_empty();
        self.replace(&mut service, around)?;
        self.remove(&mut service)?;
        self.add(&mut service, around)?;
        if service.resources().is_empty() {
            return Err(format!("{name} would have no resource left. `quorate service remove {name}` removes it."));
        }
        if let Some(mount) = around.mount {
            // Other resources may use any disk.
            let uses_no_other = self.requires.is_empty() && self.agents.is_empty() && self.programs.is_empty();
            list_disks(&mut service, &mount.disks, is_new && uses_no_other);
        }
        self.set(&mut service, around.cluster)?;
        if let Some(new) = &self.rename {
            service.rename(new);
        }
        let mut edited = Source(service.text());
        follow_in_notes(&mut edited, name, Some(self.rename.as_deref().unwrap_or(name)));
        edited.cluster().map_err(|why| in_own_words(&why, &service))?;
        Ok(edited)
    }

    fn replace(&self, service: &mut ServiceTable, around: &Surroundings<'_>) -> Result<(), String> {
        for pair in &self.replace {
            let (old, new) =
                pair.split_once('=').ok_or(format!("--replace takes OLD=NEW, and `{pair}` has no `=`."))?;
            let at = find(&service.resources(), old)?;
            let kind = text_of(service.resources()[at], "kind").to_owned();
            let new = if kind == "address" { (around.with_prefix)(new) } else { new.into() };
            let table = words::resource(&kind, &new)?;
            if kind == "requires" {
                service.unset(Some(at), if table.contains_key("unit") { "directory" } else { "unit" });
            }
            set_all(service, at, &table);
        }
        Ok(())
    }

    fn remove(&self, service: &mut ServiceTable) -> Result<(), String> {
        let resources = service.resources();
        let gone = self.remove.iter().map(|word| find(&resources, word)).collect::<Result<Vec<_>, _>>()?;
        (0..resources.len()).rev().filter(|at| gone.contains(at)).for_each(|at| service.remove_resource(at));
        Ok(())
    }

    fn new_resources(&self, around: &Surroundings<'_>) -> Result<Vec<Table>, String> {
        let mut tables = Vec::new();
        if let Some(NewMount { directory, device, group, .. }) = around.mount {
            tables.extend(group.as_deref().map(|group| words::resource("lvm", group)).transpose()?);
            let keys = [("kind", "mount"), ("device", device), ("directory", directory), ("options", MOUNT_OPTIONS)];
            tables.push(Table::from_iter(keys));
        }
        let addresses: Vec<String> = self.addresses.iter().map(|address| (around.with_prefix)(address)).collect();
        for (kind, list) in [
            ("requires", &self.requires),
            ("address", &addresses),
            ("port", &self.ports),
            ("unit", &self.units),
            ("agent", &self.agents),
            ("program", &self.programs),
        ] {
            for typed in list {
                tables.push(words::resource(kind, typed)?);
            }
        }
        for typed in &self.optional {
            let mut table = words::resource(kind_of_daemon(typed), typed)?;
            table.insert("optional", true.into());
            tables.push(table);
        }
        Ok(tables)
    }

    /// A resource goes as far back as it can, since a change restarts all that follows it.
    fn add(&self, service: &mut ServiceTable, around: &Surroundings<'_>) -> Result<(), String> {
        let mut before = self.before.as_ref().map(|word| find(&service.resources(), word)).transpose()?;
        for table in self.new_resources(around)? {
            let (resources, stage) = (service.resources(), stage_of(&table));
            if let Some(at) = resources.iter().position(|old| is_same_resource(*old, &table)) {
                if stage == Stage::Optional {
                    service.set(Some(at), "optional", true.into());
                }
                continue;
            }
            let last = resources.iter().rposition(|old| stage_of(*old) <= stage);
            let at = before.unwrap_or(last.map_or(0, |last| last + 1));
            service.insert(at, table);
            before = before.map(|before| before + 1);
        }
        Ok(())
    }

    fn set(&self, service: &mut ServiceTable, cluster: &Cluster) -> Result<(), String> {
        if let Some(command) = &self.check {
            let is_daemon = |resource: &&dyn TableLike| {
                ["unit", "agent", "program"].contains(&text_of(*resource, "kind"))
                    && stage_of(*resource) == Stage::Needed
            };
            let last = service.resources().iter().rposition(is_daemon);
            let at = last.ok_or("--check tests a daemon. Add one with --unit, --agent or --program.")?;
            service.set(Some(at), "check", words::value_of(true, "check", command)?);
        }
        for place in &self.unset {
            let (resource, key) = place_of(service, place)?;
            words::type_of(resource.is_some(), key)?;
            service.unset(resource, key);
        }
        for pair in self.nodes.iter().map(|nodes| format!("nodes={nodes}")).chain(self.set.iter().cloned()) {
            let (place, typed) =
                pair.split_once('=').ok_or(format!("--set takes KEY=VALUE, and `{pair}` has no `=`."))?;
            let (resource, key) = place_of(service, place)?;
            let mut value = words::value_of(resource.is_some(), key, typed)?;
            value.as_array_mut().into_iter().for_each(|list| write_out(key, list, cluster));
            service.set(resource, key, value);
        }
        Ok(())
    }
}

/// The text without this service.
pub fn without_service(source: &Source, name: &str) -> Result<Source, String> {
    let mut edited = Source(ServiceTable::open(&source.0, name)?.remove());
    follow_in_notes(&mut edited, name, None);
    Ok(edited)
}

/// Setup has a note about the service that it has made. `new`: the name of that service from now on.
fn follow_in_notes(source: &mut Source, old: &str, new: Option<&str>) {
    let Some((name, directory)) = source.note("service").and_then(|note| note.split_once(':')) else { return };
    if name != old || new == Some(old) {
        return;
    }
    match new.map(|new| format!("{new}:{directory}")) {
        Some(note) => source.set_note("service", &note),
        None => ["service", "group", "file system"].into_iter().for_each(|key| source.remove_note(key)),
    }
}

/// Reads `KEY` or `RESOURCE:KEY`.
fn place_of<'a>(service: &ServiceTable, place: &'a str) -> Result<(Option<usize>, &'a str), String> {
    match place.rsplit_once(':') {
        Some((resource, key)) => Ok((Some(find(&service.resources(), resource)?), key)),
        None => Ok((None, place)),
    }
}

/// Commands take the id of a node and the short name of a disk, but the text does not.
fn write_out(key: &str, list: &mut Array, cluster: &Cluster) {
    for at in 0..list.len() {
        let word = list.get(at).and_then(Value::as_str).unwrap_or_default();
        let name = match key {
            "nodes" => cluster.nodes.iter().find(|node| node.is_named(word)).map(|node| node.name.as_str()),
            "disks" => find_disk(cluster, word).and_then(|index| cluster.device(index.into())),
            _ => None,
        };
        name.into_iter().for_each(|name| _ = list.replace(at, name));
    }
}

/// A service without the key `disks` may use all of them. It gets the key only if it `is_whole`.
fn list_disks(service: &mut ServiceTable, disks: &[String], is_whole: bool) {
    let written = service.settings().get("disks").and_then(Item::as_array).cloned();
    let Some(mut list) = written.or(is_whole.then(Array::new)) else { return };
    for disk in disks {
        if !list.iter().any(|listed| listed.as_str() == Some(disk)) {
            list.push(disk);
        }
    }
    service.set(None, "disks", list.into());
}

fn set_all(service: &mut ServiceTable, at: usize, table: &Table) {
    for (key, item) in table {
        item.as_value().into_iter().for_each(|value| service.set(Some(at), key, value.clone()));
    }
}

fn is_same_resource(old: &dyn TableLike, new: &Table) -> bool {
    IDENTITY.iter().all(|key| match (old.get(key).and_then(Item::as_value), new.get(key).and_then(Item::as_value)) {
        (Some(old), Some(new)) => is_same(old, new),
        (old, new) => old.is_none() && new.is_none(),
    })
}

/// A refusal names places in a text that the admin has not seen.
fn in_own_words(refusal: &str, service: &ServiceTable) -> String {
    let own = format!("service[{}]", service.position() + 1);
    let mut refusal = refusal.to_owned();
    for (number, resource) in (1..).zip(service.resources()) {
        let (place, title) = (format!("resource[{number}]"), title_of(resource));
        refusal = refusal.replace(&format!("{own}.{place}."), &format!("{title}, setting "));
        refusal =
            refusal.replace(&format!("{own}.{place}"), &title).replace(&format!(" {place}"), &format!(" {title}"));
    }
    refusal.replace(&format!("{own}."), "setting ")
}
