//! The format of a change. A cluster keeps format 2 while a node may run quorate 0.2, and never goes back to it.

use serde_json::Value;

use super::wwids;
use crate::admin::text::edit::edit;
use crate::api::report::{Keys, Nodes};
use crate::base::limits::BLOB_BYTES_MAX;
use crate::config::{Cluster, Format, blob, change};

/// The nodes that keep format 3 from beginning, and those that it leaves behind.
#[derive(Default)]
struct Census {
    /// Their agents are of quorate 0.2.
    old: Vec<String>,
    /// Their version is not known.
    silent: Vec<String>,
    /// The same, but the operator says that they are off.
    off: Vec<String>,
}

impl Census {
    fn of(base: &Cluster, next: &Cluster, nodes: &Nodes, is_off: &[String]) -> Census {
        let mut census = Census::default();
        for node in base.nodes.iter().filter(|node| next.node(node.id).is_some()) {
            let version = nodes.machines().find(|it| it.id == node.id.get()).and_then(|it| it.version.as_deref());
            let list = match version {
                Some(version) if Format::Three.is_read_by(version) => continue,
                Some(_) => &mut census.old,
                None if is_off.iter().any(|word| node.is_in(word)) => &mut census.off,
                None => &mut census.silent,
            };
            list.push(node.name.to_string());
        }
        census
    }

    /// Why format 3 cannot begin, with the way out.
    fn obstacle(&self) -> Option<String> {
        if !self.old.is_empty() {
            let old = self.old.join(", ");
            return Some(format!(
                "quorate 0.2 still runs on {old}. Finish the upgrade with `quorate cluster upgrade`."
            ));
        }
        let options: Vec<String> = self.silent.iter().map(|name| format!("--is-off {name}")).collect();
        let (silent, options) = (self.silent.join(", "), options.join(" "));
        (!self.silent.is_empty()).then(|| {
            format!("quorate 0.2 may be installed on {silent}. Start quorate there, or if it is off, add `{options}`.")
        })
    }
}

/// The facts that a running cluster adds to a change. A stopped one has none.
pub struct Known<'a> {
    /// The nodes, with the versions of their agents.
    pub nodes: Option<Nodes>,
    /// The data disks, with their roles.
    pub keys: Option<Keys>,
    /// The nodes that are off, by the operator's word.
    pub is_off: &'a [String],
}

impl Known<'_> {
    /// Completes `next`, unless its bytes are fixed. Returns the plan's sentences.
    pub fn settle(&self, base: &Cluster, next: &mut Cluster, is_fixed: bool) -> Result<Vec<String>, String> {
        if is_fixed {
            let format = admit(base, next, self.nodes.as_ref(), self.is_off)?;
            // The agent refuses the change unless it has these additions, so the sentences hold for it too.
            let given_up = wwids::remember_given_up(base, &mut next.clone(), self.keys.as_ref());
            return Ok(format.into_iter().chain(given_up).collect());
        }
        // A correction of the heuristics needs that word anyway, and must not lock out a node of 0.2 by the way.
        let is_by_the_way = next.format == Format::Two && change::replaces_heuristics(base, next);
        let format = choose(base, next, self.nodes.as_ref(), if is_by_the_way { &[] } else { self.is_off })?;
        Ok(format.into_iter().chain(wwids::remember_given_up(base, next, self.keys.as_ref())).collect())
    }
}

/// Sets the format of a change, and completes it with the WWIDs that the cluster remembers. Call it before `next` is
/// compared with `base`: if they are the same then, there is no change. `nodes` is `None` for a stopped cluster.
///
/// Returns the plan's sentence.
pub fn choose(
    base: &Cluster,
    next: &mut Cluster,
    nodes: Option<&Nodes>,
    is_off: &[String],
) -> Result<Option<String>, String> {
    next.format = next.format.max(base.format);
    wwids::inherit(base, next);
    if (Cluster { version: base.version, ..next.clone() }) == *base {
        return Ok(None);
    }
    if let (Format::Two, Some(nodes)) = (next.format, nodes) {
        if let Some(why) = Census::of(base, next, nodes, is_off).obstacle() {
            return Ok(Some(format!("The configuration stays in format 2, which is not encrypted: {why}")));
        }
        if blob::encode(&Cluster { format: Format::Three, ..next.clone() }, &mut vec![0; BLOB_BYTES_MAX]).is_err() {
            return Ok(Some("The configuration stays in format 2, since it is too large to be encrypted.".into()));
        }
        next.format = Format::Three;
    }
    // Only a member is known to have the right disks.
    if next.format > Format::Two && nodes.is_some_and(|nodes| nodes.machines().any(|node| node.local && node.member)) {
        wwids::record(next, &wwids::on_this_machine);
    }
    admit(base, next, nodes, is_off)
}

