//! The text of a kit's cluster.toml: the first one, and what the builder fills in after an edit.

use std::net::Ipv4Addr;
use std::str::FromStr;

use anyhow::{Context, Result, ensure};
use quorate::base::mac;
use quorate::config::Cluster;
use quorate::config::schema::text;
use toml_edit::{DocumentMut, Item, Value};

use super::network::Network;
use super::rules;
use crate::config::{random_bytes, random_hex};

pub const FILE: &str = "cluster.toml";
/// The init script of the web server, in the image and below files/.
pub const WEB_PROGRAM: &str = "etc/quorate/programs/web";
/// Tells the file from that of an installed cluster.
pub const MARK: &str = "# A kit of quorate.";
const BOM: char = '\u{feff}';

/// The value of `--nodes`.
#[derive(Clone, Debug, PartialEq)]
pub struct Names(pub Vec<String>);

impl Names {
    pub fn numbered(count: usize) -> Self {
        Self((1..=count).map(|id| format!("node{id}")).collect())
    }
}

impl FromStr for Names {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        if let Ok(count) = text.parse() {
            rules::node_count(count)?;
            return Ok(Self::numbered(count));
        }
        let names: Vec<&str> = text.split(',').map(str::trim).collect();
        rules::node_count(names.len())?;
        rules::node_names(&names)?;
        Ok(Self(names.into_iter().map(String::from).collect()))
    }
}

/// What a new kit begins with.
pub struct First<'a> {
    pub name: &'a str,
    pub nodes: &'a Names,
    pub network: Network,
    pub web: Ipv4Addr,
    pub has_kvm: bool,
}

impl First<'_> {
    /// The file, with fresh keys. [`complete`] adds the MAC addresses.
    pub fn text(&self) -> Result<String> {
        let (web, prefix) = (self.web, self.network.prefix);
        rules::name(self.name).context("--name")?;
        self.network.free(web.into(), prefix).context("--web")?;
        let mut text = include_str!("cluster.toml.in")
            .replace("{name}", self.name)
            .replace("{key}", &random_hex::<32>())
            .replace("{signing_key}", &random_hex::<32>())
            .replace("{max_pause_ms}", if self.has_kvm { "5000" } else { "10000" })
            .replace("{web}", &format!("{web}/{prefix}"))
            .replace("{program}", WEB_PROGRAM);
        for (id, name) in (1..).zip(&self.nodes.0) {
            let address = self.network.usual_node(id);
            ensure!(address != web, "--web: {web} is the address of {name}; choose another one");
            text += &format!("\n[[node]]\nid = {id}\nname = \"{name}\"\naddresses = [\"{address}/{prefix}\"]\n");
        }
        Ok(text)
    }
}

/// Gives each node a MAC address, and the configuration a higher version if it differs from the last one that was
/// built. Returns the text, in which all else stays as it was saved, and its meaning.
pub fn complete(saved: &str, last: Option<&Cluster>) -> Result<(String, Cluster)> {
    let plain = saved.trim_start_matches(BOM);
    // Mistakes are reported with the lines of the saved file.
    let as_saved = text::cluster(plain)?;
    let mut document: DocumentMut = plain.parse()?;
    let nodes = document.get_mut("node").and_then(Item::as_array_of_tables_mut);
    for node in nodes.context("write each node as a [[node]] section")?.iter_mut() {
        if !node.contains_key("mac") {
            let id = node.get("id").and_then(Item::as_integer);
            // A VM keeps its card, so a node whose line was deleted gets the same address again.
            let known = last.and_then(|last| last.nodes.iter().find(|node| Some(node.id.get().into()) == id)?.mac);
            node["mac"] = mac::text(known.unwrap_or_else(random_mac)).to_string().into();
        }
    }
    let mut cluster = text::cluster(&document.to_string())?;
    if let Some(last) = last {
        let is_changed = Cluster { version: last.version, ..cluster.clone() } != *last;
        cluster.version = cluster.version.max(last.version + u32::from(is_changed));
    }
    if cluster == as_saved {
        return Ok((saved.into(), cluster));
    }
    let item = &mut document["cluster"]["version"];
    let mut version = Value::from(i64::from(cluster.version));
    if let Some(old) = item.as_value() {
        version.decor_mut().clone_from(old.decor());
    }
    *item = version.into();
    Ok((in_style_of(saved, &document.to_string()), cluster))
}

