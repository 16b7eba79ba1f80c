//! The core: any order of well-typed events. It must not panic, exceed the capacity for actions, or fail to settle in a
//! step.
//!
//! A peer that has the cluster's key but sends false messages is outside the fault model. Even so, its messages must
//! not crash an agent.

use quorate::api::socket;
use quorate::base::view::Incarnations;
use quorate::base::{Change, DiskSet, Incarnation, NodeId, NodeSet, Nonce, Phase, Proposal, Term, View, ViewId};
use quorate::cluster::event::{FailedStart, Score, System};
use quorate::cluster::{Boot, Event, Node, Settings};
use quorate::config::{Cluster, Demand, check};
use quorate::disk::{DiskError, HeaderFault, HeaderInfo, NodeFlags, SlotRead};
use quorate::scsi::{Capabilities, Target};
use quorate::ui::render::render;
use quorate::ui::{Form, Topic};
use quorate::wire::{EvictionRequest, Heartbeat, Message};

use crate::console::{cluster, with_snapshot};
use crate::driver::Driver;
use crate::input::Input;
use crate::services;
use crate::values::{self, DISKS, SERVICES, node_id};

/// The approximate number of steps per input. Longer sequences are not found by random search.
const STEPS_MAX: u32 = 800;

/// Runs a script of events on one node of a cluster, which the script also describes.
pub fn core(bytes: &[u8]) {
    play(bytes);
}

fn play(bytes: &[u8]) -> Driver {
    let mut input = Input::new(bytes);
    let cluster = chosen(&mut input);
    let settings = Settings::from_cluster(&cluster);
    let capable = Capabilities {
        ptpl_capable: input.flag(),
        ptpl_active: false,
        write_exclusive_registrants_only: true,
        slow_abort: None,
    };
    let target = Target::new(input.flag(), Some(capable));
    let boot = Boot {
        node: node_id(1 + input.below(2)),
        nonce: Nonce(0x1111),
        boot_id: 1,
        clock_s: [7, 0, 1_795_000_000, u32::MAX - 1][usize::from(input.below(4))],
        random: 1,
    };
    let disks = settings.data_disks.indices().iter().count();
    let mut driver = Driver::new(Node::new(settings, boot, 0), vec![target; disks]);
    while !input.is_empty() && driver.steps < STEPS_MAX {
        event(&mut input, &mut driver);
    }
    shown(&driver, &cluster);
    driver
}

fn chosen(input: &mut Input<'_>) -> Cluster {
    let mut chosen = cluster([2, 3, 5, 3, 5, 3, 5, 64][usize::from(input.below(8))]);
    let odd = input.u8();
    let is = |bit: u8| odd & (1 << bit) != 0;
    if is(0) {
        chosen.qdisk = None;
        chosen.wait_for_all = is(1);
    }
    if is(2) {
        chosen.fencing.abort = Demand::Preferred;
        chosen.fencing.persist = Demand::Preferred;
    }
    for name in ["/dev/sdc", "/dev/sdd", "/dev/sde"].into_iter().take(usize::from(odd >> 3 & 3)) {
        let disk = quorate::config::DataDisk { id: None, wwid: None, device: name.try_into().expect("short") };
        chosen.data.push(disk).expect("four fit");
    }
    if is(5) {
        chosen.nodes[0].votes = 0;
    }
    if is(6) {
        chosen.services = services::configured();
    }
    if check::cluster(&chosen).is_err() {
        chosen.nodes[0].votes = 1;
    }
    assert_eq!(check::cluster(&chosen), Ok(()));
    chosen
}

