//! Configuration changes in the running cluster: nodes removed and added again, votes, qdisk votes, timing, and the
//! key. Machines boot from images with an older configuration, unless an operator makes a new one.
//!
//! This module also plays the part of the agents: a node that hears of a configuration it lacks receives it a moment
//! later. Two operators may make a change at once, and `probations` has the changes that agents take back.

mod probations;

use std::collections::BTreeMap;

use quorate::base::limits::NODES_MAX;
use quorate::base::{ConfigStamp, Key, NodeSet};
use quorate::cluster::Settings;
use quorate::cluster::services::Setback;
use quorate::cluster::status::Waiting;
use quorate::wire::{Keys, Message, Opened};

use self::probations::Trial;
use super::machine::{Input, Power};
use super::{Due, World, node_id};
use crate::queue::{MS, Micros, S};
use crate::rng::Rng;

/// All configurations in the order in which they were made; the first is that of the first images.
#[derive(Debug, Clone)]
pub(super) struct Configs {
    known: Vec<Known>,
    /// For each machine, the number of the configuration in the image that it boots from.
    images: Vec<usize>,
    rng: Rng,
    /// For each machine, when the configuration that it last requested from a peer arrives. An agent requests one at a
    /// time.
    asked_until: Vec<Micros>,
    /// For rivals and typos.
    rivals_rng: Rng,
    trials: Vec<Trial>,
    /// By `ResourceSpec::settings_digest`: until when it keeps its resource from starting.
    typos: BTreeMap<u32, Micros>,
    /// A `Due::Probations` is in the queue.
    is_polling: bool,
    setbacks: Vec<Setback>,
}

/// A configuration. `key_check` is the number of its key; the images have key 0.
#[derive(Debug, Clone)]
struct Known {
    stamp: ConfigStamp,
    settings: Settings,
    /// The number of the previous key, if the configuration names one.
    previous: Option<u32>,
}

impl Known {
    fn new(settings: Settings, previous: Option<u32>) -> Known {
        Known { stamp: settings.stamp(), settings, previous }
    }
}

/// The number of different keys.
const KEYS: u64 = 3;

impl Configs {
    pub fn new(images: &Settings, seed: u64) -> Configs {
        let known = vec![Known::new(images.clone(), None)];
        let rng = Rng::new(seed ^ 0x5157_4f52_4d00_0058);
        Configs {
            known,
            images: vec![0; NODES_MAX],
            rng,
            asked_until: vec![0; NODES_MAX],
            rivals_rng: Rng::new(seed ^ 0x5157_4f52_4d00_0107),
            trials: Vec::new(),
            typos: BTreeMap::new(),
            is_polling: false,
            setbacks: Vec::new(),
        }
    }

    fn number(&self, config: ConfigStamp) -> Option<usize> {
        self.known.iter().position(|known| known.stamp == config)
    }

    /// The number of the newest one with the highest version. A take-back may be made after a later change.
    fn last_number(&self) -> usize {
        (0..self.known.len()).max_by_key(|number| self.known[*number].stamp.version).expect("the images'")
    }

    fn last(&self) -> &Known {
        &self.known[self.last_number()]
    }
}

impl World {
    /// Schedules the first change.
    pub(super) fn plan_applies(&mut self) {
        let first = self.configs.rng.between(5 * S, 20 * S);
        self.queue.push(first, Due::Apply);
    }

    /// An operator changes the configuration and applies it on one node.
    pub(super) fn apply_next_config(&mut self) {
        if !self.faults_on || self.now >= self.options.faults_for {
            return;
        }
        let next = self.now + self.configs.rng.magnitude(S, 30 * S);
        self.queue.push(next, Due::Apply);
        if self.awaits_verdict() {
            return;
        }
        self.maybe_make_image();
        let Known { mut settings, mut previous, .. } = self.configs.last().clone();
        settings.config_version += 1;
        match self.configs.rng.below(6) {
            0 => {
                previous = Some(settings.key_check);
                settings.key_check = (settings.key_check + self.configs.rng.between(1, KEYS - 1) as u32) % KEYS as u32;
            }
            // Nodes that have not reached the current key by now hear no other node until operators intervene at the
            // end of the run.
            1 => previous = None,
            _ => {}
        }
        self.change(&mut settings);
        settings.fencing.evidence ^= self.options.logins.is_toggled && settings.config_version.is_multiple_of(2);
        self.change_services(&mut settings);
        self.maybe_make_typo(&mut settings);
        self.change_disks(&mut settings);
        let number = self.publish(settings, previous);
        let node = self.configs.rng.below(self.machines.len() as u64) as usize;
        self.propose_configuration(node_id(node), number);
        self.maybe_apply_rival();
    }

