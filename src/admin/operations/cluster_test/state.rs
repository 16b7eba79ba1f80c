//! How far a test has come, so that it can go on after a reset of the examiner's node.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use base64ct::{Base64, Encoding};
use serde::{Deserialize, Serialize};

use super::site::{DIRECTORY, KEPT, Site};
use crate::base::{Key, NodeId};
use crate::drv::os::clock;
use crate::trial::Trial;
use crate::trial::call::Note;
use crate::trial::verdict::Observed;

/// On an installed system.
pub const LOCAL_DIRECTORY: &str = "/var/lib/quorate";
const FILE: &str = "cluster-test.state";
/// A state is signed with this text, so that of another version or cluster is not taken.
const PURPOSE: &str = concat!("state of ", env!("CARGO_PKG_VERSION"));

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    pub run: u32,
    /// When the state was saved, in seconds since 1970.
    pub saved_s: u32,
    /// The trials that have not begun.
    pub waiting: Vec<Trial>,
    pub current: Option<Current>,
    pub results: Vec<Entry>,
    /// The confirmed records of each ledger.
    pub ledgers: BTreeMap<u32, u32>,
}

/// A trial that has begun.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub trial: Trial,
    pub seen: Observed,
    /// The words of whoever has caused the fault.
    pub note: Note,
}

/// The trial that is under way, and how the cluster was before it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Current {
    pub entry: Entry,
    pub incarnations: BTreeMap<NodeId, u32>,
    /// The services that have to come back.
    pub services: Vec<String>,
}

impl State {
    pub fn encode(&self, key: &Key) -> String {
        let mut bytes = vec![0; postcard::serialized_size(self).expect("a state has nothing that postcard lacks")];
        postcard::to_slice(self, &mut bytes).expect("the buffer has that size");
        let tag = key.tag(&[PURPOSE.as_bytes(), &bytes]);
        bytes.extend(tag);
        let mut text = vec![0; Base64::encoded_len(&bytes)];
        Base64::encode(&bytes, &mut text).expect("the buffer has that size").into()
    }

    pub fn decode(key: &Key, text: &str) -> Option<State> {
        let mut text = text.trim().as_bytes().to_vec();
        let (bytes, tag) = Base64::decode_in_place(&mut text).ok()?.split_last_chunk::<32>()?;
        key.verifies(&[PURPOSE.as_bytes(), bytes], tag).then(|| postcard::from_bytes_exact(bytes).ok())?
    }
}

/// The state of a test that was interrupted on this node, so recently that its ledgers are still there.
pub fn load(site: &Site) -> Option<State> {
    let path = if site.is_image { site.place.mount_point.join(DIRECTORY) } else { LOCAL_DIRECTORY.into() };
    let state = State::decode(&site.key, &fs::read_to_string(path.join(FILE)).ok()?)?;
    (u64::from(clock::wall_clock_s().saturating_sub(state.saved_s)) < KEPT.as_secs() / 2).then_some(state)
}

/// Keeps an encoded state on the local disk. An image has only the tested storage, which may be blocked.
pub fn store(site: &Site, text: &str) -> io::Result<()> {
    if !site.is_image {
        fs::create_dir_all(LOCAL_DIRECTORY)?;
        return replace(Path::new(LOCAL_DIRECTORY), text);
    }
    let Some(top) = site.place.open()? else { return Ok(()) };
    let directory = top.of_test()?;
    replace(&directory.path(""), text)
}

/// The copy of an image goes with the ledgers.
pub fn forget() {
    let _ = fs::remove_file(Path::new(LOCAL_DIRECTORY).join(FILE));
}

fn replace(directory: &Path, text: &str) -> io::Result<()> {
    let next = directory.join(FILE).with_added_extension("next");
    let mut file = File::create(&next)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(next, directory.join(FILE))?;
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::NodeSet;
    use crate::trial::call::note;

    #[test]
    fn the_state_of_a_large_cluster_fits_one_line_of_a_terminal_and_comes_back_only_whole() {
        let all = NodeSet(0xffff);
        let seen =
            Observed { nodes: all, victims: all, dropped: all, write_wait_ms: Some(99_999), ..Observed::default() };
        let entry = |trial| Entry { trial, seen: seen.clone(), note: note(&"x".repeat(200)) };
        let incarnations = all.iter().map(|node| (node, u32::MAX)).collect();
        let current = Current { entry: entry(Trial::PowerLoss), incarnations, services: vec!["web".into()] };
        let state = State {
            run: u32::MAX,
            saved_s: u32::MAX,
            waiting: Vec::new(),
            current: Some(current),
            results: Trial::ALL.map(entry).into(),
            ledgers: (0..80).map(|at| (u32::MAX - at, 9999)).collect(),
        };
        let key = Key::new(&[1; 32]);
        let text = state.encode(&key);
        assert!(text.len() < 4000, "{}", text.len());
        assert_eq!(State::decode(&key, &format!("{text}\r\n")), Some(state));
        assert_eq!(State::decode(&Key::new(&[2; 32]), &text), None);
        assert_eq!(State::decode(&key, &text[4..]), None);
    }
}