fn event(input: &mut Input<'_>, driver: &mut Driver) {
    if input.skip(SERVICES) {
        return service_event(input, driver);
    }
    if input.skip(DISKS) {
        let event = match input.flag() {
            true if input.peek() & 0x80 != 0 => Event::WritesGivenUp(input.u8() & 0x7f),
            true => Event::GiveUp(input.u8()),
            false => Event::Withdrawn(values::disks(input)),
        };
        return driver.step(event);
    }
    let peer = peer(input, driver);
    let disk = usize::from(input.u8()) % driver.targets.len();
    match input.below(24) {
        0 | 1 => {
            driver.now_ms = driver.node.deadline_ms().min(driver.now_ms + 600_000);
            driver.step(Event::Tick);
        }
        2 => {
            driver.now_ms += u64::from(input.u8()) * 10;
            driver.step(Event::Tick);
        }
        // The clock jumps forward, as after a pause, or backward.
        3 => match input.u8() {
            back @ 0xf0.. => driver.now_ms = driver.now_ms.saturating_sub(back.into()),
            on => driver.now_ms += u64::from(on) * 1000,
        },
        4 => all_send_heartbeats(input, driver),
        5 => {
            let beat = Message::Heartbeat(beat(input, driver));
            let message = match input.u8() {
                ..0xe0 => beat,
                byte => Message::Greeting {
                    known_incarnation: Incarnation(u32::from(byte & 7)),
                    seen_ms_ago: (byte & 8 != 0).then_some(u32::from(byte)),
                },
            };
            driver.receive(peer, &message);
        }
        6..=8 => all_reply(input, driver),
        9 | 10 => {
            let message = values::message(input);
            driver.receive(peer, &message);
        }
        11 => {
            let (incarnation, nonce) = &mut driver.incarnations[peer.index()];
            match input.u8() {
                0xff => *incarnation = values::incarnation(input),
                byte => incarnation.0 = incarnation.0.saturating_add(u32::from(byte & 3)),
            }
            *nonce = Nonce(u64::from(input.u8() & 3) + u64::from(incarnation.0));
        }
        12..=14 => _ = driver.finish_qdisk(None),
        15 => {
            let error = [DiskError::Io, DiskError::Stale, DiskError::Absent][usize::from(input.below(3))];
            driver.finish_qdisk(Some(error));
        }
        16..=18 => _ = (0..driver.targets.len()).all(|disk| driver.finish_pr(disk, None)),
        19 => {
            let outcome = if input.flag() { Ok(values::pr_reply(input)) } else { Err(values::pr_error(input)) };
            driver.finish_pr(disk, Some(outcome));
        }
        20 => {
            let (nexus, command) = (u32::from(1 + input.below(3)), values::command(input));
            _ = driver.targets[disk].execute(nexus, command);
        }
        21 => change_disk(input, driver, peer),
        22 => stale(input, driver, disk),
        _ => match input.u16() {
            0xa000..=0xdfff => lockspaces(input, driver, peer),
            0x9f00..=0x9fff => driver.step(Event::Fence(values::node(input))),
            0x9eb0..=0x9ebf => driver.step(Event::Dismiss),
            0x9ec0..=0x9eef => driver.step(Event::ExpectPause(input.u32())),
            0x9ef0..=0x9eff => driver.step(Event::Leave),
            sum => driver.step(Event::Score(Score { sum, passed_ms: (sum % 2 == 0).then_some(u64::from(sum)) })),
        },
    }
}

/// Events of the node's own kernel, orders of the coordinator, and reports of members.
fn lockspaces(input: &mut Input<'_>, driver: &mut Driver, peer: NodeId) {
    let name = values::lockspace_name(input);
    // Mostly with the view that the node follows, because others are refused at once.
    let view = driver.node.status(driver.now_ms).view.map_or(ViewId::ZERO, |(view, _)| view.id);
    let change = |input: &mut Input<'_>| match input.u8() {
        0xe0.. => values::change(input),
        byte => Change { view, number: u32::from(byte & 7) },
    };
    match input.below(8) {
        0 => driver.step(Event::LockspaceOnline(name)),
        1 => driver.step(Event::LockspaceOffline { name, failed: false }),
        2 if input.peek() & 0x80 != 0 => {
            driver.step(Event::LockspaceUnfenced { name, is_unfenced: input.u8() & 1 != 0 })
        }
        2 => driver.step(Event::LockspaceGone(name)),
        3 | 4 => {
            let result = if input.u8() < 0xc0 { Ok(()) } else { Err(values::lockspace_error(input)) };
            driver.finish_lockspace(result);
        }
        5 => {
            let message =
                Message::LockspaceOrder { change: change(input), name, order: values::lockspace_order(input) };
            driver.receive(peer, &message);
        }
        6 => {
            let coordinator = view.term.node.filter(|node| *node != driver.node.id()).unwrap_or(peer);
            let message =
                Message::LockspaceOrder { change: change(input), name, order: values::lockspace_order(input) };
            driver.receive(coordinator, &message);
        }
        _ => {
            let view = change(input).view;
            let (version, lockspaces) = (u32::from(input.u8()), values::lockspace_reports(input));
            // High versions come in pages, also in impossible ones.
            let (index, count) = if version < 128 { (0, 1) } else { (input.below(10), input.below(10)) };
            driver.receive(
                peer,
                &Message::Lockspaces(quorate::wire::LockspacesPage { view, version, index, count, lockspaces }),
            );
        }
    }
}