    /// Another operator applies nearly the same change, and at nearly the same time.
    fn maybe_apply_rival(&mut self) {
        let rng = &mut self.configs.rivals_rng;
        if rng.below(4) != 0 {
            return;
        }
        let (node, after) = (rng.below(self.machines.len() as u64) as usize, rng.magnitude(MS, S));
        let (first_ms, steps) = (self.settings.timing.max_pause_ms, rng.between(1, 3) as u32);
        let number = self.make_rival(|settings| {
            let pause_ms = &mut settings.timing.max_pause_ms;
            *pause_ms = first_ms + (*pause_ms - first_ms + 200 * steps) % 800;
        });
        *self.counters.services.entry("rival changes".into()).or_default() += 1;
        self.hand_over(node, number, after);
    }

    /// Adds a configuration with the version of the last one. Returns its number.
    pub fn make_rival(&mut self, change: impl FnOnce(&mut Settings)) -> usize {
        let Known { mut settings, previous, .. } = self.configs.last().clone();
        change(&mut settings);
        self.publish(settings, previous)
    }

    /// An operator makes a new image on one machine, from the configuration that runs there.
    fn maybe_make_image(&mut self) {
        let node = self.configs.rng.below(4 * self.machines.len() as u64) as usize;
        if node < self.machines.len()
            && let Some(number) = self.config_number(node)
        {
            self.make_image(node_id(node), number);
        }
    }

    /// Gives the image that all machines share the next version. Each machine gets it at its next boot.
    pub(super) fn replace_first_image(&mut self) {
        self.settings.config_version += 1;
        self.configs.known[0] = Known::new(self.settings.clone(), None);
    }

    /// This machine boots with this configuration from now on.
    pub fn make_image(&mut self, node: quorate::base::NodeId, number: usize) {
        self.configs.images[node.index()] = number;
        let config = self.configs.known[number].stamp;
        self.log(|| format!("{node}: new image with configuration {config}"));
    }

    /// Without a qdisk, a node that boots with outdated votes may have quorum on the wrong side of a split
    /// (docs/reference/limits.md). Operators give such machines a new image.
    pub(super) fn renew_outdated_images(&mut self) {
        let last = self.configs.last_number();
        for node in 0..self.machines.len() {
            if !self.options.qdisk && self.image_of(node).0.votes != self.configs.last().settings.votes {
                self.make_image(node_id(node), last);
            }
        }
    }

    fn change(&mut self, settings: &mut Settings) {
        let nodes = self.machines.len() as u64;
        let images = self.settings.clone();
        let rng = &mut self.configs.rng;
        let node = node_id(rng.below(nodes) as usize);
        match rng.below(8) {
            // The world's writes end within the first value, so it is never lowered below that.
            0 => {
                let added_ms = 500 * (settings.config_version % 3);
                settings.fencing.queued_writes_ms = images.fencing.queued_writes_ms + added_ms;
            }
            1 | 2 if settings.nodes.iter().count() > 2 => {
                settings.nodes.remove(node);
                settings.votes[node.index()] = 0;
            }
            3 => (settings.nodes, settings.votes) = (images.nodes, images.votes),
            4 | 5 => settings.votes[node.index()] = if settings.nodes.contains(node) { rng.below(8) as u16 } else { 0 },
            6 => {
                if let Some(qdisk) = &mut settings.qdisk {
                    qdisk.votes = rng.between(1, 6) as u16;
                }
            }
            _ => settings.timing.max_pause_ms = images.timing.max_pause_ms + 200 * rng.below(4) as u32,
        }
        // If all nodes together had no quorum without the qdisk, a damaged qdisk would need an operator.
        let votes: u32 = settings.votes.iter().map(|votes| u32::from(*votes)).sum();
        let expected = votes + settings.qdisk.map_or(0, |qdisk| u32::from(qdisk.votes));
        // The remaining nodes must have a quorum of the original configuration, because at the end the others are added
        // again at once.
        let left: u32 = settings.nodes.iter().map(|node| u32::from(images.votes[node.index()])).sum();
        let (all, qdisk) = (images.votes.iter().map(|votes| u32::from(*votes)).sum::<u32>(), images.qdisk);
        let needed = (all + qdisk.map_or(0, |qdisk| u32::from(qdisk.votes))) / 2 + 1;
        if votes < expected / 2 + 1 || left < needed {
            (settings.nodes, settings.votes, settings.qdisk) = (images.nodes, images.votes, images.qdisk);
        }
    }