/// Like [`choose`], for a change whose bytes are fixed.
pub fn admit(
    base: &Cluster,
    next: &Cluster,
    nodes: Option<&Nodes>,
    is_off: &[String],
) -> Result<Option<String>, String> {
    if next.format <= base.format {
        return Ok(None);
    }
    let census = nodes.map_or_default(|nodes| Census::of(base, next, nodes, is_off));
    if let Some(why) = census.obstacle() {
        let need = match next.setting_of_format_3() {
            Some(setting) => format!("The setting `{setting}`"),
            None if next.key != base.key && next.previous_key.is_none() => "A new secret that does not travel".into(),
            None => "`format = 3`".into(),
        };
        return Err(format!("{need} needs quorate 0.3 on all nodes, and {why}"));
    }
    let mut sentence =
        "This change begins format 3 of the configuration, which is encrypted. Afterwards no node can go \
                        back to quorate 0.2."
            .to_owned();
    if !census.off.is_empty() {
        sentence += &format!(
            " If {} still has quorate 0.2 when it is back, it waits outside the cluster until you run `quorate setup \
             --package FILE --start reboot`.",
            census.off.join(", ")
        );
    }
    Ok(Some(sentence))
}

/// The text with all that [`choose`] has added to `next`, so that it compiles to the same bytes.
pub fn record(text: &str, next: &Cluster) -> String {
    let Ok((_, mut tables)) = edit(text, None) else { return text.into() };
    if next.format == Format::Two || !tables["cluster"].is_object() {
        return text.into();
    }
    tables["cluster"]["format"] = next.format.number().into();
    if let Some(given_up) = &next.given_up {
        tables["cluster"]["given_up"] = given_up.0.iter().map(|wwid| wwid.as_str()).collect();
    }
    for table in tables.get_mut("data").and_then(Value::as_array_mut).into_iter().flatten() {
        let disk = next.data.iter().find(|disk| table["device"] == disk.device.as_str());
        if let Some(wwid) = disk.and_then(|disk| disk.wwid.as_deref()) {
            table["wwid"] = wwid.into();
        }
    }
    edit(text, tables.as_object()).map_or(text.into(), |(text, _)| text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::config::schema::text;

    const OPTIONAL: &str = "[[service]]\nname = 's'\nresource = [{ kind = 'port', port = 80 }, { kind = 'unit', unit = \
                            'e.service', optional = true }]\n";
    const EDIT: &str = "[locks]\nmax = 2048\n";

    fn file(more: &str) -> String {
        let nodes = [1, 2].map(|id| format!("[[node]]\nid = {id}\nname = 'n{id}'\naddresses = ['10.0.0.{id}']\n"));
        format!(
            "[cluster]\nname = 'c'\nkey = '{}'\n[[data]]\ndevice = 'lun:0'\n{}{more}",
            "ab".repeat(32),
            nodes.concat()
        )
    }

    fn cluster(more: &str) -> Cluster {
        text::cluster(&file(more)).unwrap()
    }

    /// The format and the sentence of a change, where the agent of n2 has this version.
    fn chosen(base: &Cluster, more: &str, version: Option<&str>, is_off: &str) -> Result<(u16, String), String> {
        let node = |id: u8, version| json!({ "id": id, "name": "", "state": "online", "version": version });
        let nodes: Nodes =
            serde_json::from_value(json!({ "nodes": [node(1, Some("0.3.0")), node(2, version)] })).unwrap();
        let mut next = cluster(more);
        let sentence = choose(base, &mut next, Some(&nodes), &[is_off.into()])?;
        Ok((next.format.number(), sentence.unwrap_or_default()))
    }

    #[test]
    fn format_3_begins_with_the_first_change_after_all_nodes_are_new_or_off() {
        for (more, version, is_off, format, words) in [
            (EDIT, Some("0.2.0"), "", 2, "still runs on n2"),
            (EDIT, Some("0.2.0"), "n2", 2, "still runs on n2"),
            (EDIT, None, "", 2, "`--is-off n2`"),
            (EDIT, None, "n2", 3, "If n2 still has quorate 0.2"),
            (EDIT, Some("0.3.0"), "", 3, "no node can go back"),
            (OPTIONAL, Some("0.10.0"), "", 3, "no node can go back"),
        ] {
            let (found, sentence) = chosen(&cluster(""), more, version, is_off).unwrap();
            assert!(found == format && sentence.contains(words), "{version:?} {is_off}: {found}, {sentence}");
        }
    }

    #[test]
    fn a_file_without_edits_is_no_change_in_either_format() {
        assert_eq!(chosen(&cluster(""), "", Some("0.3.0"), ""), Ok((2, String::new())));
        let base = Cluster { format: Format::Three, ..cluster("") };
        assert_eq!(chosen(&base, "", None, ""), Ok((3, String::new())));
        assert_eq!(chosen(&base, EDIT, None, ""), Ok((3, String::new())));
    }

    #[test]
    fn a_new_setting_is_refused_by_its_name_before_that() {
        for (version, way_out) in [(Some("0.2.0"), "quorate cluster upgrade"), (None, "--is-off n2")] {
            let refusal = chosen(&cluster(""), OPTIONAL, version, "").unwrap_err();
            assert!(refusal.starts_with("The setting `optional` needs") && refusal.contains(way_out), "{refusal}");
        }
    }

    #[test]
    fn the_recorded_text_means_the_same_and_keeps_its_comments() {
        let (written, mut next) = (file("# mine\n"), Cluster { format: Format::Three, ..cluster("") });
        assert_eq!(record(&written, &cluster("")), written);
        next.data[0].wwid = "naa.60".try_into().ok();
        next.given_up.get_or_insert_default().0.push("naa.61".try_into().unwrap()).unwrap();
        let recorded = record(&written, &next);
        assert!(text::cluster(&recorded) == Ok(next) && recorded.contains("# mine"), "{recorded}");
    }
}
