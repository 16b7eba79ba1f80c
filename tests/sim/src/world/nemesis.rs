//! Fault injection: the choice of faults, their victims and durations, and the healing of all faults.

use quorate::base::{NodeSet, PrKey};
use quorate::cluster::status::{DiskRole, Waiting};
use quorate::disk::SlotRead;
use quorate::scsi::target::{Attention, Personality};

use super::machine::{Input, Power};
use super::{CLUSTER, Device, Due, Link, Mend, Path, World, node_id};
use crate::options::Fault;
use crate::queue::{MS, Micros, S};

impl World {
    /// Injects the next fault and schedules another.
    pub(super) fn inject_next_fault(&mut self) {
        if !self.faults_on || self.now >= self.options.faults_for {
            return;
        }
        let next = self.now + self.rng.between(1, self.options.fault_every * 2);
        self.queue.push(next, Due::Nemesis);
        self.end_restore();
        let fault = self.rng.pick(&self.options.faults);
        let node = self.rng.below(self.machines.len() as u64) as usize;
        let length = self.rng.magnitude(50 * MS, self.options.fault_length_max);
        self.inject(fault);
        self.log(|| format!("*** {fault:?} (n{}, {} ms)", node + 1, length / MS));
        self.apply_fault(fault, node, length);
    }

