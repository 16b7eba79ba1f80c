//! The only way in which a change enters this node: from the socket, from a console, or as a take-back.
//!
//! The core only knows the stamps and settings of configurations. The blobs with names, addresses and heuristics are
//! kept here.

use super::fates::{Fates, Trial};
use super::local::Local;
use super::refusal::{Refusal, because};
use super::{absent, programs, take_back};
use crate::base::limits::BLOB_BYTES_MAX;
use crate::base::{ConfigStamp, Key, NodeId};
use crate::cluster::event::DiskRole;
use crate::cluster::services::Probation;
use crate::cluster::{Node, Settings};
use crate::config::service::Services;
use crate::config::{Cluster, Revision, blob, change};
use crate::ui::services::losses::NamedLoss;

pub type Blob = heapless::Vec<u8, BLOB_BYTES_MAX>;

/// A change, whole and with all its terms. Nothing of it is kept unless it is accepted.
pub struct Proposal<'a> {
    pub cluster: &'a Cluster,
    /// The configuration that it builds on. `None`: whichever is active.
    pub base: Option<Revision>,
    /// The pending change that it may replace.
    pub replaces: Option<ConfigStamp>,
    /// See `change::removes_only`.
    pub is_off: &'a str,
    /// It may leave a running service down, and is never taken back.
    pub force: bool,
}

/// The configurations of this node as blobs.
pub struct Configs {
    pub(super) running: (ConfigStamp, Box<Blob>),
    running_fingerprint: u64,
    /// The configuration that the core has staged or is about to stage.
    pub(super) next: (ConfigStamp, Box<Blob>),
    next_cluster: Box<Cluster>,
    /// The configuration being received from a peer or the quorum disk.
    pub(super) incoming: Box<Blob>,
    /// The active or staged blob being sent to a peer, with its secrets encrypted under a key that the peer holds.
    pub(super) outgoing: Box<Blob>,
    pub(super) outgoing_is: Option<(ConfigStamp, Key)>,
    /// The peer and configuration being fetched.
    pub(super) from: Option<(NodeId, ConfigStamp)>,
    pub(super) ask_ms: u64,
    /// The last refused configuration, its retry time, and the reason.
    pub(super) refused: Option<(ConfigStamp, u64, Refusal)>,
    /// The services of the configuration before the active one.
    previous_services: Box<Services>,
    /// The pending change that corrects the heuristics without quorum, and the end of the time that it has for that.
    correction: Option<(ConfigStamp, u64)>,
    pub fates: Fates,
    pub local: Local,
}

pub(super) fn encode(cluster: &Cluster, into: &mut Blob) -> Result<(), Refusal> {
    let _ = into.resize_default(BLOB_BYTES_MAX);
    let length = blob::encode(cluster, into).map(<[u8]>::len);
    into.truncate(length.as_ref().map_or(0, |length| *length));
    length.map(drop).map_err(because)
}

fn probation(now_ms: u64, next: &Cluster, node: &Node) -> Probation {
    let settings = Settings::from_cluster(next);
    Probation::new(settings.stamp(), &settings.services, node.service_overview().as_ref(), now_ms)
}

impl Configs {
    /// Allocates all buffers up front.
    pub fn new(cluster: &Cluster) -> Configs {
        let mut bytes = Box::new(Blob::new());
        // Cannot fail, because the configuration was decoded from a blob.
        let _ = encode(cluster, &mut bytes);
        let revision = Revision::of(cluster.version, &bytes);
        Configs {
            running_fingerprint: revision.fingerprint,
            fates: Fates::new(revision),
            local: Local::UNKNOWN,
            running: (Settings::from_cluster(cluster).stamp(), bytes),
            next: (ConfigStamp::NONE, Box::new(Blob::new())),
            next_cluster: Box::new(cluster.clone()),
            incoming: Box::new(Blob::new()),
            outgoing: Box::new(Blob::new()),
            outgoing_is: None,
            from: None,
            ask_ms: 0,
            refused: None,
            previous_services: Box::default(),
            correction: None,
        }
    }

    /// Replaces the incoming blob with a complete one.
    pub fn put_whole(&mut self, blob: &[u8]) {
        self.from = None;
        self.incoming.clear();
        // One that is too large is left out, and refused as truncated.
        let _ = self.incoming.extend_from_slice(blob);
    }

