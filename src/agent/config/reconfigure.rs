//! Receives configurations from operators, checks them, and switches the agent to a new one.
//!
//! The core only knows the stamps and settings of configurations. The blobs with names, addresses and heuristics are
//! kept here.

use super::programs;
use super::refusal::{Refusal, because};
use crate::base::limits::BLOB_BYTES_MAX;
use crate::base::{ConfigStamp, Key, NodeId};
use crate::cluster::{Node, Settings};
use crate::config::{Cluster, blob, change};
use crate::ui::services::losses::NamedLoss;

pub type Blob = heapless::Vec<u8, BLOB_BYTES_MAX>;

/// The configurations of this node as blobs.
pub struct Configs {
    pub(super) running: (ConfigStamp, Box<Blob>),
    running_fingerprint: u64,
    /// The configuration that the core has staged or is about to stage.
    pub(super) next: (ConfigStamp, Box<Blob>),
    next_cluster: Box<Cluster>,
    /// The configuration being received from a peer or an operator.
    pub(super) incoming: Box<Blob>,
    /// The active or staged blob being sent to a peer, with its secrets encrypted under a key that the peer holds.
    pub(super) outgoing: Box<Blob>,
    pub(super) outgoing_is: Option<(ConfigStamp, Key)>,
    /// The peer and configuration being fetched.
    pub(super) from: Option<(NodeId, ConfigStamp)>,
    pub(super) ask_ms: u64,
    /// The last refused configuration, its retry time, and the reason.
    pub(super) refused: Option<(ConfigStamp, u64, Refusal)>,
    /// When the operator last uploaded a chunk.
    pub(super) operator_ms: u64,
}

pub(super) fn encode(cluster: &Cluster, into: &mut Blob) -> Result<(), Refusal> {
    let _ = into.resize_default(BLOB_BYTES_MAX);
    let length = blob::encode(cluster, into).map(<[u8]>::len);
    into.truncate(length.as_ref().map_or(0, |length| *length));
    length.map(drop).map_err(because)
}

impl Configs {
    /// Allocates all buffers up front.
    pub fn new(cluster: &Cluster) -> Configs {
        let mut bytes = Box::new(Blob::new());
        // Cannot fail, because the configuration was decoded from a blob.
        let _ = encode(cluster, &mut bytes);
        Configs {
            running_fingerprint: blob::fingerprint(&bytes),
            running: (Settings::from_cluster(cluster).stamp(), bytes),
            next: (ConfigStamp::NONE, Box::new(Blob::new())),
            next_cluster: Box::new(cluster.clone()),
            incoming: Box::new(Blob::new()),
            outgoing: Box::new(Blob::new()),
            outgoing_is: None,
            from: None,
            ask_ms: 0,
            refused: None,
            operator_ms: 0,
        }
    }

    /// Appends a hex-encoded chunk of an operator's blob. Chunks must arrive in order; offset 0 starts a new blob.
    pub fn put(&mut self, now_ms: u64, offset: usize, hex: &str) -> Result<(), Refusal> {
        self.from = None;
        self.operator_ms = now_ms;
        self.incoming.truncate(if offset == 0 { 0 } else { self.incoming.len() });
        if self.incoming.len() != offset {
            return Err(because("another transfer has interrupted this one; try again"));
        }
        for pair in hex.as_bytes().chunks(2) {
            let byte = core::str::from_utf8(pair).ok().and_then(|pair| u8::from_str_radix(pair, 16).ok());
            let Some(byte) = byte.filter(|_| pair.len() == 2 && pair[0].is_ascii_hexdigit()) else {
                return Err(because("invalid hex digits"));
            };
            if self.incoming.push(byte).is_err() {
                return Err(because("the configuration is too large"));
            }
        }
        Ok(())
    }

    /// Replaces the incoming blob with a complete one.
    pub fn put_whole(&mut self, blob: &[u8]) {
        self.from = None;
        self.incoming.clear();
        // One that is too large is left out, and refused as truncated.
        let _ = self.incoming.extend_from_slice(blob);
    }