/// Restores the byte order mark and the line ends of an editor on Windows.
fn in_style_of(saved: &str, text: &str) -> String {
    let line_end = if saved.contains("\r\n") { "\r\n" } else { "\n" };
    let mut styled: String = text.lines().flat_map(|line| [line, line_end]).collect();
    if saved.starts_with(BOM) {
        styled.insert(0, BOM);
    }
    styled
}

/// A locally administered unicast address.
fn random_mac() -> [u8; 6] {
    let mut mac = random_bytes();
    mac[0] = 0x02;
    mac
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub const SIXTH: &str = "[[node]]\nid = 6\nname = 'sixth'\naddresses = ['192.168.77.16/24']\n";

    fn first(count: usize, has_kvm: bool) -> (String, Cluster) {
        let (network, nodes) = (Network::DEFAULT, &Names::numbered(count));
        let first = First { name: "acme", nodes, network, web: network.usual_web(), has_kvm };
        complete(&first.text().unwrap(), None).unwrap()
    }

    pub fn five() -> (String, Cluster) {
        first(5, true)
    }

    #[test]
    fn each_kit_has_its_own_keys_and_cards() {
        let ((text, one), (_, other)) = (first(2, true), first(16, false));
        assert!(text.starts_with(MARK));
        assert_ne!(one.key, other.key);
        assert_ne!(one.qdisk.unwrap().signing_key, other.qdisk.unwrap().signing_key);
        assert_ne!(one.nodes[0].mac, other.nodes[0].mac);
        assert!(other.nodes.iter().all(|node| node.mac.unwrap()[0] == 2));
        assert_eq!((one.timing.max_pause_ms, other.timing.max_pause_ms), (5000, 10000));
    }

    #[test]
    fn only_a_change_raises_the_version() {
        let (text, last) = five();
        let commented = format!("{text}# a note\n");
        assert_eq!(complete(&commented, Some(&last)).unwrap(), (commented, last.clone()));
        let changed = text.replace("noatime", "relatime");
        let (raised, next) = complete(&changed, Some(&last)).unwrap();
        assert_eq!(raised, changed.replace("version = 1", "version = 2"));
        // A run that ended after it had saved the text does not raise it again.
        assert_eq!(complete(&raised, Some(&last)).unwrap().1, next);
        assert_eq!(complete(&text, Some(&next)).unwrap().1.version, 3);
        assert_eq!(complete(&changed.replace("version = 1", "version = 9"), Some(&last)).unwrap().1.version, 9);
    }

    #[test]
    fn a_new_node_gets_a_card_in_a_file_from_windows() {
        let (text, last) = five();
        let saved = format!("{BOM}{text}{SIXTH}").replace('\n', "\r\n");
        let (completed, next) = complete(&saved, Some(&last)).unwrap();
        let card = mac::text(next.nodes[5].mac.unwrap());
        assert_eq!(completed, format!("{saved}mac = \"{card}\"\r\n").replace("version = 1", "version = 2"));
        assert_eq!(next.nodes[..5], last.nodes[..]);
    }

    #[test]
    fn a_deleted_mac_comes_back() {
        let (text, last) = five();
        let without: Vec<&str> = text.lines().filter(|line| !line.starts_with("mac")).collect();
        assert_eq!(complete(&without.join("\n"), Some(&last)).unwrap(), (text, last));
    }

    #[test]
    fn nodes_are_a_number_or_names() {
        assert_eq!("2".parse::<Names>().unwrap().0, ["node1", "node2"]);
        assert_eq!("anna, ben".parse::<Names>().unwrap().0, ["anna", "ben"]);
        for text in ["1", "17", "anna", "anna,", "anna,Anna", "a b,c", "a\",b", "..,b"] {
            assert!(text.parse::<Names>().is_err(), "{text}");
        }
    }
}
