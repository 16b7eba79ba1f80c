//! NVMe reservations: the bytes of commands and reports, and the rules of registration.

use quorate::base::PrKey;
use quorate::scsi::nvme::Namespace;
use quorate::scsi::nvme::command::{Opcode, Status};
use quorate::scsi::target::{Access, Personality, Request};
use quorate::scsi::{Capabilities, PrCommand, PrError, PrOutcome, PrReply, SlowAbort};

const A: PrKey = PrKey(0x5_63d2_0001);
const B: PrKey = PrKey(0x7_63d2_0002);

fn namespace() -> Namespace {
    Namespace { capabilities: Capabilities::default(), host: None }
}

#[test]
fn commands_have_the_bytes_of_the_specification() {
    let (a, b, none) = ("0100d26305000000", "0200d26307000000", "0000000000000000");
    for (request, want) in [
        (PrCommand::Register { key: A, aptpl: true }.into(), format!("0d c0000000 {none}{a}")),
        (PrCommand::Unregister { key: A, aptpl: false }.into(), format!("0d 00000001 {a}{none}")),
        (Request::Register { existing: A, new: PrKey(0), aptpl: false }, format!("0d 00000001 {a}{none}")),
        (PrCommand::Confirm { key: A, aptpl: false }.into(), format!("0d 00000002 {a}{a}")),
        (PrCommand::Reserve { key: A }.into(), format!("11 00000300 {a}{none}")),
        (PrCommand::Preempt { own: A, victim: B }.into(), format!("11 00000301 {a}{b}")),
        (PrCommand::PreemptAbort { own: A, victim: B }.into(), format!("11 00000302 {a}{b}")),
        (Request::Release { key: A, kind: 7 }, format!("15 00000500 {a}")),
        (Request::Clear { key: A }, format!("15 00000001 {a}")),
    ] {
        let mut sent = Vec::new();
        let outcome = namespace().ask(request, &mut |command, data| {
            let data: String = data.iter().map(|byte| format!("{byte:02x}")).collect();
            sent.push(format!("{:02x} {:08x} {data}", command.opcode as u8, command.cdw10));
            Some(Status::SUCCESS)
        });
        assert_eq!((outcome, sent), (Ok(PrReply::Good), vec![want]), "{request:?}");
    }
}

/// The answer to a command if the report has these bytes at these offsets, and zeros elsewhere.
fn read(command: PrCommand, extended: bool, bytes: &[(usize, u8)]) -> String {
    let outcome = namespace().ask(command.into(), &mut |command, data| {
        // The length is in dwords, counted from 0. With a shorter one, keys would be missing.
        assert_eq!((command.cdw10 as usize + 1) * 4, data.len());
        bytes.iter().for_each(|&(at, byte)| data[at] = byte);
        Some(Status::new(if command.cdw11 == u32::from(extended) { 0 } else { 0x4018 }))
    });
    outcome.map_or_else(|error| error.to_string(), |reply| reply.to_string())
}

#[test]
fn reports_are_decoded_in_both_formats() {
    let (first, second) = (PrKey(0xa1), PrKey(0xb2));
    let header = [(0, 9), (4, 3), (5, 2)];
    for (extended, entries) in [(true, [(72, 0xa1), (130, 1), (136, 0xb2)]), (false, [(40, 0xa1), (50, 1), (64, 0xb2)])]
    {
        let report = [header, entries].concat();
        assert_eq!(read(PrCommand::ReadKeys, extended, &report), format!("generation 9 keys {first} {second}"));
        let reservation = read(PrCommand::ReadReservation, extended, &report);
        assert_eq!(reservation, format!("generation 9 reservation type 5 key {second}"));
        assert_eq!(read(PrCommand::ReadReservation, extended, &header), "malformed answer");
        assert_eq!(read(PrCommand::ReadKeys, extended, &[(5, 128)]), "too many keys");
        assert!(read(PrCommand::ReadKeys, extended, &[(5, 127)]).starts_with("generation 0 keys"));
        assert_eq!(read(PrCommand::ReadReservation, extended, &[]), "generation 0 reservation none");
        let for_all = format!("generation 0 reservation type 7 key {}", PrKey(0));
        assert_eq!(read(PrCommand::ReadReservation, extended, &[(4, 5)]), for_all);
        let persists = [0, 1].map(|ptpls| read(PrCommand::ReportCapabilities, extended, &[(9, ptpls)]));
        assert_eq!(persists, ["capabilities -", "capabilities ptpl_active"]);
    }
}