/// Events of the node's system, operator and resources, and reports of members.
fn service_event(input: &mut Input<'_>, driver: &mut Driver) {
    match input.below(8) {
        0 => driver.step(Event::System(input.pick(&[
            System::Up,
            System::Booting,
            System::ShuttingDown,
            System::RootFails,
        ]))),
        1 => driver.step(Event::ServiceRequest(services::request(input))),
        2 | 3 => driver.finish_resource(services::outcome(input)),
        4 => {
            let service = services::request(input).service;
            let spec = driver.node.supervised().map(|it| it.spec).find(|spec| spec.id == service);
            let resources_digest = spec.map_or(0, |spec| spec.resources_digest);
            driver.step(Event::StartFailedBefore(FailedStart { service, resources_digest }));
        }
        _ => {
            let followed = driver.node.service_overview().map(|overview| (overview.view.id, overview.plan));
            let (view, plan) = followed.unwrap_or((ViewId::ZERO, Default::default()));
            let others = driver.node.settings().nodes.without(NodeSet::of(driver.node.id()));
            let report = services::report(input, view, driver.steps, plan);
            others
                .without(values::nodes(input))
                .iter()
                .for_each(|peer| driver.receive(peer, &Message::Services(report)));
        }
    }
}

/// A configured node other than this one.
fn peer(input: &mut Input<'_>, driver: &Driver) -> NodeId {
    let me = driver.node.id();
    let wanted = values::node(input);
    let others = driver.node.settings().nodes.without(NodeSet::of(me));
    if others.contains(wanted) { wanted } else { others.first().expect("two nodes at least") }
}

/// A heartbeat that echoes the latest message, from the same view.
fn beat(input: &mut Input<'_>, driver: &Driver) -> Heartbeat {
    if input.u8() >= 0xe0 {
        return values::heartbeat(input);
    }
    let status = driver.node.status(driver.now_ms);
    let (committed, active) =
        status.view.map_or((ViewId::ZERO, false), |(view, phase)| (view.id, phase == Phase::Active));
    Heartbeat {
        number: (driver.now_ms + 1) as u32,
        echo: driver.number,
        known_incarnation: Incarnation::NONE,
        promised: status.promised,
        committed,
        active,
        acked_view: committed,
        reachable: driver.node.settings().nodes,
        score: u16::MAX,
        flags: NodeFlags::from_bits_retain(input.u16()),
        config: driver.node.settings().stamp(),
        staged: quorate::base::ConfigStamp::NONE,
        lockspaces: (input.peek() & 3).into(),
        returned_keys: quorate::base::NodeSet((input.peek() >> 4).into()),
        intends_to_leave: input.peek() & 4 != 0,
        misses_large_frames: input.peek() & 8 != 0,
        disks: values::disk_report(input),
        eviction_request: input
            .flag()
            .then(|| EvictionRequest { node: values::node(input), incarnation: values::incarnation(input) }),
    }
}

fn all_send_heartbeats(input: &mut Input<'_>, driver: &mut Driver) {
    let beat = Message::Heartbeat(beat(input, driver));
    let absent = values::nodes(input);
    let others = driver.node.settings().nodes.without(NodeSet::of(driver.node.id()));
    for peer in others.iter().filter(|peer| !absent.contains(*peer)) {
        driver.receive(peer, &beat);
    }
}

/// All receivers of a request reply to it as a peer would, or almost.
fn all_reply(input: &mut Input<'_>, driver: &mut Driver) {
    for _ in 0..=input.below(4) {
        let Some((to, asked)) = driver.asked.pop_front() else { return };
        for peer in to.iter() {
            if let Some(answer) = answer(input, driver, peer, &asked) {
                driver.receive(peer, &answer);
            }
        }
    }
}