    fn apply_fault(&mut self, fault: Fault, node: usize, length: Micros) {
        // A hanging command returns at the end of its fault, which must not be after all faults are healed.
        let end = (self.now + length).min(self.options.faults_for);
        let disk = self.rng.below(self.disks.len() as u64) as usize;
        match fault {
            Fault::Crash => self.kill(node, "crash"),
            Fault::Pause => self.pause_for(node, Some(length), true),
            Fault::PauseUnnoticed => self.pause_for(node, Some(length), false),
            Fault::Partition => self.partition(end),
            Fault::PartialPartition => self.partial_partition(end),
            Fault::NetworkDown => self.network_down(end),
            Fault::OneWayCut => {
                let to = self.rng.below(self.machines.len() as u64) as usize;
                for network in self.networks_struck() {
                    self.cut_until(network, node, to, end);
                }
            }
            Fault::LossyLinks => {
                // To an agent, such a link may look like one that drops large frames.
                self.report_large_frames(node_id(node), !(self.now / MS).is_multiple_of(2));
                for network in self.networks_struck() {
                    self.net.links[network].loss[node] = self.rng.between(200_000, 900_000) as u32;
                    self.queue.push(end, Due::Mend(Mend::Lossy(network, node)));
                }
            }
            Fault::DamagingLinks => {
                for network in self.networks_struck() {
                    self.net.links[network].damage[node] = self.rng.between(100_000, 900_000) as u32;
                    self.queue.push(end, Due::Mend(Mend::Damaged(network, node)));
                }
            }
            Fault::Forgery => self.forge(end),
            Fault::QdiskHang => self.hang(Device::Qdisk, node, end),
            Fault::QdiskHangAll => (0..self.machines.len()).for_each(|n| self.hang(Device::Qdisk, n, end)),
            Fault::QdiskErrors => self.errors(Device::Qdisk, Some(node), end),
            Fault::QdiskErrorsAll => self.errors(Device::Qdisk, None, end),
            Fault::QdiskSlow => {
                self.qdisk_slow = true;
                self.queue.push(end, Due::Mend(Mend::SlowQdisk));
            }
            Fault::QdiskWipe => {
                self.wipe_qdisk();
                self.queue.push(end, Due::Mend(Mend::FormatQdisk));
            }
            Fault::QdiskReformat => self.mend(Mend::FormatQdisk),
            Fault::QdiskRot => {
                let record = self.rng.pick(&[0, 1]);
                self.rot_record(node, record);
            }
            Fault::QdiskReplaced => {
                let node = (self.rng.below(3) == 0).then_some(node);
                self.replace_qdisk(node);
                self.queue.push(end, Due::Mend(Mend::QdiskPlace(node)));
            }
            Fault::QdiskLosesWrites => {
                self.qdisk.paths[node].lost = self.rng.pick(&[50_000, 300_000, 1_000_000]);
                self.queue.push(end, Due::Mend(Mend::QdiskLies(node)));
            }
            Fault::QdiskMisdirects => {
                self.qdisk.paths[node].misdirected = self.rng.pick(&[20_000, 200_000]);
                self.queue.push(end, Due::Mend(Mend::QdiskLies(node)));
            }
            Fault::QdiskStale => {
                self.qdisk.paths[node].stale = Some(self.qdisk.snapshot());
                self.queue.push(end, Due::Mend(Mend::QdiskLies(node)));
            }
            Fault::QdiskRollBack => {
                self.qdisk_snapshot = Some(self.qdisk.snapshot());
                self.queue.push(end, Due::Mend(Mend::RollBackQdisk));
            }
            Fault::DataHang => self.hang_data(disk, Some(node), end),
            Fault::DataHangAll => self.hang_data(disk, None, end),
            Fault::DataErrors => self.errors(Device::Data(disk), Some(node), end),
            Fault::DataErrorsAll => self.errors(Device::Data(disk), None, end),
            Fault::TargetReset => self.power_cycle(disk),
            Fault::ForeignKey => {
                self.foreign_key(disk, true);
                self.queue.push(end, Due::Mend(Mend::ForeignKey(disk)));
            }
            Fault::ReservationReleased => self.release_reservation(disk),
            Fault::Attention => self.attention(disk, node, Attention::CapacityChanged),
            Fault::ScoreDrop => {
                self.set_score(node, 0);
                self.queue.push(end, Due::Mend(Mend::Score(node)));
            }
            Fault::ScoreFlap => self.flap(node, end),
            Fault::WallClock => self.set_wall_clock(node),
            Fault::AgentRestart => self.end_agent(node),
            Fault::Snapshot => self.take_snapshot(node, end),
            Fault::ClockJump => {
                self.machines[node].clock.jump(length);
                self.last_jump = Some(self.now);
            }
            Fault::ForeignReserve => self.foreign_reserve(disk, end),
            Fault::ForeignPreempt => self.foreign_preempt(disk, end),
            Fault::ForeignClear => self.foreign_clear(disk),
            Fault::UnitReset => self.unit_reset(disk),
            Fault::SessionRenewed => self.renew_session(disk, node),
            Fault::AbortHangs => self.disks[disk].abort_hangs_until = end,
            Fault::TargetBusy => self.disks[disk].busy_until = end,
            Fault::UnitUnmapped => self.disks[disk].unmapped_until = end,
            Fault::AttentionStorm => self.attention_storm(disk),
            Fault::NewImage => {
                self.replace_first_image();
                self.kill(node, "new image");
            }
            Fault::ForeignPath => {
                // Registering the path of a node that has been fenced would undo the fence, which no agent can prevent.
                // On LIO such a registration never regains the right to write, so the node would reset once more.
                let (who, nexus) = (self.machines[node].incarnation_id(), self.nexus_of(node, disk));
                let is_own = self.disks[disk].target.key_of(nexus) == Some(PrKey::new(CLUSTER, who.0, who.1));
                if is_own && self.options.personality != Personality::Lio {
                    self.register_over(node, disk);
                    self.queue.push(end, Due::Mend(Mend::ForeignKey(disk)));
                }
            }
            Fault::SwitchSilent | Fault::SwitchWithDisksSilent => {
                self.silence_switch(fault == Fault::SwitchWithDisksSilent);
                self.queue.push(end, Due::Mend(Mend::Switch(self.rng.magnitude(MS, 3 * S))));
            }
            Fault::QdiskForgery => {
                let owner = (self.rng.below(4) != 0).then_some(node_id(node));
                let (record, bits) = (self.rng.below(2) as u8, self.rng.bits());
                // Without a header, most nodes' slots must show which disk it is. A new disk has to be formatted.
                let slots = (0..self.machines.len()).filter(|node| self.slot_on_disk(node_id(*node)).is_some()).count();
                if owner.is_some() || slots * 2 > self.machines.len() {
                    self.forge_record(owner, record, bits);
                }
            }
            _ if fault.of_paths() => self.inject_path_fault(fault, node, end),
            Fault::TargetRollBack => self.queue.push(end, Due::RollBack(disk, Box::new(self.target_state(disk)))),
            Fault::MediumStalls => self.stall_medium(disk, end),
            Fault::WritesHeld => {
                self.hold_writes(disk, end);
                self.stall_queue(node_id(node), disk, end);
            }
            Fault::QueueStalls => self.stall_queue(node_id(node), disk, end),
            Fault::QueueFull => self.fill_queue(node_id(node), disk, end),
            Fault::Withdrawal => self.withdraw(node),
            Fault::MountKilled => self.kill_mounts(),
            Fault::DiskDies => self.kill_disk(node, (end + 5 * S).min(self.options.faults_for)),
            Fault::PowerCut => (0..self.machines.len()).for_each(|node| self.kill(node, "power cut")),
            Fault::AnnouncedPause => self.announce_pause(node, length),
            Fault::ConfirmOff => self.confirm_all_off(end),
            Fault::Dismiss => self.dismiss(node_id(node)),
            Fault::FenceByHand => self.request_fence(node),
            Fault::Leave => self.begin_departure(node),
            _ => self.inject_combined_fault(fault, node, disk, end),
        }
    }

