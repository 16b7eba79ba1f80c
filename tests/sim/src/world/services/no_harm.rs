//! HARM: one fault that lasts, one routine command, and no repair (`--accident command`).
//!
//! A copy of the world goes on without the command. Every service that runs there must run here too, and no more nodes
//! may be reset here, unless the preview of the command has said so. `truth` watches both worlds.

use quorate::base::directives::{ServiceRequest, Verb};
use quorate::base::service::Operation;
use quorate::base::{NodeId, NodeSet, ServiceId, ServiceSet};
use quorate::cluster::leaving::Manner;
use quorate::cluster::services::ServiceRefused;
use quorate::cluster::status::progress::Progress;
use quorate::cluster::status::service::ServiceStatus;

use super::Defect;
use super::specs::{is_endpoint, is_required, resources_of};
use super::truth::Truth;
use crate::queue::{MS, Micros, S};
use crate::report::Report;
use crate::world::World;

/// All services have started and passed their checks by then.
const SETTLED: Micros = 30 * S;
/// The cluster knows of the fault by then. A command cannot allow for one that comes later.
const NOTICED: Micros = 8 * S;
/// The cluster has settled a fault of the network by then. The sides of a partition wait before they evict.
const SPLIT_NOTICED: Micros = 40 * S;
/// The time after the command. It exceeds the grace time of a service, and that of a leave.
const WATCHED: Micros = 200 * S;
/// Longer than the run, and as long as a pause that can be announced.
const LASTING: Micros = 600 * S;
/// A waiting command asks this often.
const POLL: Micros = 250 * MS;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Lasting {
    Nothing,
    Off,
    /// As announced.
    Paused,
    /// After an announcement of a pause.
    DiesInPause,
    DiskDead,
    DiskDeadForAll,
    /// Of two seconds, for all nodes. The taint lasts.
    DiskBlip,
    QdiskDeadForAll,
    /// One node hears no other, and none hears it.
    CutOff,
    /// One node is heard by no other.
    Unheard,
    /// The first of two networks, or the only one.
    NetworkDead,
    /// Two nodes do not hear each other.
    LinkCut,
    /// A machine outside the cluster has a key on a data disk.
    ForeignKey,
    Resource(Defect),
}

impl Lasting {
    const ALL: [Lasting; 17] = [
        Lasting::Nothing,
        Lasting::Off,
        Lasting::Paused,
        Lasting::DiesInPause,
        Lasting::DiskDead,
        Lasting::DiskDeadForAll,
        Lasting::DiskBlip,
        Lasting::QdiskDeadForAll,
        Lasting::CutOff,
        Lasting::Unheard,
        Lasting::NetworkDead,
        Lasting::LinkCut,
        Lasting::ForeignKey,
        Lasting::Resource(Defect::NoLink),
        Lasting::Resource(Defect::Crashes),
        Lasting::Resource(Defect::Fails(Operation::Start)),
        Lasting::Resource(Defect::Hangs(Operation::Stop)),
    ];

    fn is_of_network(self) -> bool {
        matches!(self, Lasting::CutOff | Lasting::Unheard | Lasting::NetworkDead | Lasting::LinkCut)
    }

    /// The result of a command can still come when this fault ends, so the command may wait until its timeout.
    fn may_delay(self) -> bool {
        matches!(self, Lasting::Paused | Lasting::DiesInPause | Lasting::DiskDead | Lasting::DiskDeadForAll)
    }

    /// Nothing shows this fault before a command meets it. The service may then stay down, but no node is reset.
    fn is_latent(self) -> bool {
        matches!(self, Lasting::Resource(defect) if defect != Defect::NoLink)
    }
}

#[derive(Debug, Clone, Copy)]
enum Command {
    Request(NodeId, ServiceRequest),
    Leave(NodeId),
    /// Boots a node that was off before the fault.
    Boot(NodeId),
    /// A change that touches no resource.
    Apply,
}

/// A request, and the node on which a command waits for its answer.
type Asked = (NodeId, ServiceRequest);

/// The harm of which a command warns beforehand.
#[derive(Debug, Clone, Copy, Default)]
struct Preview {
    /// The services that stay down.
    down: ServiceSet,
    /// A service "moves only after a wait or a fence".
    names_a_fence: bool,
}

