//! Changes that a running cluster can make. All others need new images and reboots.

use super::check::{EXAMPLE_KEY, secret_key};
use super::device::same_lun;
use super::refusal::{CheckError, refuse};
use super::{Cluster, DataDisk, Fencing, Format, NextSecrets, Node, Service, Timing};
use crate::base::limits::DATA_DISKS_MAX;
use crate::base::wwid_case::same_name;
use crate::base::{DiskSet, NodeId};

/// The way out for a change that a running cluster cannot make.
const REBOOT: &str = "build new images and boot all nodes from them";

/// The nodes that a change removes.
pub fn removed<'a>(before: &'a Cluster, after: &Cluster) -> impl Iterator<Item = &'a Node> {
    before.nodes.iter().filter(|node| after.node(node.id).is_none())
}

/// Does a change replace the heuristics, or the score that they need?
pub fn replaces_heuristics(before: &Cluster, after: &Cluster) -> bool {
    let [old, new] = [before, after].map(|it| it.qdisk.as_ref().map(|qdisk| (&qdisk.heuristics, qdisk.min_score)));
    old != new
}

/// Checks that `is_off`, which has names or ids with commas between them, names every removed node.
///
/// From its removal on, a node counts as off for good. If it were only paused, it could write to a data disk that is
/// removed later, and so loses its reservation.
pub fn removes_only(is_off: &str, before: &Cluster, after: &Cluster) -> Result<(), CheckError> {
    let Some(Node { name, .. }) = removed(before, after).find(|node| !node.is_in(is_off)) else { return Ok(()) };
    refuse!(
        "node";
        "{name} is removed, and could still write to a shared disk if it is only paused or cut off";
        "switch {name} off for good, then repeat the command with `--is-off {name}`"
    )
}

/// Checks whether node `me` of a cluster that runs `before` can change to `after` without a reboot. Mounts, workload,
/// hooks, `[console]`, `[locks]`, `mac` and `interfaces` take effect at a node's next boot and are no reason to refuse.
///
/// When the change is agreed, the core also checks that a removed node is no longer a member and has no key on a data
/// disk.
pub fn allowed(before: &Cluster, after: &Cluster, me: NodeId) -> Result<(), CheckError> {
    allowed_or(before, after, me, REBOOT)
}

/// Like [`allowed`]. `outage` is the way out for a change that needs all nodes stopped.
pub fn allowed_or(before: &Cluster, after: &Cluster, me: NodeId, outage: &str) -> Result<(), CheckError> {
    in_one_step(before, after, me, None, outage)
}

/// Like [`allowed`], for a node that may have been given the next secrets.
pub fn allowed_with(
    before: &Cluster,
    after: &Cluster,
    me: NodeId,
    next: Option<&NextSecrets>,
) -> Result<(), CheckError> {
    in_one_step(before, after, me, next, REBOOT)
}

fn in_one_step(
    before: &Cluster,
    after: &Cluster,
    me: NodeId,
    next: Option<&NextSecrets>,
    outage: &str,
) -> Result<(), CheckError> {
    can_run(before, after, me, outage)?;
    new_secrets(before, after, next)?;
    // The present secret would travel under it. `secret_keys` has the rule for the example key.
    let is_dropped = |key| key != before.key && Some(key) != before.previous_key && key != EXAMPLE_KEY;
    if after.previous_key.is_some_and(is_dropped) {
        return refuse!("cluster.previous_key"; "the cluster has dropped this secret, or never had it"; "remove it");
    }
    if after.format < before.format {
        let format = before.format;
        return refuse!(
            "cluster.format";
            "the cluster runs format {format}, and cannot go back to an older one";
            "write format = {format} in [cluster], and compile the file again"
        );
    }
    before.nodes.iter().try_for_each(|node| keeps_identity(node, after))?;
    timing(&before.timing, &after.timing)
}

/// Like [`allowed_with`], for a configuration that the others have agreed on, perhaps in several steps.
pub fn may_catch_up(
    before: &Cluster,
    after: &Cluster,
    me: NodeId,
    next: Option<&NextSecrets>,
) -> Result<(), CheckError> {
    can_run(before, after, me, REBOOT)?;
    new_secrets(before, after, next)?;
    before.node(me).map_or(Ok(()), |own| keeps_identity(own, after))
}