    /// Checks the operator's complete blob. Returns the settings for the core if it may be staged.
    /// `is_off`: see `change::removes_only`.
    pub fn apply(&mut self, node: &Node, running: &Cluster, is_off: &str) -> Result<Settings, Refusal> {
        let staged = node.staged_config().version.max(self.next.0.version);
        let cluster = blob::decode(&self.incoming).map_err(because)?;
        if cluster.version <= staged {
            return Err(because(format_args!(
                "cluster.version: version {staged} is already being agreed on; use a higher version"
            )));
        }
        // The removals of a configuration that a view names have been agreed on already.
        if node.wanted_config() != Some(Settings::from_cluster(&cluster).stamp()) {
            change::removes_only(is_off, running, &cluster).map_err(because)?;
        }
        self.accept(&cluster, node, running)
    }

    /// Checks the operator's complete blob as if a peer had offered it, and forgets it.
    pub fn try_out(&mut self, node: &Node, running: &Cluster) -> Result<(), Refusal> {
        let decoded = blob::decode(&self.incoming);
        self.forget_upload();
        Configs::examine(decoded.as_ref().map_err(because)?, node, running).map(drop)
    }

    /// Ends an upload that is not applied. The peers may offer that configuration next.
    pub fn forget_upload(&mut self) {
        self.incoming.clear();
        self.operator_ms = 0;
    }

    /// Rule S8: refuses the operator's complete blob if it would leave a running service down. Only the node that is
    /// given a change asks this. A peer's refusal would come too late, since an operator may have forced the change.
    pub fn check_services(&self, node: &Node, running: &Cluster) -> Result<(), Refusal> {
        let Some(overview) = node.service_overview() else { return Ok(()) };
        let next = blob::decode(&self.incoming).map_err(because)?;
        // The command could neither confirm the result, nor take the change back.
        if let Some(unheard) = node.out_of_earshot().first().and_then(|id| running.node(id))
            && next.services != running.services
        {
            return Err(because(format_args!(
                "This node cannot reach {}, and so could not see what becomes of the services. Make the change on a \
                 node that reaches all members",
                unheard.name
            )));
        }
        match overview.first_loss(&Settings::from_cluster(&next).services) {
            Some(loss) => Err(because(NamedLoss(loss, [&next, running]))),
            None => Ok(()),
        }
    }

    /// Checks a complete configuration. Returns the settings for the core.
    fn examine(cluster: &Cluster, node: &Node, running: &Cluster) -> Result<Settings, Refusal> {
        let settings = Settings::from_cluster(cluster);
        // The members have judged the way to a configuration that a view names.
        let is_agreed = node.wanted_config() == Some(settings.stamp());
        let possible = if is_agreed { change::may_catch_up } else { change::allowed };
        possible(running, cluster, node.id()).map_err(because)?;
        change::secret_keys(running, cluster).map_err(because)?;
        programs::in_place(running, cluster)?;
        // It may come from a node that is no member, and has not checked this.
        if node.followed().is_some() && !is_agreed {
            change::step(running, cluster).map_err(because)?;
        }
        if !node.may_stage(&settings) {
            return Err(because("another configuration is already being agreed on; try again when it is active"));
        }
        Ok(settings)
    }

    /// Checks a complete configuration and keeps it as the next one.
    pub(super) fn accept(&mut self, cluster: &Cluster, node: &Node, running: &Cluster) -> Result<Settings, Refusal> {
        let settings = Configs::examine(cluster, node, running)?;
        self.incoming.clear();
        self.refused = None;
        encode(cluster, &mut self.next.1)?;
        (*self.next_cluster).clone_from(cluster);
        self.next.0 = settings.stamp();
        Ok(settings)
    }

    /// The fingerprint of the active configuration, with the settings that wait for the next agent.
    pub fn running_fingerprint(&self) -> u64 {
        self.running_fingerprint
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
    pub fn in_use(&mut self, node: &Node) -> Option<&Cluster> {
        let now = node.settings().config_version;
        if now == self.running.0.version || self.next.0 != node.settings().stamp() {
            return None;
        }
        core::mem::swap(&mut self.running, &mut self.next);
        self.running_fingerprint = blob::fingerprint(&self.running.1);
        self.outgoing_is = None;
        self.next.0 = ConfigStamp::NONE;
        Some(&self.next_cluster)
    }
}

#[cfg(test)]
mod tests;
