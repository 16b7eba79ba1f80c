//! A configuration as TOML, with every default filled in, but without its secrets. Does not allocate, because the agent
//! uses it in its replies.

use core::fmt::{self, Display, Write};

use heapless::{String, Vec};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::hook::Kinds;
use super::keys::{Key, Setting};
use super::probe::Probe;
use super::program::CommandLine;
use super::service::{CheckCommand, Kind, Packed, Required};
use super::wwid::GivenUp;
use super::{Address, Cluster, Demand, Format, Login, Timing, Workload};
use crate::base::{ClusterId, DiskSet, NodeId, ServiceSet, mac};

/// Shown in place of a key or a password.
pub const KEY_SET: &str = "(set)";

/// A table, and its position in its list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Table {
    /// The name in the brackets of its header.
    pub name: &'static str,
    /// For a list of tables: the node's id, or the position from 1.
    pub number: Option<usize>,
    /// For a resource: the position of its service, from 1.
    pub service: Option<usize>,
}

impl Table {
    /// A table that is not in a list.
    pub const fn single(name: &'static str) -> Table {
        Table { name, number: None, service: None }
    }
}

/// `node[id 3]`, `data[1]`, `timing`: nodes by their id, which never changes, and other lists by position.
impl Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.service, self.number) {
            (Some(service), Some(number)) => write!(f, "service[{service}].resource[{number}]"),
            (_, Some(id)) if self.name == "node" => write!(f, "node[id {id}]"),
            (_, Some(number)) => write!(f, "{}[{number}]", self.name),
            (_, None) => f.write_str(self.name),
        }
    }
}

/// A line of the text: a key with its value as TOML writes it, or `None` for the header of the table.
pub type Line<'a> = Option<(&'static str, &'a dyn Display)>;

/// Calls `give` for each line, table by table.
pub fn lines(cluster: &Cluster, give: &mut dyn FnMut(Table, Line<'_>) -> fmt::Result) -> fmt::Result {
    let mut current = None;
    visit(cluster, &mut |mut table, key, value, _| {
        if let (Some(at), "node") = (table.number, table.name) {
            table.number = cluster.nodes.get(at - 1).map(|node| node.id.get().into());
        }
        if current != Some(table) {
            current = Some(table);
            give(table, None)?;
        }
        give(table, Some((key.name, value)))
    })
}

/// Writes the whole configuration as TOML.
pub fn toml(cluster: &Cluster, out: &mut dyn Write) -> fmt::Result {
    let mut first = true;
    lines(cluster, &mut |table, line| match line {
        Some((key, value)) => writeln!(out, "{key} = {value}"),
        None => {
            let gap = if core::mem::take(&mut first) { "" } else { "\n" };
            match table.number {
                Some(_) => writeln!(out, "{gap}[[{}]]", table.name),
                None => writeln!(out, "{gap}[{}]", table.name),
            }
        }
    })
}

/// Visitor callback. Receives a key, its value in TOML syntax, and the value as a number if it is one. Tables of a list
/// are numbered from 1.
pub type Give<'a> = dyn FnMut(Table, &'static Key, &dyn Display, Option<u32>) -> fmt::Result + 'a;

/// Calls `give` for each key that has a value.
pub(super) fn visit(cluster: &Cluster, give: &mut Give<'_>) -> fmt::Result {
    let table = Table::single("cluster");
    cluster.show(&ROOT, &mut Lines { table, position: None, cluster: Some(cluster), give })
}

impl Timing {
    /// Calls `take` with every value in declaration order, to compute the configuration stamp.
    pub fn each(&self, take: &mut dyn FnMut(u32)) {
        let mut give = |_, _, _: &dyn Display, number: Option<u32>| {
            number.into_iter().for_each(&mut *take);
            Ok(())
        };
        let table = Table::single("timing");
        // Fails only if the closure does.
        let _ = self.show(ROOT.part("timing"), &mut Lines { table, position: None, cluster: None, give: &mut give });
    }
}

/// `[cluster]`, with all other tables inside.
pub static ROOT: Key = Key::new("cluster", Cluster::TAKES, super::keys::NEEDED, "The cluster.");

/// Collects the lines of the values.
pub struct Lines<'a> {
    table: Table,
    /// Position of the next table in its list.
    position: Option<usize>,
    /// The whole configuration, for values that refer to other tables.
    cluster: Option<&'a Cluster>,
    give: &'a mut Give<'a>,
}