#[test]
fn an_unknown_status_may_mean_that_the_command_was_executed() {
    assert_eq!(Status::new(0x4083).result(), Err(PrError::ReservationConflict));
    for field in [0x001, 0x002, 0x00b, 0x082] {
        assert!(Status::new(field).result().is_err_and(|error| !error.outcome_unknown()), "{field:#x}");
    }
    for field in [0x006, 0x007, 0x370, 0x371, 0x183] {
        assert!(Status::new(field).result().is_err_and(PrError::outcome_unknown), "{field:#x}");
    }
}

#[test]
fn a_host_replaces_its_earlier_key_but_not_that_of_another_node() {
    const GOOD: PrOutcome = Ok(PrReply::Good);
    for personality in [Personality::Nvme, Personality::Nvmet] {
        let mut target = personality.target();
        let mut register = |host, key| target.ask(host, PrCommand::Register { key, aptpl: false });
        let rebooted = PrKey(B.0 + (1 << 32));
        assert_eq!([register(1, A), register(2, B), register(2, rebooted)], [GOOD; 3]);
        assert_eq!(register(1, PrKey(0x9_63d2_0003)), Err(PrError::SharedHostId));
        assert_eq!(target.registrations().collect::<Vec<_>>(), [(1, A), (2, rebooted)]);
        let confirm = PrCommand::Confirm { key: A, aptpl: false };
        assert_eq!([target.ask(1, confirm), target.ask(2, confirm)], [GOOD, Err(PrError::ReservationConflict)]);
        assert_eq!(target.ask(1, PrCommand::Reserve { key: A }), GOOD);
        assert_eq!(target.ask(2, PrCommand::Unregister { key: rebooted, aptpl: false }), GOOD);
        assert!(!target.may(2, Access::Write));
    }
}

/// Sends a command to a namespace whose commands other than reports get these statuses in turn. Its report lists key B
/// of host 2, and key A of host 1. Returns the outcome and the number of such commands.
fn scripted(namespace: Namespace, command: PrCommand, statuses: &[Option<Status>]) -> (PrOutcome, usize) {
    let mut sent = 0;
    let outcome = namespace.ask(command.into(), &mut |command, data| {
        if command.opcode != Opcode::Report {
            sent += 1;
            return statuses[sent - 1];
        }
        (data[5], data[9]) = (2, 1);
        for (entry, (key, host)) in data[64..].chunks_mut(64).zip([(B, 2), (A, 1)]) {
            entry[8..16].copy_from_slice(&key.0.to_le_bytes());
            entry[16..32].fill(host);
        }
        Some(Status::SUCCESS)
    });
    (outcome, sent)
}

#[test]
fn a_confirm_needs_the_key_under_the_identifier_of_this_host() {
    for (host, key, is_ours) in [(1, A, true), (1, B, false), (2, A, false), (3, A, false)] {
        let namespace = Namespace { host: Some([host; 16]), ..namespace() };
        let want = if is_ours { Ok(PrReply::Good) } else { Err(PrError::ReservationConflict) };
        assert_eq!(scripted(namespace, PrCommand::Confirm { key, aptpl: true }, &[]), (want, 0), "{host} {key}");
    }
}

#[test]
fn only_the_probe_of_the_abort_on_linux_is_not_sent() {
    for (in_order, victim, sent) in [(true, A, 0), (true, B, 1), (false, A, 1)] {
        let capabilities = Capabilities { slow_abort: Some(SlowAbort::new(5, in_order)), ..Capabilities::default() };
        let (namespace, abort) = (Namespace { capabilities, host: None }, PrCommand::PreemptAbort { own: A, victim });
        assert_eq!(scripted(namespace, abort, &[Some(Status::CONFLICT)]), (Err(PrError::ReservationConflict), sent));
    }
}

#[test]
fn a_registration_has_an_unknown_result_only_if_its_key_may_have_landed() {
    let (register, conflict) =
        (PrCommand::Register { key: PrKey(A.0 + (1 << 32)), aptpl: true }, Some(Status::CONFLICT));
    assert_eq!(scripted(namespace(), register, &[conflict, None]), (Err(PrError::Busy), 2));
    assert_eq!(scripted(namespace(), register, &[conflict, conflict, None]), (Err(PrError::Transport), 3));
    assert_eq!(scripted(namespace(), register, &[conflict; 3]), (Err(PrError::Busy), 3));
}
