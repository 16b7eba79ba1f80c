//! Reads `[[service]]` and `[[service.resource]]`.

use std::format;
use std::vec::Vec;

use heapless::String;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::names::Value;
use super::{At, Read, bounded, command};
use crate::base::nearest::nearest;
use crate::base::{NodeId, ServiceSet};
use crate::config::refusal::{CheckError, refuse};
use crate::config::service::{Kind, Packed, Resource, Resources, Service, Services};

/// The keys of each kind of resource.
const KEYS: [(&str, &[&str]); 7] = [
    ("lvm", &["group"]),
    ("mount", &["device", "directory", "type", "options", "remove"]),
    ("address", &["address", "interface"]),
    ("unit", &["unit"]),
    ("agent", &["agent", "parameters"]),
    ("program", &["program", "arguments"]),
    ("port", &["port"]),
];

impl Read for Services {
    const STAND_IN: Option<Self> = Some(Services::NONE);

    fn read(at: &At<'_>) -> Result<Option<Self>, CheckError> {
        packed(at, "the services", Service::read).map(Some)
    }
}

impl Read for Resources {
    const STAND_IN: Option<Self> = Some(Resources::NONE);

    fn read(at: &At<'_>) -> Result<Option<Self>, CheckError> {
        packed(at, "the resources of the service", Resource::read).map(Some)
    }
}

/// Reads a list of tables. `what` names them in a refusal.
fn packed<T: Serialize + DeserializeOwned, const COUNT: usize, const BYTES: usize>(
    at: &At<'_>,
    what: &str,
    read: fn(&At<'_>) -> Result<Option<T>, CheckError>,
) -> Result<Packed<T, COUNT, BYTES>, CheckError> {
    let (path, count) = (&at.path, at.elements().count());
    if count > COUNT {
        let surplus = count - COUNT;
        return refuse!("{path}"; "{count} are listed, and at most {COUNT} are allowed"; "remove {surplus}");
    }
    let mut list = Packed::NONE;
    for element in at.elements() {
        if read(&element)?.is_some_and(|item| !list.push(&item)) {
            let path = &element.path;
            return refuse!(
                "{path}";
                "with this one {what} take more than {BYTES} bytes";
                "use shorter paths, or move long arguments and parameters into scripts"
            );
        }
    }
    Ok(list)
}

/// Finds the `[[table]]` whose name is written at `at`, and returns its index.
fn index_of(at: &At<'_>, table: &str) -> Result<usize, CheckError> {
    let name = |number| match at.entries.value(&format!("{table}[{number}].name")) {
        Some(Value::Text(name)) => Some(name.as_str()),
        _ => at.entries.has(&format!("{table}[{number}]")).then_some(""),
    };
    let (path, written) = (&at.path, at.needed()?);
    if let Some(index) = (1..).map_while(name).position(|name| name == written) {
        return Ok(index);
    }
    let refused = match nearest(written, (1..).map_while(name)) {
        Some(other) => refuse!("{path}"; "there is no {table} {written:?}"; "did you mean {other:?}?"),
        None => refuse!("{path}"; "there is no {table} {written:?}"; "write the name of a [[{table}]]"),
    };
    // The mistake may be in the name that was meant, which is checked later.
    refused.inspect_err(|refused| at.findings.borrow_mut().defer(refused, format!("{table}.name")))
}

/// Reads the name of a node, and returns its id.
pub(super) fn node(at: &At<'_>) -> Result<Option<NodeId>, CheckError> {
    let path = format!("node[{}].id", index_of(at, "node")? + 1);
    NodeId::read(&At { path, ..*at })
}

impl Read for ServiceSet {
    fn read(at: &At<'_>) -> Result<Option<Self>, CheckError> {
        at.elements().map(|name| index_of(&name, "service")).collect::<Result<_, _>>().map(Some)
    }
}

impl Read for Kind {
    const STAND_IN: Option<Self> = Some(Kind::Port(0));

    fn read(at: &At<'_>) -> Result<Option<Self>, CheckError> {
        let kind = at.part("kind");
        let kind = kind.needed()?;
        for (other, keys) in KEYS.iter().filter(|(other, _)| *other != kind) {
            if let Some(At { path, .. }) = keys.iter().map(|key| at.part(key)).find(At::is_written) {
                return refuse!(
                    "{path}";
                    "this key belongs to kind = {other:?}, and kind is {kind:?}";
                    "remove it, or give it a [[service.resource]] of its own"
                );
            }
        }
        Ok(Some(match kind {
            "lvm" => Kind::Lvm(needed(&at.part("group"))?),
            "mount" => Kind::Mount {
                device: needed(&at.part("device"))?,
                directory: needed(&at.part("directory"))?,
                file_system: Read::read(&at.part("type"))?.unwrap_or_default(),
                options: Read::read(&at.part("options"))?.unwrap_or_default(),
                remove: list(&at.part("remove"))?,
            },
            "address" => address(&at.part("address"), &at.part("interface"))?,
            "unit" => Kind::Unit(needed(&at.part("unit"))?),
            "agent" => Kind::Agent { agent: needed(&at.part("agent"))?, parameters: list(&at.part("parameters"))? },
            "program" => Kind::Program(command(&at.part("program"), &at.part("arguments"))?),
            _ => Kind::Port(needed(&at.part("port"))?),
        }))
    }
}

fn needed<T: Read>(at: &At<'_>) -> Result<T, CheckError> {
    T::read(at)?.map_or_else(|| at.missing(), Ok)
}

/// Reads a list of strings, and puts a NUL between them.
fn list<const N: usize>(at: &At<'_>) -> Result<String<N>, CheckError> {
    // An embedded NUL would split the word. Replace it with a newline, which validation rejects.
    let list: Vec<_> = at.elements().map(|word| word.text().unwrap_or_default().replace('\0', "\n")).collect();
    bounded(at, &list.join("\0"))
}

/// Reads `ip/prefix`. The prefix has no default, since a wrong one would change the node's routes.
fn address(at: &At<'_>, interface: &At<'_>) -> Result<Kind, CheckError> {
    let (path, written) = (&at.path, at.needed()?);
    match written.split_once('/').map(|(ip, prefix)| (ip.parse(), prefix.parse())) {
        Some((Ok(address), Ok(prefix))) => Ok(Kind::Address { address, prefix, interface: Read::read(interface)? }),
        _ => {
            refuse!(
                "{path}";
                "{written:?} is not an IP address with a prefix length";
                "write ip/prefix, e.g. \"10.0.0.50/24\" or \"fd00::50/64\""
            )
        }
    }
}