    /// Checks an operator's change, and keeps it as the next configuration. Returns the settings for the core, or
    /// `None` if this very change is active or pending already, as when all nodes are given it at once.
    pub fn propose(
        &mut self,
        now_ms: u64,
        proposal: &Proposal<'_>,
        node: &Node,
        running: &Cluster,
    ) -> Result<Option<Settings>, Refusal> {
        let Proposal { cluster, is_off, force, .. } = *proposal;
        // Between a switch and the next proposal, `next_cluster` is the active configuration.
        let is_known = *self.next_cluster == *cluster;
        if is_known && self.next.0 == ConfigStamp::NONE {
            return Ok(None);
        }
        // The removals of a configuration that a view names have been agreed on already.
        let is_agreed = node.wanted_config() == Some(Settings::from_cluster(cluster).stamp());
        let corrects = match absent::needs_score(now_ms, cluster, is_off, node, running) {
            _ if is_agreed => false,
            Err(_) if force => false,
            verdict => verdict?,
        };
        let mut accepted = None;
        if !is_known {
            self.check_base(proposal)?;
            if !is_agreed {
                absent::check_off(now_ms, is_off, node, running)?;
                change::removes_only(is_off, running, cluster).map_err(because)?;
                let dropped = node.data_disks().filter(|(.., role)| *role == DiskRole::Dropped);
                change::remembers_given_up(running, cluster, dropped.map(|(index, ..)| index).collect())
                    .map_err(because)?;
                self.local.may_begin_format(running, cluster, is_off)?;
            }
            if !force {
                Configs::check_services(cluster, node, running)?;
            }
            accepted = Some(self.accept(cluster, node, running)?);
            // A rival that is on its way must not replace it before the core has it.
            self.from = None;
        }
        let trial = if force { None } else { self.trial(now_ms, node, running) };
        self.fates.note_proposal(trial);
        self.correction = corrects.then_some((self.next.0, now_ms + absent::CORRECTION_MS));
        Ok(accepted)
    }

    /// The score that this node has in any case, because a correction of its heuristics is pending.
    pub fn lent_score(&self, now_ms: u64, running: &Cluster) -> u16 {
        let is_pending = self.correction.is_some_and(|(stamp, until_ms)| stamp == self.next.0 && now_ms < until_ms);
        if is_pending { running.qdisk.as_ref().map_or(0, |qdisk| qdisk.min_score) } else { 0 }
    }

    /// Refuses a change that would undo another one unasked.
    fn check_base(&self, proposal: &Proposal<'_>) -> Result<(), Refusal> {
        let (active, pending) = (self.revision(), self.next.0);
        if let Some(base) = proposal.base.filter(|base| *base != active) {
            return Err(because(format_args!(
                "this change builds on revision {base}, but {active} is active; make it again"
            )));
        }
        if pending == ConfigStamp::NONE {
            return Ok(());
        }
        if proposal.replaces != Some(pending) {
            return Err(because(format_args!(
                "configuration {pending} is being agreed on; make this change again when that one is active"
            )));
        }
        if proposal.cluster.version <= pending.version {
            let pending = pending.version;
            let why =
                format_args!("cluster.version: version {pending} is already being agreed on; use a higher version");
            return Err(because(why));
        }
        Ok(())
    }

    /// The probation of the next configuration. `None` if that could not be taken back.
    fn trial(&self, now_ms: u64, node: &Node, running: &Cluster) -> Option<Trial> {
        if self.next_cluster.services == running.services {
            return None;
        }
        Some(Trial {
            revision: Revision::of(self.next.0.version, &self.next.1),
            undo: take_back::stamp(running, &self.next_cluster).ok()?,
            probation: probation(now_ms, &self.next_cluster, node),
        })
    }

    /// Proposes the services of the previous configuration again. That change is never taken back itself.
    pub fn take_back(&mut self, now_ms: u64, node: &Node, running: &Cluster) -> Result<Option<Settings>, Refusal> {
        // An operator's change that the core does not have yet ends the probation too.
        if self.next.0 != ConfigStamp::NONE {
            return Err(because("a later change is under way"));
        }
        let cluster = &take_back::restored(&self.next_cluster, &self.previous_services);
        let proposal = Proposal { cluster, base: Some(self.revision()), replaces: None, is_off: "", force: true };
        self.propose(now_ms, &proposal, node, running)
    }