/// Checks the settings that a running agent cannot change, in any number of steps.
fn can_run(before: &Cluster, after: &Cluster, me: NodeId, outage: &str) -> Result<(), CheckError> {
    if after.version <= before.version {
        let (old, new) = (before.version, after.version);
        return refuse!(
            "cluster.version";
            "{new} is not above the running configuration's {old}";
            "write a higher version"
        );
    }
    let keeps_first_disk = before.device(0).zip(after.device(0)).is_some_and(|(old, new)| same_name(old, new));
    for (same, path) in [
        (before.name == after.name && before.id == after.id, "cluster"),
        (before.port == after.port, "cluster.port"),
        (before.shares_lun() == after.shares_lun(), "data"),
        (!before.shares_lun() || keeps_first_disk, "data[1]"),
        (before.fencing.may_become(after.fencing), "fencing"),
        (before.wait_for_all == after.wait_for_all, "cluster.wait_for_all"),
        (
            before.timing.disk_interval_ms == after.timing.disk_interval_ms || after.qdisk.is_none(),
            "timing.disk_interval_ms",
        ),
    ] {
        if !same {
            return refuse!("{path}"; "a running cluster cannot change this"; "{outage}");
        }
    }
    match (&before.qdisk, &after.qdisk) {
        (None, None) => {}
        (Some(old), Some(new)) if same_name(&old.device, &new.device) && old.label == new.label => {}
        (Some(_), Some(_)) => {
            return refuse!(
                "qdisk";
                "a running cluster cannot change the name or the label of its quorum disk";
                "keep them, and let them lead to the new disk: see docs/guide/disks.md"
            );
        }
        _ => return refuse!("qdisk"; "a running cluster cannot add or remove a quorum disk"; "{outage}"),
    }
    if after.node(me).is_none() {
        return refuse!(
            "node";
            "node {me}, which was asked to apply it, is not in it";
            "apply it on another node, and shut node {me} down first"
        );
    }
    Ok(())
}

/// A new cluster secret either names the present one as `previous_key`, and travels under it, or the node was given it
/// beforehand. A new signing key is always given beforehand, because the node must accept it before it switches.
fn new_secrets(before: &Cluster, after: &Cluster, next: Option<&NextSecrets>) -> Result<(), CheckError> {
    // Format 2 would send them under the present secret.
    let next = next.filter(|_| after.format > Format::Two);
    let is_named = |key| after.key == key || after.previous_key == Some(key);
    if !is_named(before.key) && !next.is_some_and(|next| is_named(next.key)) {
        return refuse!(
            "cluster.previous_key";
            "cluster.key changes, but this is not the cluster secret in use: nodes that have not switched would be \
             rejected";
            "write the current cluster secret as previous_key, and remove it with a later change"
        );
    }
    let (Some(old), Some(new)) = (&before.qdisk, &after.qdisk) else { return Ok(()) };
    if old.signing_key != new.signing_key && next.is_none_or(|next| next.signing_key != new.signing_key) {
        return refuse!(
            "qdisk.signing_key";
            "the quorum disk is signed with a different signing key";
            "keep the current signing key, and let `quorate cluster new-secret` replace it; or stop all nodes, format \
             the disk with the new key, and boot them from new images"
        );
    }
    Ok(())
}

fn keeps_identity(old: &Node, after: &Cluster) -> Result<(), CheckError> {
    let id = old.id;
    if after.node(id).is_some_and(|new| new.name != old.name || new.addresses != old.addresses) {
        return refuse!(
            "node {id}";
            "a running cluster cannot change a node's name or IP addresses";
            "remove the node with one change, and add it again with a second"
        );
    }
    Ok(())
}

impl Fencing {
    /// Can a running node change to `next`? Only the wait for queued writes may differ, since each fence reads it anew.
    pub fn may_become(self, next: Fencing) -> bool {
        let Fencing { queued_writes_ms, trust_abort, evidence, .. } = next;
        Fencing { queued_writes_ms, trust_abort, evidence, ..self } == next
    }
}

/// Checks a change that members make in one step. A node that boots from an older image skips steps, and has no disk
/// or service in use, so this does not apply to it.
pub fn step(before: &Cluster, after: &Cluster) -> Result<(), CheckError> {
    let free = (0..DATA_DISKS_MAX).rev().take_while(|it| before.device(*it).is_none()).last();
    let free = free.or((0..DATA_DISKS_MAX).find(|it| before.device(*it).is_none())).map_or(0, |index| index + 1);
    for (at, (index, disk)) in (1..).zip(after.disks()) {
        let device = &disk.device;
        match before.disks().find(|(_, old)| same_lun(&old.device, device)) {
            Some((old, known)) if same_name(&known.device, device) && old != index => {
                let (old, new) = (old + 1, index + 1);
                return refuse!(
                    "data[{at}].id";
                    "{device} has id {old} in the running cluster, and would get {new}";
                    "write id = {old} in its section"
                );
            }
            Some((_, DataDisk { device: old, .. })) if !same_name(old, device) => {
                return refuse!(
                    "data[{at}].device";
                    "{device} is on the LUN of the data disk {old}";
                    "keep the present name; a reservation covers the whole LUN"
                );
            }
            _ => {}
        }
        if let Some(old) = before.device(index).filter(|old| !same_name(old, device)) {
            return refuse!(
                "data[{at}].id";
                "{device} would get the id of {old}";
                "put a new disk last, with id = {free}"
            );
        }
    }
    if !after.disks().any(|(index, _)| before.device(index).is_some()) {
        return refuse!(
            "data";
            "none of the present data disks would stay, so nodes could not be fenced during the change";
            "add the new disks with one change, and remove the old ones with a second"
        );
    }
    // The nodes delete the devices of such a disk, so no other disk of theirs may be named.
    for wwid in after.given_up_wwids().iter().filter(|wwid| !before.given_up_wwids().contains(wwid)) {
        if !before.data.iter().any(|disk| disk.unique_wwid() == Some(wwid)) {
            return refuse!("cluster.given_up"; "{wwid} is no data disk that this change removes"; "delete it");
        }
    }
    let resources = |cluster: &Cluster, name: &str| {
        cluster.services.iter().find(|service| service.name == name).map(|service| service.resources_digest())
    };
    let is_new = |service: &Service| resources(before, &service.name) != Some(service.resources_digest());
    let adds = after.disks().any(|(index, _)| before.device(index).is_none());
    if !adds {
        return Ok(());
    }
    match after.services.iter().find(is_new) {
        Some(Service { name, .. }) => refuse!(
            "data";
            "service {name} would start before the new disk is available";
            "add the disk with one change, and the service or its resources with a second"
        ),
        None => Ok(()),
    }
}