    /// Returns its number.
    fn publish(&mut self, settings: Settings, previous: Option<u32>) -> usize {
        let (config, machines) = (settings.stamp(), self.machines.len());
        self.log(|| {
            let (votes, key) = (&settings.votes[..machines], settings.key_check);
            let (nodes, qdisk) = (settings.nodes, settings.qdisk);
            format!(
                "*** configuration {config}: nodes {nodes}, votes {votes:?}, qdisk {qdisk:?}, key {key}, before \
                {previous:?}"
            )
        });
        self.checker.configs.insert((config.version, config.digest), settings.clone());
        self.configs.known.push(Known::new(settings, previous));
        self.configs.known.len() - 1
    }

    /// Adds a configuration in a directed test. With another key, it names the previous one. Returns its number.
    pub fn make_configuration(&mut self, change: impl FnOnce(&mut Settings)) -> usize {
        let Known { mut settings, previous, .. } = self.configs.last().clone();
        let key = settings.key_check;
        settings.config_version += 1;
        change(&mut settings);
        let previous = if settings.key_check == key { previous } else { Some(key) };
        self.publish(settings, previous)
    }

    /// An operator or a peer gives this configuration to a node.
    pub fn give_configuration(&mut self, node: quorate::base::NodeId, number: usize) {
        self.hand_over(node.index(), number, 0);
    }

    fn hand_over(&mut self, node: usize, number: usize, after: Micros) {
        let boot = self.machines[node].boot;
        self.queue.push(self.now + after, Due::Config { node, boot, number });
    }

    pub(super) fn receive_config(&mut self, node: usize, boot: u32, number: usize) {
        if self.machines[node].power == Power::On && self.may_change_key(node, number) {
            let settings = self.configs.known[number].settings.clone();
            let machine = &mut self.machines[node];
            if machine.boot == boot && (!settings.fencing.evidence || machine.sessions.turn(true)) {
                self.give(node, boot, Input::Config(Box::new(settings)));
            }
        }
    }

    /// The counterpart of the agent's `change::allowed`, which checks keys; the core knows nothing of them. At the end
    /// of the run any change is allowed: operators would boot a node that was left behind with a new image, which has
    /// the same effect.
    fn may_change_key(&self, node: usize, number: usize) -> bool {
        let own = self.config_number(node).map(|own| self.configs.known[own].settings.key_check);
        let Known { settings, previous, .. } = &self.configs.known[number];
        !self.faults_on || own.is_some_and(|own| own == settings.key_check || Some(own) == *previous)
    }

    /// The number of the active configuration on this node.
    pub(super) fn config_number(&self, node: usize) -> Option<usize> {
        let core = self.machines[node].node.as_ref()?;
        self.configs.number(core.configs_of(node_id(node)).0)
    }

    /// The agent's reaction to a peer's heartbeat: it requests the configuration that the core wants, and any that is
    /// staged on the peer.
    pub(super) fn fetch_configs(&mut self, node: usize, opened: &Opened) {
        let asks = self.options.applies && self.now >= self.configs.asked_until[node];
        if !asks || !matches!(opened.message, Message::Heartbeat(_) | Message::ShortHeartbeat { .. }) {
            return;
        }
        let Some(core) = &self.machines[node].node else { return };
        let Some((_, config)) = core.offered_configs().find(|(from, _)| *from == opened.from) else { return };
        if let Some(number) = self.configs.number(config) {
            let after = self.configs.rng.between(MS, 300 * MS);
            self.configs.asked_until[node] = self.now + after;
            self.hand_over(node, number, after);
        }
    }

    /// The key of a configuration, and the previous key that it names.
    fn keys_of(&self, number: usize) -> (Key, Option<Key>) {
        let key = |number: u32| if number == 0 { self.net.key.clone() } else { Key::new(&[number as u8; 32]) };
        let Known { settings, previous, .. } = &self.configs.known[number];
        (key(settings.key_check), previous.map(key))
    }

    /// The configuration in the machine's image, and its keys.
    pub(super) fn image_of(&self, node: usize) -> (Settings, Keys) {
        let number = self.configs.images[node];
        let Known { settings, stamp, .. } = &self.configs.known[number];
        let (own, previous) = self.keys_of(number);
        (settings.clone(), Keys::new(*stamp, own, previous))
    }

    /// The core has staged a configuration, so its receiver accepts peers that already use it.
    pub(super) fn expect_config(&mut self, node: usize, config: ConfigStamp) {
        let Some(number) = self.configs.number(config) else { return };
        let (key, _) = self.keys_of(number);
        if let Some(wire) = &mut self.machines[node].wire {
            wire.expect(key);
        }
    }