    fn partition(&mut self, end: Micros) {
        let nodes = self.machines.len();
        let side: Vec<bool> = (0..nodes).map(|_| self.rng.coin()).collect();
        for network in self.networks_struck() {
            for from in 0..nodes {
                for to in 0..nodes {
                    if side[from] != side[to] {
                        self.cut_until(network, from, to, end);
                    }
                }
            }
        }
    }

    /// One or two nodes hear all others, which are split into two sides. In some cases one side still hears the other.
    fn partial_partition(&mut self, end: Micros) {
        let nodes = self.machines.len();
        let bridges = [self.rng.below(nodes as u64) as usize, self.rng.below(nodes as u64) as usize];
        let first = (bridges[0] + 1) % nodes;
        // At least one node on each side, if there are three nodes.
        let side: Vec<bool> =
            (0..nodes).map(|node| node == first || (node != (first + 1) % nodes && self.rng.coin())).collect();
        let one_way = self.rng.below(3) == 0;
        let bridges = if nodes > 3 { &bridges[..] } else { &bridges[..1] };
        for network in self.networks_struck() {
            for from in (0..nodes).filter(|node| !bridges.contains(node)) {
                for to in (0..nodes).filter(|node| !bridges.contains(node)) {
                    if side[from] != side[to] && !(one_way && side[from]) {
                        self.cut_until(network, from, to, end);
                    }
                }
            }
        }
    }

