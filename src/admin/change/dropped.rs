//! The secrets that a cluster has replaced. An old file or a playbook's template never brings one back.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use crate::admin::machines::survey::Survey;
use crate::admin::text::file::{self, hex};
use crate::admin::text::source::Source;
use crate::api::Failure;
use crate::base::Key;
use crate::config::Cluster;

/// Has the id of one secret in each line. An id tells nothing about its secret.
const RECORD: &str = "/etc/quorate/dropped-secrets";

/// The ids of secrets.
pub type Dropped = BTreeSet<u32>;

fn secrets(cluster: &Cluster) -> impl Iterator<Item = [u8; 32]> {
    let signing_key = cluster.qdisk.as_ref().map(|qdisk| qdisk.signing_key);
    [Some(cluster.key), cluster.previous_key, signing_key].into_iter().flatten()
}

fn id(secret: &[u8; 32]) -> u32 {
    Key::new(secret).id()
}

/// The secrets of `before` that `after` no longer has.
pub fn between(before: &Cluster, after: &Cluster) -> Vec<[u8; 32]> {
    secrets(before).filter(|old| secrets(after).all(|new| new != *old)).collect()
}

/// The ids of all that looks like a secret in a text, which need not be valid.
pub fn ids_in(text: &str) -> Dropped {
    let secret = |run: &str| {
        let bytes = (0..32).map(|at| u8::from_str_radix(run.get(2 * at..2 * at + 2)?, 16).ok());
        <[u8; 32]>::try_from(bytes.collect::<Option<Vec<u8>>>()?).ok()
    };
    text.split(|letter: char| !letter.is_ascii_hexdigit()).filter_map(secret).map(|secret| id(&secret)).collect()
}

/// Adds to the record of this machine, and returns all of it.
pub fn record(ids: &Dropped, secrets: &[[u8; 32]]) -> Result<Dropped, Failure> {
    let old = fs::read_to_string(RECORD).unwrap_or_default();
    let mut all: Dropped = old.lines().filter_map(|line| line.parse().ok()).collect();
    all.extend(ids);
    all.extend(secrets.iter().map(id));
    let new: String = all.iter().map(|id| format!("{id}\n")).collect();
    if new != old {
        file::write(Path::new(RECORD), new.as_bytes())?;
    }
    Ok(all)
}

/// All that the machines have recorded, or will record when they install `active`.
pub fn known(machines: &[Survey], active: &Cluster) -> Dropped {
    let recorded = machines.iter().flat_map(|machine| machine.all("dropped-secret"));
    let mut all: Dropped = recorded.filter_map(|id| id.parse().ok()).collect();
    for installed in machines.iter().filter_map(Survey::installed) {
        if installed.name == active.name && installed.version < active.version {
            all.extend(between(&installed, active).iter().map(id));
        }
    }
    all
}

/// Puts the active secrets in the place of dropped ones. Returns whether the text had such a secret.
pub fn replace(source: &mut Source, written: &Cluster, active: &Cluster, dropped: &Dropped) -> bool {
    let is_dropped = |secret: &[u8; 32]| dropped.contains(&id(secret));
    let is_superseded = is_dropped(&written.key) || Some(written.key) == active.previous_key;
    let has_old_key = is_superseded && written.key != active.key;
    let has_old_previous = written.previous_key.is_some_and(|key| is_dropped(&key) && Some(key) != active.previous_key);
    let signing_keys = written.qdisk.as_ref().zip(active.qdisk.as_ref());
    let signing_keys = signing_keys.map(|(written, active)| (written.signing_key, active.signing_key));
    let signing_key = signing_keys.filter(|(old, new)| old != new && is_dropped(old)).map(|(_, new)| new);
    if !has_old_key && !has_old_previous && signing_key.is_none() {
        return false;
    }
    source.edit(&|tables| {
        if let Some(key) = &signing_key {
            tables["qdisk"]["signing_key"] = hex(key).into();
        }
        let Some(keys) = tables["cluster"].as_object_mut() else { return };
        if has_old_key {
            keys.insert("key".into(), hex(&active.key).into());
        }
        if has_old_key || has_old_previous {
            keys.shift_remove("previous_key");
            keys.extend(active.previous_key.map(|key| ("previous_key".into(), hex(&key).into())));
        }
    });
    true
}
