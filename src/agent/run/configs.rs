//! Switches the agent to the active configuration, and exchanges configurations with peers.

use super::Agent;
use crate::agent::host::watchdog;
use crate::agent::machine::Machine;
use crate::base::{NodeId, NodeSet};
use crate::cluster::Settings;
use crate::cluster::event::Event;
use crate::cluster::leaving::Leaving;
use crate::config::change;
use crate::drv::os::clock;
use crate::ui::snapshot::{ConfigInfo, DiskCopy};
use crate::wire::Message;

impl Agent {
    /// Follows a configuration switch by the core. Runs before the core's actions are executed.
    pub(super) fn follow_config(&mut self) {
        if self.node.settings().config_version == self.cluster.version {
            return;
        }
        let Agent { node, machine, configs, cluster, probes, emulate, .. } = self;
        let Some(now) = configs.in_use(node) else { return };
        machine.peers.follow(now);
        machine.nodes = node.settings().nodes;
        machine.turn_ms_max = u64::from(now.timing.heartbeat_ms);
        if let Some(lockspaces) = &machine.lockspaces {
            lockspaces.follow(now);
        }
        probes.follow(cluster.qdisk.as_ref(), now.qdisk.as_ref(), emulate.as_deref());
        change::take_over(cluster, now);
        self.has_old_settings = **cluster != *now;
        self.data_names.follow(&self.cluster);
        self.fit_watchdog(clock::boottime_ms());
    }

    /// How far the active configuration has come on this node.
    pub(super) fn config_info(&self) -> ConfigInfo {
        ConfigInfo {
            boots_with_another: !self.installed.is(self.configs.running_fingerprint()),
            has_old_settings: self.has_old_settings,
            copy: self.config_area.as_ref().map_or(DiskCopy::Unknown, |area| area.copy(&self.node)),
        }
    }

    /// Follows the core's data disks. Runs before the core's actions are executed.
    pub(super) fn follow_disks(&mut self) {
        let Machine { disks, lockspaces, .. } = &mut *self.machine;
        if disks.follow(&self.node, &self.cluster, self.emulate.as_deref()) {
            lockspaces.iter().for_each(|lockspaces| lockspaces.cover(disks.active_names()));
        }
    }

    /// Gives the watchdog a timeout that outlasts every pause that the other nodes tolerate.
    pub(super) fn fit_watchdog(&self, now_ms: u64) {
        let pause_ms = self.pause_until_ms.map_or(0, |until_ms| until_ms.saturating_sub(now_ms));
        watchdog::outlast_suspicion(&self.cluster, pause_ms.div_ceil(1000) as u32);
    }

    /// Fetches a configuration that this node is missing.
    pub(super) fn take_configs(&mut self) {
        let now_ms = clock::boottime_ms();
        let stays = self.leaving == Leaving::No;
        if stays && let Some((to, message)) = self.configs.turn(now_ms, &self.node) {
            self.machine.peers.send(NodeSet::of(to), self.machine.incarnation, &message);
        }
        let Agent { node, machine, configs, config_area, cluster, .. } = self;
        let Some(area) = config_area else { return };
        let keys = machine.peers.keys();
        if let Some((config, blob)) = area.turn(now_ms, stays, node, configs, keys.all())
            && let Some(settings) = configs.take_kept(now_ms, config, blob, keys, node, cluster)
        {
            log::info!("read configuration {config} from the quorum disk");
            self.stage(&settings);
        }
    }

    /// Processes a file that an operator named on a console.
    pub(super) fn take_config_file(&mut self) {
        let Agent { node, configs, config_file, cluster, .. } = self;
        let Some((command, read)) = config_file.collect() else { return };
        let settings = read.and_then(|blob| {
            configs.put_whole(blob);
            configs.check_services(node, cluster)?;
            configs.apply(node, cluster, command.is_off.as_str())
        });
        match settings {
            Ok(settings) => self.apply(&settings),
            Err(why) => log::error!("{command} refused: {why}"),
        }
    }

    /// Applies an operator's configuration that has passed all checks.
    pub(super) fn apply(&mut self, settings: &Settings) {
        self.event_log.note_applied(clock::boottime_ms(), settings.stamp());
        if let Some(area) = &mut self.config_area {
            area.store_ahead(settings.stamp());
        }
        self.stage(settings);
    }

    /// Stages a configuration in the core, and accepts its key from peers.
    pub(super) fn stage(&mut self, settings: &Settings) {
        self.machine.peers.expect(self.configs.next());
        self.step(Event::Config(settings));
    }

    pub(super) fn config_frame(&mut self, from: NodeId, message: &Message) {
        let now_ms = clock::boottime_ms();
        let Agent { node, machine, configs, cluster, .. } = self;
        let mut answer = None;
        let taken = configs.frame(now_ms, from, message, (node, cluster), machine.peers.keys(), &mut |message| {
            answer = Some(*message)
        });
        if let Some(message) = answer {
            machine.peers.send(NodeSet::of(from), machine.incarnation, &message);
        }
        if let Some(settings) = taken {
            self.stage(&settings);
        }
    }
}