impl Lines<'_> {
    /// Shows the values of a table, which are in the order of its keys.
    pub fn table(&mut self, name: &'static str, key: &'static Key, values: &[&dyn Show]) -> fmt::Result {
        // The previous table is the resource's service, or another of its resources.
        let service = self.table.service.or(self.table.number).filter(|_| name == "service.resource");
        let table = Table { name, number: self.position.take(), service };
        for order in 0..=2 {
            for (key, value) in key.takes.table().unwrap_or_default().iter().zip(values) {
                if key.takes.order() == order {
                    self.table = table;
                    value.show(key, self)?;
                }
            }
        }
        Ok(())
    }

    fn line(&mut self, key: &'static Key, value: &dyn Display) -> fmt::Result {
        (self.give)(self.table, key, value, None)
    }

    fn number(&mut self, key: &'static Key, number: u32) -> fmt::Result {
        (self.give)(self.table, key, &number, Some(number))
    }

    /// Writes a string, unless it is empty.
    fn text(&mut self, key: &'static Key, text: &str) -> fmt::Result {
        if text.is_empty() { Ok(()) } else { self.line(key, &Text(text)) }
    }

    /// Writes words that are separated by NULs as a list, unless there are none.
    fn list(&mut self, key: &'static Key, items: &str) -> fmt::Result {
        if items.is_empty() { Ok(()) } else { self.line(key, &List(|| items.split('\0').map(Text))) }
    }

    /// Writes a program and its arguments as two separate keys.
    fn command(&mut self, key: &'static Key, program: &str, argv: &str) -> fmt::Result {
        let (path, arguments) = argv.split_once('\0').unwrap_or((argv, ""));
        self.line(key.part(program), &Text(path))?;
        if argv.contains('\0') {
            self.line(key.part("arguments"), &List(|| arguments.split('\0').map(Text)))?;
        }
        Ok(())
    }
}

/// A value that can be written as TOML.
pub trait Show {
    /// Adds its lines.
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result;
}

/// Implements `Show` for numeric types.
macro_rules! show_number {
    ($($type:ty: $number:expr;)*) => { $(
        impl Show for $type {
            fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
                let number: fn(&$type) -> u32 = $number;
                out.number(key, number(self))
            }
        }
    )* };
}
show_number! {
    u16: |number| u32::from(*number);
    u32: |number| *number;
    ClusterId: |id| u32::from(id.0);
    NodeId: |id| u32::from(id.get());
}

/// Implements `Show` for types written as a single word or list.
macro_rules! show_as {
    ($($type:ty: $value:expr;)*) => { $(
        impl Show for $type {
            fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
                out.line(key, &($value)(self))
            }
        }
    )* };
}
show_as! {
    // A key of the cluster or of the quorum disk.
    [u8; 32]: |_| Text(KEY_SET);
    [u8; 6]: |address: &[u8; 6]| Quoted(mac::text(*address));
    Demand: |demand: &Demand| Text(demand.as_str());
    Kinds: |kinds: &Kinds| { let kinds = *kinds; List(move || kinds.iter().map(|kind| Text(kind.as_str()))) };
}

impl Show for bool {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        // quorate 0.2 can read the text of a configuration that uses nothing new.
        if matches!(key.name, "optional" | "evidence") && !self { Ok(()) } else { out.line(key, self) }
    }
}

impl Show for Format {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        if *self == Format::Two { Ok(()) } else { out.number(key, self.number().into()) }
    }
}

impl<const N: usize> Show for String<N> {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        out.line(key, &Text(self))
    }
}

impl<T: Show> Show for Option<T> {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        self.as_ref().map_or(Ok(()), |value| value.show(key, out))
    }
}

/// A value that has a table of its own.
pub trait IsTable: Show {}

/// A list of tables.
impl<T: IsTable, const N: usize> Show for Vec<T, N> {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        (1..).zip(self).try_for_each(|(at, table)| {
            out.position = Some(at);
            table.show(key, out)
        })
    }
}

impl<const N: usize> Show for Vec<Address, N> {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        let usual = out.cluster.map_or(0, |cluster| cluster.port);
        out.line(key, &List(|| self.iter().map(|address| Quoted(With(address, usual)))))
    }
}

impl<const BYTES: usize, const N: usize> Show for Vec<String<BYTES>, N> {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        if self.is_empty() { Ok(()) } else { out.line(key, &List(|| self.iter().map(|word| Text(word)))) }
    }
}

impl<T: IsTable + Serialize + DeserializeOwned, const COUNT: usize, const BYTES: usize> Show
    for Packed<T, COUNT, BYTES>
{
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        (1..).zip(self.iter()).try_for_each(|(at, table)| {
            out.position = Some(at);
            table.show(key, out)
        })
    }
}