impl World {
    /// Goes on from a cluster that has formed.
    pub(in crate::world) fn play_command(mut self) -> Report {
        let mut truth = Truth::default();
        let spare = self.switch_a_spare_off();
        self.watch(SETTLED, &mut truth, None);
        let fault = self.services.rng.pick(&Lasting::ALL);
        let hits_all = self.begin_lasting(fault);
        let earliest = if fault.is_of_network() { SPLIT_NOTICED } else { NOTICED };
        let delay = earliest.max(NOTICED + self.services.rng.magnitude(MS, 60 * S));
        self.watch(delay, &mut truth, None);

        let (mut control, mut control_truth) = (self.clone(), truth.clone());
        let command = self.draw_command(spare);
        self.log(|| format!("*** {command:?}"));
        let mut preview = self.preview(command);
        let request = self.type_command(command);
        let unanswered = self.watch(WATCHED, &mut truth, request);
        control.watch(WATCHED, &mut control_truth, None);
        if control.checker.violation.is_some() {
            return control.finish();
        }
        let is_harmless = fault == Lasting::Nothing && preview.down.is_empty() && !control_truth.has_paged;
        let paged = (is_harmless && truth.has_paged).then(|| "a false page".to_owned());
        // A drain or a leave is taken back if the start fails, so the service returns to the node on which it ran.
        let is_drain = matches!(command, Command::Request(_, request) if request.verb == Verb::Drain);
        let is_evacuation = is_drain || matches!(command, Command::Leave(_));
        let returns = is_evacuation && fault == Lasting::Resource(Defect::Fails(Operation::Start)) && !hits_all;
        if fault.is_latent() && !returns {
            preview.down = ServiceSet::ALL;
        }
        // With one node off and one cut off, no side may have had quorum, or the two may be in a tie (rule S7). The
        // boot then allows the fence that was due.
        if matches!(command, Command::Boot(_)) && fault.is_of_network() {
            preview.names_a_fence = self.has_settled_its_split() && !control.has_settled_its_split();
        }
        // Likewise, a member without its disk may have been kept for its vote.
        if matches!(command, Command::Boot(_)) && fault == Lasting::DiskDead {
            preview.names_a_fence = control.has_a_blocking_member() && !self.has_a_blocking_member();
        }
        // Rule V7: such a member is also kept while one of its services has no heir. If the command provides one, the
        // reset is the only way to give a stranded service its disk again.
        if fault == Lasting::DiskDead {
            let is_back = |index| !control.serves_with_its_disks(index) && self.serves_with_its_disks(index);
            preview.names_a_fence |= (0..self.settings.services.len()).any(is_back);
        }
        if let Some(harm) = self.harm_beside(&control, preview).or(paged) {
            self.checker.fail("HARM", self.now, format!("{harm}, after {command:?} beside {fault:?}"));
        }
        let is_leaving = matches!(command, Command::Leave(node) if self.is_leaving(node));
        let waits = unanswered.is_some_and(|(by, request)| self.has_quorum(by) && !self.has_stopped_here(by, request));
        if is_leaving || (waits && !fault.may_delay()) {
            self.checker.fail("TRUTH", self.now, format!("{command:?} gets no answer beside {fault:?}"));
        }
        if let Command::Request(by, request) = command
            && request.verb == Verb::Stop
            && self.checker.violation.is_none()
        {
            self.play_repair(by, request, &mut truth);
        }
        self.finish()
    }

    /// The operator who has stopped a service repairs it on some node, and stops it again.
    fn play_repair(&mut self, by: NodeId, stop: ServiceRequest, truth: &mut Truth) {
        let node = self.draw_running_node();
        for request in [ServiceRequest { node, ..stop }, stop] {
            let asked = self.type_command(Command::Request(by, request));
            self.watch(SETTLED, truth, asked);
        }
    }

    /// Rule S6: while no view could record a stop, the service stops at once on all nodes that are heard. The command
    /// says so, or names the silent owner, until a view can. In a tie (rule S7) that takes longer than the run.
    fn has_stopped_here(&self, by: NodeId, request: ServiceRequest) -> bool {
        let start = ServiceRequest { verb: Verb::Start, ..request };
        let core = self.machines[by.index()].node.as_ref();
        let has_no_view = core.is_some_and(|core| {
            matches!(core.may_request(start), Err(ServiceRefused::Silent(_) | ServiceRefused::Impeded(_)))
        });
        let mut specs = self.settings.services.iter().filter(|spec| spec.id == request.service);
        let silent = self.status_of(by).map_or(NodeSet::EMPTY, |status| status.silent());
        request.verb == Verb::Stop && has_no_view && specs.all(|spec| self.servers_of(spec).is_subset(silent))
    }

