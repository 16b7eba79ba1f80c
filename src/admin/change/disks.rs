//! Looks at the data disks that a configuration adds or removes, as this machine sees them. The agents keep the data
//! safe without that, but they cannot know what a disk is meant for.

use std::path::PathBuf;
use std::sync::mpsc;
use std::time::Duration;

use crate::config::Cluster;
use crate::disk::Signature;
use crate::drv::disk::block::{Access, BlockFile};
use crate::drv::disk::{claim, scan};
use crate::resource::guard;
use crate::resource::guard::wishes::Guarded;

/// A disk that does not show its contents within this time is probably being removed because it is dead.
const READ_WITHIN: Duration = Duration::from_secs(5);

/// A sentence for each likely mistake.
pub(crate) fn mistakes(running: &Cluster, next: &Cluster) -> Vec<String> {
    let names = |cluster: &Cluster| cluster.data.iter().map(|disk| disk.device.to_string()).collect::<Vec<_>>();
    let (before, after) = (names(running), names(next));
    let find = |name: &str| claim::find(name).ok().flatten();
    let qdisk = next.qdisk.iter().map(|qdisk| qdisk.device.to_string());
    let mut known: Vec<(String, PathBuf)> =
        before.iter().cloned().chain(qdisk).filter_map(|name| Some((name.clone(), find(&name)?))).collect();
    let mut mistakes = Vec::new();
    for name in after.iter().filter(|name| !before.contains(name)) {
        match claim::find(name) {
            Err(why) => mistakes.push(format!("{name}: {why}.")),
            Ok(None) => mistakes.push(format!("{name} is not on this machine. Attach it to all nodes first.")),
            Ok(Some(device)) => {
                if let Some((other, _)) = known.iter().find(|(_, other)| scan::same_unit(&device, other)) {
                    mistakes.push(format!("{name} is on the LUN of {other}, and a reservation covers the whole LUN."));
                } else if let Err(why) = claim::claim(&device) {
                    mistakes
                        .push(format!("{name} is in use on this machine, although fencing does not cover it: {why}."));
                }
                known.push((name.clone(), device));
            }
        }
    }
    for (name, device) in before.iter().filter(|name| !after.contains(name)).filter_map(|it| Some((it, find(it)?))) {
        if let Some(signature) = part_of_more(device.clone()) {
            mistakes.push(format!(
                "{name} is still {signature}, so a stopped service may need it. Take it out of its group first, as \
                 with `vgreduce` and `pvremove`."
            ));
        } else if let Some(Err(why)) = unless_it_hangs(move || claim::claim(&device).map(drop)) {
            mistakes.push(format!("{name} is in use on this machine: {why}."));
        }
    }
    mistakes
}

/// Rule X7: a sentence if two services have the same sectors on this machine. Their names cannot show that.
pub(crate) fn overlap(next: &Cluster) -> Option<String> {
    let services: Vec<Guarded> = next.services.iter().filter_map(|service| Guarded::of(&service)).collect();
    unless_it_hangs(move || {
        let (device, [one, other]) = guard::overlap_between(&services)?;
        Some(format!("the services {one} and {other} both have {}. Give each its own device.", device.display()))
    })?
}

/// The result of work on a disk, unless that hangs.
fn unless_it_hangs<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let (emit, result) = mpsc::channel();
    std::thread::spawn(move || emit.send(work()).is_ok());
    result.recv_timeout(READ_WITHIN).ok()
}

/// The signature of a disk that belongs to a group of disks.
fn part_of_more(device: PathBuf) -> Option<Signature> {
    let read = move || BlockFile::open(&device, Access::Read).and_then(|file| scan::signatures(&file));
    let (all, _) = unless_it_hangs(move || read().unwrap_or_default())?;
    all.into_iter().find(|signature| matches!(signature, Signature::Lvm2 | Signature::MdRaid | Signature::Zfs))
}