impl<const N: usize> Show for Vec<NodeId, N> {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        let Some(cluster) = out.cluster.filter(|_| !self.is_empty()) else { return Ok(()) };
        out.line(key, &List(|| self.iter().filter_map(|id| cluster.node(*id)).map(|node| Text(&node.name))))
    }
}

impl Show for GivenUp {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        out.line(key, &List(|| self.0.iter().map(|wwid| Text(wwid))))
    }
}

impl Show for ServiceSet {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        let Some(cluster) = out.cluster.filter(|_| !self.is_empty()) else { return Ok(()) };
        out.line(key, &List(|| self.iter().filter_map(|index| Some(Quoted(cluster.services.iter().nth(index)?.name)))))
    }
}

impl Show for DiskSet {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        let Some(cluster) = out.cluster else { return Ok(()) };
        out.line(key, &List(|| self.iter().filter_map(|index| Some(Text(&cluster.data.get(index)?.device)))))
    }
}

impl Show for Kind {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        out.text(key.part("kind"), self.as_str())?;
        match self {
            Kind::Lvm(group) => out.text(key.part("group"), group),
            Kind::Mount { device, directory, file_system, options, remove } => {
                out.text(key.part("device"), device)?;
                out.text(key.part("directory"), directory)?;
                out.text(key.part("type"), file_system)?;
                out.text(key.part("options"), options)?;
                out.list(key.part("remove"), remove)
            }
            Kind::Address { address, prefix, interface } => {
                out.line(key.part("address"), &format_args!("\"{address}/{prefix}\""))?;
                interface.show(key.part("interface"), out)
            }
            Kind::Requires(Required::Mount { directory, file_system }) => {
                out.text(key.part("directory"), directory)?;
                out.text(key.part("type"), file_system)
            }
            Kind::Unit(unit) | Kind::Requires(Required::Unit(unit)) => out.text(key.part("unit"), unit),
            Kind::Agent { agent, name, parameters } => {
                out.text(key.part("agent"), agent)?;
                out.text(key.part("name"), name)?;
                out.list(key.part("parameters"), parameters)
            }
            Kind::Program(argv) => out.command(key, "program", argv),
            Kind::Port(port) => port.show(key.part("port"), out),
        }
    }
}

impl Show for Probe {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        out.line(key.part("kind"), &Text(self.kind()))?;
        match self {
            Probe::Program(argv) => out.command(key, "target", argv),
            Probe::Shell(line) => {
                out.line(key.part("target"), &Text(line))?;
                out.line(key.part("shell"), &true)
            }
            other => out.line(key.part("target"), &Quoted(other)),
        }
    }
}

impl Show for CheckCommand {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        out.list(key, &self.0)
    }
}

impl Show for CommandLine {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        out.command(key, "program", self)
    }
}

impl Show for Workload {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        out.table = Table::single("workload");
        match self {
            Workload::Nothing => Ok(()),
            Workload::Program(argv) => out.command(key, "program", argv),
        }
    }
}

impl Show for Login {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        out.line(key.part("password"), &Text(KEY_SET))?;
        out.number(key.part("idle_s"), self.idle_s)
    }
}

/// A quoted string, with escapes for quotes, backslashes and control characters.
pub struct Text<'a>(pub &'a str);

impl Display for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('"')?;
        for c in self.0.chars() {
            match c {
                '"' | '\\' => write!(f, "\\{c}")?,
                c if c.is_control() => write!(f, "\\u{:04x}", c as u32)?,
                c => f.write_char(c)?,
            }
        }
        f.write_char('"')
    }
}

/// A value that needs no escapes, in quotes.
struct Quoted<T>(T);

impl<T: Display> Display for Quoted<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0)
    }
}

/// Formats the iterator returned by the closure as a TOML array.
struct List<F>(F);

impl<F: Fn() -> I, I: Iterator<Item: Display>> Display for List<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('[')?;
        for (index, element) in self.0().enumerate() {
            write!(f, "{}{element}", if index > 0 { ", " } else { "" })?;
        }
        f.write_char(']')
    }
}

/// Formats an address, omitting the port if it equals the given default.
struct With<'a>(&'a Address, u16);

impl Display for With<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Address { ip, port, prefix } = self.0;
        match *port == self.1 {
            true => write!(f, "{ip}/{prefix}"),
            false => write!(f, "{}/{prefix}", core::net::SocketAddr::new(*ip, *port)),
        }
    }
}