    /// The warning that this change of running services could not be taken back.
    pub fn warning(now_ms: u64, next: &Cluster, node: &Node, running: &Cluster) -> Option<Refusal> {
        take_back::warning(&probation(now_ms, next, node), running, next)
    }

    /// Rule S8: refuses a change that would leave a running service down. Only the node that is given a change asks
    /// this. A peer's refusal would come too late, since an operator may have forced the change.
    pub fn check_services(next: &Cluster, node: &Node, running: &Cluster) -> Result<(), Refusal> {
        let Some(overview) = node.service_overview() else { return Ok(()) };
        // This node could neither confirm the result, nor take the change back.
        if let Some(unheard) = node.out_of_earshot().first().and_then(|id| running.node(id))
            && next.services != running.services
        {
            return Err(because(format_args!(
                "This node cannot reach {}, and so could not see what becomes of the services. Make the change on a \
                 node that reaches all members",
                unheard.name
            )));
        }
        match overview.first_loss(&Settings::from_cluster(next).services) {
            Some(loss) => Err(because(NamedLoss(loss, [next, running]))),
            None => Ok(()),
        }
    }

    /// Checks a configuration as every member does, and changes nothing. Returns the settings for the core.
    pub fn examine(&self, cluster: &Cluster, node: &Node, running: &Cluster) -> Result<Settings, Refusal> {
        let settings = Settings::from_cluster(cluster);
        // The members have judged the way to a configuration that a view names.
        let is_agreed = node.wanted_config() == Some(settings.stamp());
        let possible = if is_agreed { change::may_catch_up } else { change::allowed_with };
        possible(running, cluster, node.id(), self.local.next_secrets.as_ref()).map_err(because)?;
        change::secret_keys(running, cluster).map_err(because)?;
        self.local.may_give_evidence(cluster)?;
        // A take-back must not fail because the old services were allowed only by the image that had them.
        let restores = cluster.version - 1 == running.version && cluster.services == *self.previous_services;
        programs::in_place(running, cluster, restores)?;
        // It may come from a node that is no member, and has not checked this.
        if node.followed().is_some() && !is_agreed {
            change::step(running, cluster).map_err(because)?;
            self.local.keeps_disks(running, cluster)?;
            self.local.keeps_format_readable(running, cluster)?;
        }
        if !node.may_stage(&settings) {
            return Err(because("another configuration is already being agreed on; try again when it is active"));
        }
        Ok(settings)
    }

    /// Checks a complete configuration and keeps it as the next one.
    pub(super) fn accept(&mut self, cluster: &Cluster, node: &Node, running: &Cluster) -> Result<Settings, Refusal> {
        let settings = self.examine(cluster, node, running)?;
        encode(cluster, &mut self.next.1)?;
        self.refused = None;
        (*self.next_cluster).clone_from(cluster);
        self.next.0 = settings.stamp();
        Ok(settings)
    }

    /// The fingerprint of the active configuration, with the settings that wait for the next agent.
    pub fn running_fingerprint(&self) -> u64 {
        self.running_fingerprint
    }

    /// The name of the active configuration.
    pub fn revision(&self) -> Revision {
        Revision { version: self.running.0.version, fingerprint: self.running_fingerprint }
    }

    /// The stamp of `next`, or `ConfigStamp::NONE`.
    pub fn next_stamp(&self) -> ConfigStamp {
        self.next.0
    }

    /// The staged configuration.
    pub fn next(&self) -> Option<&Cluster> {
        (self.next.0 != ConfigStamp::NONE).then_some(&*self.next_cluster)
    }

    /// Call this after each step. Returns the configuration if the core has switched to the staged one.
    pub fn in_use(&mut self, node: &Node, before: &Cluster) -> Option<&Cluster> {
        let now = node.settings().config_version;
        if now == self.running.0.version || self.next.0 != node.settings().stamp() {
            return None;
        }
        core::mem::swap(&mut self.running, &mut self.next);
        self.running_fingerprint = blob::fingerprint(&self.running.1);
        self.fates.note_active(self.revision(), self.running.0);
        (*self.previous_services).clone_from(&before.services);
        self.outgoing_is = None;
        self.next.0 = ConfigStamp::NONE;
        Some(&self.next_cluster)
    }
}

#[cfg(test)]
mod tests;
