//! Values of services, read from a script.

use quorate::base::directives::{Directive, ServiceRequest, Verb};
use quorate::base::service::{
    Failure, Fault, Finding, Obstacle, OnStuck, Operation, Order, Outcome, Plan, Record, ServiceReport, State,
};
use quorate::base::{Directives, NodeId, ServiceId, ServiceSet, ViewId};
use quorate::config::service::{Kind, Resources, Services};
use quorate::config::{Resource, Service};
use quorate::wire::ServicesReport;

use crate::input::Input;

const NAMES: [&str; 3] = ["web", "db", "mail"];

/// Three services with different rules, each of a unit and a port. The unit of the last one is exclusive, so a stop
/// that names a node is a repair of that service.
pub fn configured() -> Services {
    let resource = |kind| Resource {
        kind,
        start_ms: 1000,
        stop_ms: 1000,
        check_ms: 500,
        check_timeout_ms: 1000,
        check: None,
        trust_stop: false,
        exclusive: None,
        monitor_link: None,
        optional: false,
    };
    let mut services = Services::NONE;
    for (index, name) in (0u16..).zip(NAMES) {
        let unit = Kind::Unit(format!("{name}.service").as_str().try_into().expect("short"));
        let unit = Resource { exclusive: (index == 2).then_some(true), ..resource(unit) };
        assert!(services.push(&Service {
            name: name.try_into().expect("short"),
            nodes: (1..=index as u8).filter_map(NodeId::new).collect(),
            failback: index == 2,
            apart_from: if index == 2 { ServiceSet::of(1) } else { ServiceSet::EMPTY },
            prefer_apart_from: ServiceSet::EMPTY,
            disks: None,
            restarts: index,
            restart_window_ms: 10_000,
            resources: Resources::of(&[unit, resource(Kind::Port(8000 + index))]).expect("two fit"),
        }));
    }
    services
}

/// Mostly a configured service.
fn service(input: &mut Input<'_>) -> ServiceId {
    match input.u8() {
        byte @ 0xf0.. => ServiceId(u16::from(byte & 0xf)),
        byte => ServiceId::of(NAMES[usize::from(byte) % NAMES.len()]),
    }
}

fn node(input: &mut Input<'_>) -> Option<NodeId> {
    NodeId::new(input.pick(&[0, 1, 2, 3, 64]))
}

pub fn request(input: &mut Input<'_>) -> ServiceRequest {
    ServiceRequest { verb: input.pick(&Verb::ALL), service: service(input), node: node(input), force: input.flag() }
}

pub fn directives(input: &mut Input<'_>) -> Directives {
    let mut directives = Directives::NONE;
    directives.set(service(input), Directive { moved_to: node(input), ..Directive::NONE });
    while let Some(by) = node(input) {
        directives.amend(by, request(input));
    }
    directives
}

fn fault(input: &mut Input<'_>) -> Fault {
    let code = input.peek();
    input.pick(&[
        Fault::TimedOut,
        Fault::WriteHangs,
        Fault::NoLink,
        Fault::NotRunning,
        if code & 0x80 == 0 { Fault::Upgraded } else { Fault::Written },
        Fault::Exit(code),
        Fault::Errno(code),
    ])
}

pub fn outcome(input: &mut Input<'_>) -> Outcome {
    match input.u8() {
        ..0xa0 => Outcome::Done,
        0xa0..0xa4 => Outcome::DoneWithErrorMark,
        0xa4..0xa8 => Outcome::Warning(fault(input)),
        0xa8..0xb0 => Outcome::DoneAfterIoError,
        0xb0..0xb8 => Outcome::Found,
        0xb8..0xc0 => Outcome::FoundExclusive,
        _ => Outcome::Failed(fault(input)),
    }
}

fn service_report(input: &mut Input<'_>) -> ServiceReport {
    use State::{Found, Running, Starting, Stopped, Stopping, Stuck, Unknown};
    let state = input.pick(&[Stopped, Unknown, Found, Starting, Running, Stopping, Stuck]);
    if !input.flag() {
        return ServiceReport { state, ..ServiceReport::default() };
    }
    let operation = input.pick(&[Operation::Probe, Operation::Start, Operation::Check, Operation::Stop]);
    let failure = Failure { resource: input.u8(), operation, fault: fault(input) };
    let obstacles =
        [Obstacle::Booting, Obstacle::NoDisk(input.peek()), Obstacle::Apart(service(input)), Obstacle::Failed(failure)];
    ServiceReport {
        state,
        busy: input.flag(),
        obstacle: input.flag().then(|| input.pick(&obstacles)),
        failure: input.flag().then_some(failure),
        give_ups: input.u8(),
        on_stuck: input.pick(&[OnStuck::ResetOnce, OnStuck::Ask, OnStuck::Reset]),
        tainted: input.peek() & 0x80 != 0,
        was_here: input.flag(),
        is_displaced: input.peek() & 0x10 != 0,
        was_well: input.flag(),
        has_writer: input.peek() & 0x18 == 0x18,
        overdue: input.flag().then(|| input.u8()),
        awaits_check: input.peek() & 0x20 != 0,
        error_mark: (input.peek() & 0x40 != 0).then(|| input.peek()),
        warning: (input.peek() & 0x20 != 0).then_some(failure),
        finding: input.flag().then(|| Finding {
            resource: input.u8(),
            exclusive: input.flag(),
            confirmed: input.flag(),
            in_order: input.flag(),
        }),
        record: input.pick(&[Record::HasRun, Record::Untried, Record::RunsForADay]),
    }
}

/// A report under this view, for this plan or a later one.
pub fn report(input: &mut Input<'_>, view: ViewId, version: u32, mut plan: Plan) -> ServicesReport {
    if input.flag() {
        plan.number = plan.number.saturating_add(input.pick(&[1, 1, 2, u32::MAX]));
        let other = input.pick(&[Order::Keep, Order::Stop]);
        plan.orders[usize::from(input.below(4))] = node(input).map_or(other, Order::Run);
    }
    let on = |index| if index < NAMES.len() { service_report(input) } else { ServiceReport::default() };
    let services = std::array::from_fn(on);
    let outdated = input.flag().then(|| (service(input), State::Stuck));
    ServicesReport { view, version, plan, services, outdated, request: input.flag().then(|| request(input)) }
}
