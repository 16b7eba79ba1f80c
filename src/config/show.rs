//! A configuration as TOML, with every default filled in, but without its secrets. Does not allocate, because the agent
//! uses it in its replies.

use core::fmt::{self, Display, Write};

use heapless::{String, Vec};

use super::defaults::WRITER;
use super::heuristic::Probe;
use super::hook::Kinds;
use super::keys::{Key, Setting};
use super::program::CommandLine;
use super::{Address, Cluster, Demand, Login, Payload, Timing, Watchdog};
use crate::base::{ClusterId, NodeId};

/// Shown in place of a key or a password.
pub const KEY_SET: &str = "(set)";

/// A table, and its position in its list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Table {
    /// The name in the brackets of its header.
    pub name: &'static str,
    /// For a list of tables: the node's id, or the position from 1.
    pub number: Option<usize>,
}

/// `node[id 3]`, `data[1]`, `timing`: nodes by their id, which never changes, and other lists by position.
impl Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.number {
            Some(id) if self.name == "node" => write!(f, "node[id {id}]"),
            Some(number) => write!(f, "{}[{number}]", self.name),
            None => f.write_str(self.name),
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

/// Calls `give` for each key that has a value and an effect.
pub(super) fn visit(cluster: &Cluster, give: &mut Give<'_>) -> fmt::Result {
    let watchdog = cluster.fencing.watchdog.is_some();
    let mut counting = |table: Table, key: &'static Key, value: &dyn Display, number| {
        let idle = watchdog && table.name == "fencing" && matches!(key.name, "abort" | "persist" | "drain_ms");
        if idle { Ok(()) } else { give(table, key, value, number) }
    };
    let table = Table { name: "cluster", number: None };
    cluster.show(&ROOT, &mut Lines { table, position: None, port: cluster.port, give: &mut counting })
}

impl Timing {
    /// Calls `take` with every value in declaration order, to compute the configuration stamp.
    pub fn each(&self, take: &mut dyn FnMut(u32)) {
        let mut give = |_, _, _: &dyn Display, number: Option<u32>| {
            number.into_iter().for_each(&mut *take);
            Ok(())
        };
        let table = Table { name: "timing", number: None };
        // Fails only if the closure does.
        let _ = self.show(ROOT.part("timing"), &mut Lines { table, position: None, port: 0, give: &mut give });
    }
}

/// `[cluster]`, with all other tables inside.
pub static ROOT: Key = Key::new("cluster", Cluster::TAKES, super::keys::NEEDED, "The cluster.");

/// Collects the lines of the values.
pub struct Lines<'a> {
    table: Table,
    /// Position of the next table in its list.
    position: Option<usize>,
    /// The cluster's port. Addresses show their port only if it differs.
    port: u16,
    give: &'a mut Give<'a>,
}

impl Lines<'_> {
    /// Shows the values of a table, which are in the order of its keys.
    pub fn table(&mut self, name: &'static str, key: &'static Key, values: &[&dyn Show]) -> fmt::Result {
        let table = Table { name, number: self.position.take() };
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

    /// Writes a program and its arguments as two separate keys.
    fn command(&mut self, key: &'static Key, program: &str, words: &str) -> fmt::Result {
        let (path, arguments) = words.split_once('\0').unwrap_or((words, ""));
        self.line(key.part(program), &Text(path))?;
        if words.contains('\0') {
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
    bool: |flag: &bool| *flag;
    // A key of the cluster or of the quorum disk.
    [u8; 32]: |_| Text(KEY_SET);
    [u8; 6]: |mac: &[u8; 6]| Mac(*mac);
    Demand: |demand: &Demand| Text(demand.word());
    Kinds: |kinds: &Kinds| { let kinds = *kinds; List(move || kinds.iter().map(|kind| Text(kind.word()))) };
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

/// A list of tables.
impl<T: Show, const N: usize> Show for Vec<T, N> {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        (1..).zip(self).try_for_each(|(at, table)| {
            out.position = Some(at);
            table.show(key, out)
        })
    }
}

impl<const N: usize> Show for Vec<Address, N> {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        let usual = out.port;
        out.line(key, &List(|| self.iter().map(|address| Quoted(With(address, usual)))))
    }
}

impl Show for Probe {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        out.line(key.part("kind"), &Text(self.kind()))?;
        match self {
            Probe::Program(words) => out.command(key, "target", words),
            Probe::Shell(line) => {
                out.line(key.part("target"), &Text(line))?;
                out.line(key.part("shell"), &true)
            }
            other => out.line(key.part("target"), &Quoted(other)),
        }
    }
}

impl Show for CommandLine {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        out.command(key, "program", self)
    }
}

impl Show for Payload {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        out.table = Table { name: "payload", number: None };
        match self {
            Payload::Nothing => Ok(()),
            Payload::Writer => out.command(key, "program", WRITER),
            Payload::Program(words) => out.command(key, "program", words),
        }
    }
}

impl Show for Login {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        out.line(key.part("password"), &Text(KEY_SET))?;
        out.number(key.part("idle_s"), self.idle_s)
    }
}

impl Show for Option<Watchdog> {
    fn show(&self, key: &'static Key, out: &mut Lines<'_>) -> fmt::Result {
        let Some(watchdog) = self else { return out.line(key.part("method"), &Text("reservations")) };
        out.line(key.part("method"), &Text("watchdog"))?;
        out.number(key.part("watchdog_timeout_s"), watchdog.timeout_s)?;
        out.number(key.part("watchdog_margin_ms"), watchdog.margin_ms)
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

struct Mac([u8; 6]);

impl Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, byte) in self.0.iter().enumerate() {
            write!(f, "{}{byte:02x}", if index > 0 { ':' } else { '"' })?;
        }
        f.write_char('"')
    }
}