    fn harm_beside(&self, control: &World, preview: Preview) -> Option<String> {
        let resets = |world: &World| world.counters.self_fences.values().sum::<u64>();
        if resets(self) > resets(control) + u64::from(preview.names_a_fence) {
            return Some(format!("needless resets: {:?}", self.counters.self_fences));
        }
        let is_lost = |spec| self.servers_of(spec).is_empty() && !control.servers_of(spec).is_empty();
        let mut services = self.settings.services.iter().enumerate();
        if let Some((index, _)) = services.find(|(index, spec)| !preview.down.contains(*index) && is_lost(spec)) {
            return Some(format!("service {index} is down"));
        }
        (control.has_a_working_member() && self.stays_blocked()).then(|| "all members are blocked".into())
    }

    /// The run may end in an ordinary change of the view, such as the record of a failed start.
    fn stays_blocked(&self) -> bool {
        if self.has_a_working_member() {
            return false;
        }
        let mut later = self.clone();
        later.run_to(self.now + S);
        !later.has_a_working_member()
    }

    fn has_settled_its_split(&self) -> bool {
        let mut all = self.settings.nodes.iter().filter_map(|node| self.status_of(node));
        all.any(|status| status.quorate && status.silent().is_empty())
    }

    /// An agent cannot know that a service does without one of the disks that it may use.
    fn serves_with_its_disks(&self, index: usize) -> bool {
        let spec = &self.settings.services[index];
        let has_disk = |node: NodeId, disk: usize| !self.disks[disk].paths[node.index()].unplugged;
        let disks = || (0..self.disks.len()).filter(|disk| spec.disks.contains(*disk));
        self.servers_of(spec).iter().any(|node| disks().all(|disk| has_disk(node, disk)))
    }

    fn has_a_blocking_member(&self) -> bool {
        let mut all = self.settings.nodes.iter().filter_map(|node| self.status_of(node));
        all.any(|status| status.quorate && !status.blocking().is_empty())
    }

    fn has_a_working_member(&self) -> bool {
        let mut running = self.settings.nodes.iter().filter(|node| !self.is_paused(*node));
        running.any(|node| {
            self.machines[node.index()].node.as_ref().and_then(|core| core.followed()).is_some_and(|it| it.1)
        })
    }

    /// Lets time pass under the eyes of `truth`. `waiting`: the request of a command that waits for its answer.
    /// It is returned if none has come.
    fn watch(&mut self, length: Micros, truth: &mut Truth, mut waiting: Option<Asked>) -> Option<Asked> {
        for poll in 0..length / POLL {
            self.run_to(self.now + POLL);
            if poll % (S / POLL) == 0 {
                self.judge_health(truth);
            }
            if let Some((by, request)) = waiting
                && let Some(answer @ (Progress::Done | Progress::Failed)) = self.answer_to(by, request)
            {
                self.judge_answer(request, answer);
                waiting = None;
            }
        }
        waiting
    }

    /// In one of three worlds that can do without it, the last node is off.
    fn switch_a_spare_off(&mut self) -> Option<NodeId> {
        let spare = self.settings.nodes.iter().last()?;
        if self.options.nodes < 3 || self.services.rng.below(3) != 0 {
            return None;
        }
        self.power_off(spare);
        Some(spare)
    }

    fn draw_running_node(&mut self) -> Option<NodeId> {
        let running: Vec<NodeId> =
            self.settings.nodes.iter().filter(|it| self.is_on(*it) && !self.is_paused(*it)).collect();
        (!running.is_empty()).then(|| self.services.rng.pick(&running))
    }

    /// True if a resource has the fault on all nodes.
    fn begin_lasting(&mut self, fault: Lasting) -> bool {
        let Some(node) = self.draw_running_node() else { return false };
        let (all, disk) = (self.settings.nodes, self.services.rng.below(self.options.data_disks.into()) as usize);
        self.log(|| format!("*** {fault:?} ({node}, disk {disk})"));
        let others: Vec<NodeId> = all.iter().filter(|other| *other != node).collect();
        match fault {
            Lasting::Nothing => {}
            Lasting::Off => self.power_off(node),
            Lasting::Paused | Lasting::DiesInPause => {
                self.expect_pause(node, LASTING);
                self.run_to(self.now + S);
                if fault == Lasting::Paused { self.pause(node, true) } else { self.power_off(node) }
            }
            Lasting::DiskDead => self.unplug_disk(node, disk, true),
            Lasting::DiskDeadForAll => all.iter().for_each(|node| self.unplug_disk(node, disk, true)),
            Lasting::DiskBlip => self.unmap_disk(disk, self.now + 2 * S),
            Lasting::QdiskDeadForAll => all.iter().for_each(|node| self.unplug_qdisk(node, true)),
            Lasting::CutOff => self.cut(&[node], &others, true),
            Lasting::Unheard => others.iter().for_each(|other| self.cut_one_way(node, *other, true)),
            Lasting::NetworkDead => self.cut_network(0, true),
            Lasting::LinkCut => self.cut(&[node], &others[others.len().saturating_sub(1)..], true),
            Lasting::ForeignKey => self.set_foreign_initiator(disk, true),
            Lasting::Resource(defect) => {
                let nodes = self.services.rng.pick(&[NodeSet::of(node), all]);
                let fits = |it: &u32| !is_required(*it) && (defect != Defect::NoLink || is_endpoint(*it));
                let resources: Vec<u32> = self.settings.services.iter().flat_map(resources_of).filter(fits).collect();
                if !resources.is_empty() {
                    let resource = self.services.rng.pick(&resources);
                    self.add_defect(defect, nodes, resource, LASTING);
                }
                return nodes == all;
            }
        }
        false
    }

