//! Exchanges configurations with peers and the quorum disk: in chunks, and and covered as `config::secrets` describes.

use super::reconfigure::{Blob, Configs};
use super::refusal::{Refusal, because};
use crate::base::limits::BLOB_BYTES_MAX;
use crate::base::{ConfigStamp, Key, NodeId};
use crate::cluster::{Node, Settings};
use crate::config::{Cluster, Format, blob, secrets};
use crate::wire::message::CONFIG_CHUNK_BYTES;
use crate::wire::{Keys, Message};

/// Delay before a chunk is requested again.
pub(super) const ASK_AGAIN_MS: u64 = 250;
/// Delay before a refused configuration is examined again. The state of the cluster may have changed by then.
pub(super) const REFUSED_MS: u64 = 10_000;

pub(super) fn cover(cluster: &mut Cluster, key: &Key, config: ConfigStamp, into: &mut Blob) -> Option<()> {
    let _ = into.resize_default(BLOB_BYTES_MAX);
    let length = secrets::cover(cluster, key, config, into).ok();
    into.truncate(length.unwrap_or(0));
    length.map(drop)
}

impl Configs {
    /// Decrypts and checks a configuration from a peer or the quorum disk. Returns the settings for the core.
    fn decrypt(
        &mut self,
        expected: ConfigStamp,
        keys: &Keys,
        node: &Node,
        running: &Cluster,
    ) -> Result<Settings, Refusal> {
        // `keys` lacks it while a staged configuration has yet another one.
        let given = self.local.next_secrets.map(|secrets| Key::new(&secrets.key));
        for key in keys.all().iter().flatten().chain(&given) {
            let uncovered = secrets::uncover(&mut self.incoming, key, expected);
            if let Some(cluster) = uncovered.as_ref().map_err(because)?
                && Settings::from_cluster(cluster).stamp() == expected
            {
                return self.accept(cluster, node, running);
            }
        }
        Err(because(
            "the received data is a different configuration, or is encrypted with a cluster secret that this node does \
             not have",
        ))
    }

    /// Like `decrypt`, but logs and records a refusal.
    fn take(
        &mut self,
        now_ms: u64,
        expected: ConfigStamp,
        keys: &Keys,
        node: &Node,
        running: &Cluster,
    ) -> Option<Settings> {
        let taken = self.decrypt(expected, keys, node, running);
        if let Err(why) = &taken {
            self.refuse(now_ms, expected, why);
        }
        taken.ok()
    }

    fn refuse(&mut self, now_ms: u64, config: ConfigStamp, why: impl core::fmt::Display) {
        log::error!("configuration {config} refused: {why}");
        self.refused = Some((config, now_ms + REFUSED_MS, because(why)));
    }

    /// Checks a configuration that was read from the quorum disk. Returns the settings for the core.
    pub fn take_kept(
        &mut self,
        now_ms: u64,
        expected: ConfigStamp,
        blob: &Blob,
        keys: &Keys,
        node: &Node,
        running: &Cluster,
    ) -> Option<Settings> {
        self.put_whole(blob);
        self.take(now_ms, expected, keys, node, running)
    }

    /// A recently refused configuration and the reason. It is still reported while the configuration is fetched and
    /// examined again.
    pub fn refused(&self, now_ms: u64) -> Option<(ConfigStamp, &str)> {
        let (config, again_ms, why) = self.refused.as_ref()?;
        (now_ms < again_ms + REFUSED_MS).then_some((*config, why))
    }

    /// False if this configuration was refused recently.
    pub fn may_try(&self, now_ms: u64, config: ConfigStamp) -> bool {
        self.refused.as_ref().is_none_or(|(refused, again_ms, _)| *refused != config || now_ms >= *again_ms)
    }

    /// Encodes the active or staged configuration for the quorum disk. Copy 0 is encrypted with its own key, copy 1
    /// with its previous key.
    pub fn cover_for_disk(&self, config: ConfigStamp, copy: usize, into: &mut Blob) -> Option<Key> {
        let held = [&self.running, &self.next].into_iter().find(|held| held.0 == config)?;
        let mut cluster = blob::decode(&held.1).ok()?;
        let key = [Some(cluster.key), cluster.previous_key].get(copy).copied().flatten()?;
        let key = Key::new(&key);
        cover(&mut cluster, &key, config, into)?;
        Some(key)
    }

    /// Is the active configuration encrypted as a whole?
    pub fn is_encrypted(&self) -> bool {
        blob::format_of(&self.running.1) > Some(Format::Two)
    }

    /// The blob of the active or staged configuration, for a peer that signs with this key.
    fn cover_for(&mut self, config: ConfigStamp, key: &Key) -> Option<&Blob> {
        let is = Some((config, key.clone()));
        if self.outgoing_is != is {
            let held = [&self.running, &self.next].into_iter().find(|held| held.0 == config)?;
            let mut cluster = blob::decode(&held.1).ok()?;
            let key = secrets::key_for_peer(&cluster, key);
            self.outgoing_is = None;
            cover(&mut cluster, &key, config, &mut self.outgoing)?;
            self.outgoing_is = is;
        }
        Some(&self.outgoing)
    }

    /// The next chunk request and its destination, if one is due.
    pub fn turn(&mut self, now_ms: u64, node: &Node) -> Option<(NodeId, Message)> {
        let (to, config) = node.offered_configs().find(|(_, config)| self.may_try(now_ms, *config))?;
        if self.from != Some((to, config)) {
            self.incoming.clear();
            self.from = Some((to, config));
            self.ask_ms = now_ms;
        }
        if now_ms < self.ask_ms {
            return None;
        }
        self.ask_ms = now_ms + ASK_AGAIN_MS;
        Some((to, Message::ConfigAsk { config, offset: self.incoming.len() as u16 }))
    }

    /// Processes a chunk or chunk request from a peer. Returns the settings for the core if a configuration is
    /// complete.
    pub fn frame(
        &mut self,
        now_ms: u64,
        from: NodeId,
        message: &Message,
        (node, running): (&Node, &Cluster),
        keys: &Keys,
        answer: &mut dyn FnMut(&Message),
    ) -> Option<Settings> {
        match message {
            Message::ConfigAsk { config, offset } => {
                let blob = self.cover_for(*config, keys.shared_with(from)?)?;
                let rest = blob.get(usize::from(*offset)..).filter(|rest| !rest.is_empty())?;
                let mut bytes = [0; CONFIG_CHUNK_BYTES];
                let length = rest.len().min(CONFIG_CHUNK_BYTES);
                bytes[..length].copy_from_slice(&rest[..length]);
                answer(&Message::ConfigChunk { config: *config, offset: *offset, total: blob.len() as u16, bytes });
                None
            }
            Message::ConfigChunk { config, offset, total, bytes } => {
                let (offset, total) = (usize::from(*offset), usize::from(*total));
                if self.from != Some((from, *config)) || offset != self.incoming.len() || offset >= total {
                    return None;
                }
                let length = (total - offset).min(CONFIG_CHUNK_BYTES);
                if self.incoming.extend_from_slice(&bytes[..length]).is_err() {
                    self.from = None;
                    self.refuse(now_ms, *config, format_args!("the configuration is too large"));
                    return None;
                }
                self.ask_ms = now_ms;
                if self.incoming.len() < total {
                    return None;
                }
                self.from = None;
                self.take(now_ms, *config, keys, node, running)
            }
            _ => None,
        }
    }
}
