//! NVMe reservations: the bytes of commands and reports, and the rules of registration.

use quorate::base::PrKey;
use quorate::scsi::nvme::Namespace;
use quorate::scsi::nvme::command::Status;
use quorate::scsi::target::{Access, Personality, Request};
use quorate::scsi::{Capabilities, PrCommand, PrError, PrOutcome, PrReply};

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
    }
}

#[test]
fn an_unknown_status_may_mean_that_the_command_was_executed() {
    assert_eq!(Status::new(0x4083).result(), Err(PrError::ReservationConflict));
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