    fn draw_command(&mut self, spare: Option<NodeId>) -> Command {
        let Some(by) = self.draw_running_node() else { return Command::Apply };
        let named = self.draw_running_node();
        let services: Vec<ServiceId> = self.settings.services.iter().map(|spec| spec.id).collect();
        let service = self.services.rng.pick(&services);
        let request = |verb, service, node| Command::Request(by, ServiceRequest { verb, service, node, force: false });
        self.services.rng.pick(&[
            request(Verb::Restart, service, None),
            request(Verb::Move, service, None),
            request(Verb::Move, service, named),
            request(Verb::Start, service, None),
            request(Verb::Stop, service, None),
            request(Verb::Drain, ServiceId::NONE, named),
            Command::Leave(by),
            spare.map_or(Command::Leave(by), Command::Boot),
            Command::Apply,
        ])
    }

    /// The services that would stay down after a leave of this node, according to its preview.
    pub fn preview_of_leave(&self, node: NodeId) -> ServiceSet {
        self.preview(Command::Leave(node)).down
    }

    /// The other services that would stay down after a move, according to its preview. `None` if it is refused.
    pub fn preview_of_move(&self, by: NodeId, request: ServiceRequest) -> Option<ServiceSet> {
        let core = self.machines[by.index()].node.as_ref()?;
        let (status, overview, to) =
            (self.status_of(by)?, core.service_overview()?, core.may_request(request).ok()?.node?);
        let moved = ServiceStatus::new(&status, Some(&overview), overview.index(request.service)?);
        let losers = ServiceStatus::all(&status, &overview).filter(|other| other.loses_last_place_to(&moved, to));
        Some(losers.map(|other| other.index()).collect())
    }

    /// By the questions that `ui::services::requests::evacuation` asks.
    fn preview(&self, command: Command) -> Preview {
        let mut preview = Preview::default();
        let (by, node) = match command {
            Command::Request(_, request) if request.verb == Verb::Stop => {
                let index = self.settings.services.iter().position(|spec| spec.id == request.service);
                return Preview { down: index.into_iter().collect(), ..preview };
            }
            Command::Request(by, request) if request.verb == Verb::Move => {
                return Preview { down: self.preview_of_move(by, request).unwrap_or_default(), ..preview };
            }
            Command::Request(by, ServiceRequest { verb: Verb::Drain, node: Some(node), .. }) => (by, node),
            Command::Leave(node) => (node, node),
            _ => return preview,
        };
        let core = self.machines[by.index()].node.as_ref();
        let Some((status, overview)) = self.status_of(by).zip(core.and_then(|core| core.service_overview())) else {
            return preview;
        };
        for service in ServiceStatus::all(&status, &overview) {
            let is_held = service.holders().contains(node);
            let has_no_heir = is_held && service.next().is_none_or(|heir| status.blocking().contains(heir));
            preview.down.set(service.index(), has_no_heir || service.loses_last_place_with(node));
            preview.names_a_fence |= is_held && service.tainted().contains(node);
        }
        preview
    }

    /// Returns the request whose answer the command waits for.
    fn type_command(&mut self, command: Command) -> Option<Asked> {
        match command {
            Command::Request(by, request) => {
                let request = self.machines[by.index()].node.as_ref()?.may_request(request).ok()?;
                return self.request_service(by, request).then_some((by, request));
            }
            Command::Leave(node) => {
                if self.type_leave(node, Manner::IfHarmless, false) {
                    self.keep_off(node);
                }
            }
            Command::Boot(node) => self.power_on(node, 0),
            Command::Apply => {
                let number = self.make_configuration(|settings| settings.services[0].restart_window_ms += 1);
                self.settings.nodes.iter().for_each(|node| self.give_configuration(node, number));
            }
        }
        None
    }
}