    /// One of two networks fails completely.
    fn network_down(&mut self, end: Micros) {
        let nodes = self.machines.len();
        let network = self.rng.below(self.net.links.len() as u64) as usize;
        for (from, to) in (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to))) {
            self.cut_until(network, from, to, end);
        }
    }

    /// The networks that a link fault affects: one of them, or all.
    fn networks_struck(&mut self) -> std::ops::Range<usize> {
        let networks = self.net.links.len();
        match self.rng.below(if networks > 1 { 3 } else { 1 }) as usize {
            0 => 0..networks,
            one => one - 1..one,
        }
    }

    pub(super) fn cut_until(&mut self, network: usize, from: usize, to: usize, end: Micros) {
        self.net.links[network].cut[from][to] += 1;
        self.queue.push(end, Due::Mend(Mend::Cut(network, from, to)));
    }

    fn errors(&mut self, device: Device, node: Option<usize>, end: Micros) {
        let rate = self.rng.pick(&[100_000, 500_000, 1_000_000]);
        self.set_errors(device, node, rate);
        self.queue.push(end, Due::Mend(Mend::Errors(device, node)));
    }

    pub(super) fn set_errors(&mut self, device: Device, node: Option<usize>, rate: u32) {
        for path in 0..self.machines.len() {
            if node.is_none_or(|only| only == path) {
                self.path(device, path).errors = rate;
            }
        }
    }

    pub(super) fn set_score(&mut self, node: usize, score: u16) {
        self.machines[node].score = score;
        let boot = self.machines[node].boot;
        let score = self.score_of(node);
        self.give(node, boot, Input::Score(score));
    }

    /// Alternates the score, like heuristics whose target is barely reachable.
    pub(super) fn flap(&mut self, node: usize, until: Micros) {
        if !self.faults_on {
            return;
        }
        let over = self.now >= until;
        let score = if over || self.machines[node].score == 0 { 1 } else { 0 };
        self.set_score(node, score);
        if !over {
            let next = self.now + self.rng.magnitude(20 * MS, 3 * S);
            self.queue.push(next, Due::Flap { node, until });
        }
    }

    /// Clears a fault.
    pub(super) fn mend(&mut self, mend: Mend) {
        match mend {
            Mend::Cut(network, from, to) => {
                let cut = &mut self.net.links[network].cut[from][to];
                *cut = cut.saturating_sub(1);
            }
            Mend::Lossy(network, node) => self.net.links[network].loss[node] = 0,
            Mend::Damaged(network, node) => self.net.links[network].damage[node] = 0,
            Mend::Errors(device, node) => self.set_errors(device, node, 0),
            Mend::SlowQdisk => self.qdisk_slow = false,
            Mend::Crawl(device, node) => self.path(device, node).crawls = false,
            Mend::Unplugged(device, node) => self.path(device, node).unplugged = false,
            Mend::FormatQdisk => {
                let uuid = u128::from(self.rng.bits()) << 64 | 1;
                self.format_qdisk(uuid, false);
            }
            Mend::QdiskPlace(node) => self.redirect_qdisk_paths(node, false),
            Mend::QdiskLies(node) => {
                let elsewhere = self.qdisk.paths[node].elsewhere;
                self.qdisk.paths[node] = crate::qdisk::Path { elsewhere, ..Default::default() };
            }
            Mend::RollBackQdisk => self.roll_back_qdisk(),
            Mend::ForeignKey(disk) => self.foreign_key(disk, false),
            Mend::Score(node) => self.set_score(node, 1),
            Mend::Disks(node) => self.unplug_all(node, false),
            Mend::Link(node, index) => self.set_link(node_id(node), index, Link::Good),
            Mend::Switch(apart) => self.end_silence(apart),
        }
    }

    /// The operator formats a quorum disk that docs/reference/limits.md gives up, but only once every node has had time
    /// to read it in peace and has refused it. Nobody writes to it from then on, so no node could have recovered it.
    pub(super) fn format_refused_qdisk(&mut self) {
        let fault = |node| self.status_of(node_id(node))?.qdisk?.fault;
        if self.now > self.calm_since.saturating_add(5 * S)
            && (0..self.machines.len()).all(|node| fault(node).is_some())
            && self.qdisk.has_lost_its_identity()
        {
            self.mend(Mend::FormatQdisk);
            self.operator_adopts();
        }
    }

    /// Clears all faults: every path and link works, and all machines are switched on.
    pub fn heal(&mut self) {
        self.log(|| "*** all faults are healed".to_string());
        self.faults_on = false;
        self.calm_since = self.now;
        self.options.loss = 0;
        self.options.replay = 0;
        self.options.duplicate = 0;
        self.options.disk_spike = 0;
        self.options.lost_answers = 0;
        self.options.delay_max = self.options.delay_max.min(10 * MS);
        self.options.disk_latency_max = self.options.disk_latency_max.min(20 * MS);
        self.net.heal();
        self.switch_silent = false;
        self.qdisk_slow = false;
        self.redirect_qdisk_paths(None, false);
        self.qdisk.paths.iter_mut().for_each(|path| *path = Default::default());
        if self.options.qdisk && self.qdisk.header().is_err() {
            self.mend(Mend::FormatQdisk);
        }
        self.operator_adopts();
        for disk in 0..self.disks.len() {
            self.foreign_key(disk, false);
            (self.disks[disk].busy_until, self.disks[disk].abort_hangs_until) = (0, 0);
            self.disks[disk].unmapped_until = 0;
        }
        for node in 0..self.machines.len() {
            self.qdisk_paths[node] = Default::default();
            self.report_large_frames(node_id(node), false);
            for disk in &mut self.disks {
                // The end of a fault does not give an initiator the session back that it has given up.
                disk.paths[node] = Path { gave_up: disk.paths[node].gave_up, ..Path::default() };
            }
        }
        self.heal_paths();
        self.release_held_writes();
        self.rename_initiator();
        self.restore_config();
        self.repair_resources();
        for node in 0..self.machines.len() {
            // The operator completes the rollout: one image on all machines.
            let other = |version| version != self.settings.config_version && !self.options.applies;
            if self.config_of(node).is_some_and(other) {
                self.kill(node, "new image");
            }
            self.machines[node].stays_off = false;
            self.set_score(node, 1);
            match self.machines[node].power {
                Power::Off => {
                    let (at, boot) = (self.now + self.rng.between(0, S), self.machines[node].boot);
                    self.queue.push(at, Due::Boot { node, boot });
                }
                Power::Paused { .. } => self.resume_machine(node),
                Power::On => {}
            }
        }
    }

    /// If all nodes together have no quorum without the qdisk because some have no votes, only an operator can adopt a
    /// new qdisk.
    fn operator_adopts(&mut self) {
        let nodes: u32 = self.settings.votes.iter().map(|&votes| u32::from(votes)).sum();
        let qdisk = self.settings.qdisk.map_or(0, |qdisk| u32::from(qdisk.votes));
        if nodes < (nodes + qdisk) / 2 + 1 {
            // Nor can the nodes then replace a slot of which no copy is readable.
            let unreadable = |node| matches!(self.slot_read(node_id(node)), SlotRead::Unreadable);
            if self.options.qdisk && (0..self.machines.len()).any(unreadable) {
                let uuid = u128::from(self.rng.bits()) << 64 | 1;
                return self.format_qdisk(uuid, true);
            }
            self.qdisk.adopt();
            if let Ok(header) = self.qdisk.header() {
                self.checker.qdisk_adopted(header.uuid);
            }
        }
    }

    /// L1: all nodes are members of one active view that each of them knows, with open gates, and every data disk is
    /// reserved and accepts their writes.
    pub fn converged(&self) -> bool {
        let all: NodeSet = (0..self.machines.len()).map(node_id).collect();
        self.targets_guard_all()
            && self.machines.iter().all(|machine| machine.power == Power::On)
            && self.all_in(all)
            && self.all_configured()
            && self.all_disks_active()
            && self.all_locked()
    }

    /// Whether a node that really has no clock reports that it needs its operator.
    pub(super) fn waits_for_operator(&self) -> bool {
        (0..self.machines.len()).any(|node| self.waits_for_a_clock(node))
    }

    pub(super) fn waits_for_a_clock(&self, node: usize) -> bool {
        !self.machines[node].had_clock && self.status(node).is_some_and(|status| status.waiting_for == Waiting::Clock)
    }

    /// The status of every node, for the report.
    pub(super) fn describe_divergence(&self) -> String {
        let mut text = "not all nodes recovered after the faults were healed:".to_string();
        text.push_str(&format!(
            "\n    targets guard all: {}, configured: {}, disks active: {}, locked: {}",
            self.targets_guard_all(),
            self.all_configured(),
            self.all_disks_active(),
            self.all_locked()
        ));
        for (index, disk) in self.disks.iter().enumerate() {
            let registrations: Vec<_> = disk.target.registrations().collect();
            text.push_str(&format!("\n    disk {index}: {:?}, {registrations:?}", disk.target.held()));
        }
        for node in 0..self.machines.len() {
            let line = match self.status(node) {
                None => "off".to_string(),
                Some(status) => {
                    let view = status.view.map(|(view, phase)| format!("{} {phase:?} {}", view.id, view.members));
                    format!(
                        "configuration {}, {:?}, view {}, waiting for {:?}, {:?}, gate {}, {:?}",
                        status.config,
                        status.stage,
                        view.unwrap_or("-".to_string()),
                        status.waiting_for,
                        status.flags,
                        if self.machines[node].gate_open { "open" } else { "closed" },
                        status.qdisk.filter(|qdisk| !qdisk.usable),
                    )
                }
            };
            text.push_str(&format!("\n    n{}: {line}", node + 1));
            let disks = self.status(node).into_iter().flat_map(|status| status.disks);
            for disk in disks.filter(|disk| disk.role != DiskRole::Active) {
                text.push_str(&format!("\n        disk {} is {:?}, {:?}", disk.index, disk.role, disk.hindrance));
            }
        }
        text
    }
}