/// Refuses a change that would let a disk come back unnoticed after it was given up. `dropped`: those among the data
/// disks. The commands complete a text, but they cannot add to a compiled file.
pub fn remembers_given_up(before: &Cluster, after: &Cluster, dropped: DiskSet) -> Result<(), CheckError> {
    if let (Some(wwid), None) = (before.given_up_wwids().first(), &after.given_up) {
        return refuse!(
            "cluster.given_up";
            "the nodes would forget that {wwid} was given up";
            "copy the line from the running configuration; if the disks are wiped, write given_up = []"
        );
    }
    let removed = before.disks().filter(|(index, _)| dropped.contains(*index) && after.device(*index).is_none());
    let mut wwids = removed.filter_map(|(_, disk)| disk.unique_wwid());
    match wwids.find(|wwid| !after.given_up_wwids().iter().any(|known| known == wwid)) {
        Some(wwid) if after.format > Format::Two => refuse!(
            "cluster.given_up";
            "{wwid} was given up, and could come back with outdated data";
            "write given_up = [\"{wwid}\"] in [cluster], or add it to that list"
        ),
        _ => Ok(()),
    }
}

/// Refuses the example key. As `previous_key` it is accepted only by the change that replaces it.
pub fn secret_keys(before: &Cluster, after: &Cluster) -> Result<(), CheckError> {
    if after.previous_key == Some(EXAMPLE_KEY) && before.key != EXAMPLE_KEY {
        return refuse!(
            "cluster.previous_key";
            "this is the public secret of the example files, and the cluster no longer uses it";
            "remove it"
        );
    }
    secret_key(after)
}

/// Applies `next`, except for settings that take effect at the node's next boot.
pub fn take_over(running: &mut Cluster, next: &Cluster) {
    let Cluster {
        name,
        id,
        version,
        format,
        key,
        previous_key,
        port,
        nodes,
        qdisk,
        data,
        timing,
        fencing,
        wait_for_all,
        given_up,
        mounts: _,
        workload: _,
        hooks: _,
        console: _,
        locks: _,
        services,
    } = next;
    running.name.clone_from(name);
    (running.id, running.version, running.format, running.port) = (*id, *version, *format, *port);
    (running.key, running.previous_key) = (*key, *previous_key);
    running.nodes.clone_from(nodes);
    running.qdisk.clone_from(qdisk);
    running.data.clone_from(data);
    running.given_up.clone_from(given_up);
    running.services.clone_from(services);
    (running.timing, running.fencing, running.wait_for_all) = (*timing, *fencing, *wait_for_all);
}

/// Checks that nodes with the old and with the new timing do not suspect each other while the change is under way.
fn timing(before: &Timing, after: &Timing) -> Result<(), CheckError> {
    for (detector, pace) in [(before, after), (after, before)] {
        let (silence_ms, heartbeat_ms) = (detector.silence_ms(), pace.heartbeat_ms);
        if silence_ms < 3 * u64::from(heartbeat_ms) {
            // The geometric mean changes the time by the same factor in both steps.
            let between_ms =
                (before.tolerated_pause_ms() * after.tolerated_pause_ms()).isqrt().next_multiple_of(100).max(200);
            return refuse!(
                "timing.max_pause_ms";
                "during the change some nodes would send a heartbeat every {heartbeat_ms} ms, and others suspect them \
                 after {silence_ms} ms";
                "apply a [timing] with only max_pause_ms = {between_ms} first"
            );
        }
    }
    Ok(())
}