    /// The core has changed to a different configuration, and its receiver follows.
    pub(super) fn follow_config(&mut self, node: usize) {
        let Some(number) = self.config_number(node) else { return };
        let (nodes, config) = (self.configs.known[number].settings.nodes, self.configs.known[number].stamp);
        let (own, previous) = self.keys_of(number);
        if let Some(wire) = &mut self.machines[node].wire {
            wire.follow(nodes, config, own, previous);
        }
        self.check_succession(node);
        // A node that catches up takes configurations that are no longer in force.
        if (0..self.machines.len()).all(|other| self.config_of(other) <= Some(config.version)) {
            self.detach_removed_disks(nodes, self.configs.known[number].settings.data_disks.indices());
            self.switch_off_unfenced_writers(nodes);
        }
    }

    /// I1: within one history, a change that has lost against another one of its version never becomes active.
    fn check_succession(&mut self, node: usize) {
        let Some((view, _)) = self.machines[node].node.as_ref().and_then(|core| core.followed()) else { return };
        let config = view.config;
        let mut earlier =
            self.checker.ancestors(view.id).filter(|known| known.active.is_some()).map(|it| it.view.config);
        let winner = earlier.find(|earlier| earlier.version >= config.version && *earlier != config);
        drop(earlier);
        if let Some(winner) = winner {
            self.checker.fail("I1", self.now, format!("n{} takes configuration {config} after {winner}", node + 1));
        }
    }

    /// The removal of a node is the operator's word that it is off. Operators lie wherever a fence makes up for that,
    /// but none covers a file system that reaches beyond the data disks.
    fn switch_off_unfenced_writers(&mut self, nodes: NodeSet) {
        if !self.options.unfenced_mounts {
            return;
        }
        for node in (0..self.machines.len()).filter(|node| !nodes.contains(node_id(*node))) {
            if !self.machines[node].kernel.lockspaces.is_empty() {
                self.kill(node, "removed from the cluster");
            }
        }
    }

    /// At the end of all faults operators apply the original configuration again, with all nodes and disks. The images
    /// remain unchanged.
    pub(super) fn restore_config(&mut self) {
        if !self.options.applies {
            return;
        }
        // Operators force this change, and it ends all probations.
        self.configs.trials.clear();
        self.configs.typos.clear();
        let Known { settings: last, previous, .. } = self.configs.last();
        let (config_version, key_check, previous) = (last.config_version + 1, last.key_check, *previous);
        let settings = Settings { config_version, key_check, data_disks: self.final_disks(), ..self.settings.clone() };
        self.publish(settings, previous);
        self.queue.push(self.now, Due::Settle);
    }

    /// Operators apply the last configuration on the coordinator, from which the members of its active view have to get
    /// it. Each other node is given that one, and the one that it waits for.
    pub(super) fn poll_configs(&mut self) {
        self.queue.push(self.now + S, Due::Settle);
        if let Some(disks) = self.tend_disks().filter(|disks| *disks != self.configs.last().settings.data_disks) {
            self.make_configuration(|next| next.data_disks = disks);
        }
        for node in 0..self.machines.len() {
            let Some(core) = &self.machines[node].node else { continue };
            if core.followed().is_some_and(|(view, is_active)| is_active && view.coordinator() != Some(core.id())) {
                continue;
            }
            if let Some(wanted) = core.wanted_config().and_then(|wanted| self.configs.number(wanted)) {
                self.hand_over(node, wanted, 0);
            }
            self.hand_over(node, self.configs.last_number(), 0);
            self.replace_later_image(node);
        }
    }

    /// A node that booted with a later configuration than the running cluster's waits outside the cluster, and says
    /// that all need the same image. Operators follow that advice where applying a configuration has not helped.
    fn replace_later_image(&mut self, node: usize) {
        let Some(status) = self.status_of(node_id(node)) else { return };
        if let Waiting::OtherConfig { theirs, ours, .. } = status.waiting_for
            && theirs.version < ours.version
            && self.now >= self.options.faults_for + 20 * S
            && let Some(number) = self.configs.number(theirs)
        {
            self.make_image(node_id(node), number);
            self.kill(node, "boots with another image");
        }
    }

    /// Whether all nodes run the configuration that was applied last.
    pub(super) fn all_configured(&self) -> bool {
        let wanted = self.configs.last().settings.config_version;
        !self.options.applies || (0..self.machines.len()).all(|node| self.config_of(node) == Some(wanted))
    }
}