fn answer(input: &mut Input<'_>, driver: &Driver, from: NodeId, asked: &Message) -> Option<Message> {
    let flags = values::flags(input);
    Some(match *asked {
        Message::Prepare { term } => match input.u8() {
            0xf0.. => Message::Refuse { term, promised: values::term(input) },
            byte => {
                let accepted = (byte >= 0xc0).then(|| values::proposal(input));
                Message::Promise { term, accepted, phase: values::phase(input), flags }
            }
        },
        Message::Promise { term, accepted, .. } => {
            let base = accepted.map(|proposal| proposal.view);
            let view = successor(input, driver, from, term, base);
            Message::Accept { round: 1, proposal: Proposal { view, base } }
        }
        Message::Accept { round, proposal } => match input.u8() {
            0xf0.. => Message::Refuse { term: proposal.view.id.term, promised: values::term(input) },
            _ => Message::Accepted { round, id: proposal.view.id, flags },
        },
        Message::Accepted { id, .. } => {
            let view = successor(input, driver, from, id.term, None);
            Message::Commit { view: View { id, ..view }, phase: values::phase(input) }
        }
        Message::Commit { view, .. } if input.u8() < 0xc0 => {
            Message::Ack { id: view.id, lockspaces: (input.peek() & 3).into() }
        }
        Message::Commit { view, .. } => Message::Registered { id: view.id, nonce: Nonce(1) },
        Message::Registered { id, nonce } => Message::JoinAnswer { id, nonce },
        _ => return None,
    })
}

/// A view that this peer could propose.
fn successor(input: &mut Input<'_>, driver: &Driver, from: NodeId, term: Term, base: Option<View>) -> View {
    let mut incarnations = base.map_or(Incarnations::NONE, |base| base.incarnations);
    let nodes = driver.node.settings().nodes;
    for node in nodes.iter() {
        let me = node == driver.node.id();
        incarnations.raise(node, if me { driver.node.incarnation() } else { driver.incarnations[node.index()].0 });
    }
    let out = values::nodes(input);
    let members = nodes.without(if input.flag() { out } else { NodeSet::EMPTY }).union(NodeSet::of(from));
    View {
        id: ViewId { term, sequence: values::number(input) },
        members,
        victims: out.without(members),
        reregister: values::nodes(input).intersection(members),
        cleared_disks: DiskSet(input.u8().into()),
        disks: values::disk_changes(input),
        forgotten: NodeSet::EMPTY,
        incarnations,
        holds_qdisk: input.flag(),
        qdisk_uuid: 1,
        config: driver.node.settings().stamp(),
        config_before: quorate::base::ConfigStamp::NONE,
        directives: values::directives(input),
    }
}

/// Another node writes to the quorum disk, or the disk changes.
fn change_disk(input: &mut Input<'_>, driver: &mut Driver, peer: NodeId) {
    let whose = if input.u8() < 0xe0 { peer } else { driver.node.id() };
    let image = &mut driver.image;
    match input.below(8) {
        0 => image.slots[whose.index()] = SlotRead::Empty,
        1 => image.slots[whose.index()] = SlotRead::Unreadable,
        2 => {
            image.header = match input.below(4) {
                0 => Err(HeaderFault::Corrupt),
                1 => Err(HeaderFault::NotAQdisk),
                _ => Ok(HeaderInfo { uuid: 1 + u128::from(input.u8() & 1), adopted: input.flag() }),
            };
        }
        _ => {
            image.slots[whose.index()] = SlotRead::Valid(values::slot(input, whose));
        }
    }
}

/// Replies to operations that are not in progress.
fn stale(input: &mut Input<'_>, driver: &mut Driver, disk: usize) {
    let image = driver.image.clone();
    let off = 1 + u64::from(input.u8());
    match input.below(3) {
        0 => driver.step(Event::QdiskWritten { op: driver.qdisk_op + off, result: Ok(()) }),
        1 => driver.step(Event::QdiskRead { op: driver.qdisk_op.wrapping_sub(off), result: Ok(&image) }),
        _ => {
            let op = driver.pr_ops[disk] + off;
            driver.step(Event::PrDone { disk: input.u8(), op, outcome: Ok(values::pr_reply(input)) });
        }
    }
}

/// Checks that every state can be displayed within the available space, and that the JSON output is valid.
fn shown(driver: &Driver, cluster: &Cluster) {
    with_snapshot(&driver.node, &driver.log, cluster, driver.now_ms, |snapshot| {
        for topic in Topic::ALL {
            let mut out = Box::new(heapless::String::<{ socket::ANSWER_BYTES_MAX }>::new());
            render(topic, Form::Text, snapshot, &mut *out).expect("it fits");
            out.clear();
            render(topic, Form::Json, snapshot, &mut *out).expect("it fits");
            let json: serde_json::Value = serde_json::from_str(&out).expect("the output is valid JSON");
            assert_eq!(json["kind"], topic.as_str());
        }
    });
}

#[cfg(test)]
mod tests {
    /// Random search does not find the way to an active view with services by itself.
    #[test]
    fn the_seed_for_services_starts_resources() {
        assert!(super::play(&crate::seeds::services()).starts >= 4);
    }
}
