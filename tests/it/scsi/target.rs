//! The target model against its specification, tests/data/tables/scsi_target.txt.

use crate::support::scsi_table::{self, key};
use crate::support::table;
use quorate::base::PrKey;
use quorate::base::limits::KEYS_MAX;
use quorate::scsi::target::{Access, Attention, Personality, Request};
use quorate::scsi::{Capabilities, PrCommand, PrError, PrReply, Target};

/// Parses a request, including those that the product never sends.
fn request(text: &str) -> Request {
    if let Some(command) = scsi_table::command(text) {
        return Request::Pr(command);
    }
    let tokens: Vec<&str> = text.split_whitespace().collect();
    let kind = |word: &str| word.parse().expect("a type");
    match tokens[..] {
        ["register", existing, "to", new] => Request::Register { existing: key(existing), new: key(new), aptpl: false },
        ["reserve", own, "type", of] => Request::Reserve { key: key(own), kind: kind(of) },
        ["release", own, "type", of] => Request::Release { key: key(own), kind: kind(of) },
        ["clear", own] => Request::Clear { key: key(own) },
        ["preempt", own, victim, "type", of] => {
            Request::Preempt { own: key(own), victim: key(victim), kind: kind(of), abort: false }
        }
        ["preempt-abort", own, victim, "type", of] => {
            Request::Preempt { own: key(own), victim: key(victim), kind: kind(of), abort: true }
        }
        _ => panic!("{text}?"),
    }
}

/// `target ...` creates a new target, `N words` is a command of nexus N, and `N can` lists how N may access the medium.
fn answer(target: &mut Target, input: &str) -> String {
    let outcome = match input.split_once(' ').unwrap_or((input, "")) {
        ("target", options) => {
            let capabilities = Capabilities {
                ptpl_capable: !options.contains("no-ptpl"),
                ptpl_active: false,
                write_exclusive_registrants_only: true,
                slow_abort: None,
            };
            let capabilities = (!options.contains("no-capabilities")).then_some(capabilities);
            *target = Target::new(!options.contains("no-abort"), capabilities);
            if options.contains("lio") {
                *target = target.clone().on(Personality::Lio);
            }
            return String::new();
        }
        ("power-cycle", keep) => {
            target.power_cycle(keep == "keep");
            return String::new();
        }
        ("reset", _) => {
            target.reset();
            return String::new();
        }
        (nexus, words) => {
            let (initiator, session) = nexus.split_once('/').unwrap_or((nexus, "0"));
            let number = |word: &str| word.parse::<u32>().expect("a nexus");
            let nexus = number(initiator) | number(session) << 16;
            match words {
                "can" => {
                    let may = |access| target.may(nexus, access);
                    return match (may(Access::Read), may(Access::Write)) {
                        (true, true) => "read write",
                        (true, false) => "read",
                        (false, true) => "write",
                        (false, false) => "nothing",
                    }
                    .to_owned();
                }
                "session-lost" => {
                    target.raise(nexus, Attention::NexusLoss);
                    return String::new();
                }
                "resized" => {
                    target.raise(nexus, Attention::CapacityChanged);
                    return String::new();
                }
                "read" => target.access(nexus, Access::Read).map(|()| PrReply::Good),
                "write" => target.access(nexus, Access::Write).map(|()| PrReply::Good),
                words => target.execute(nexus, request(words)),
            }
        }
    };
    // Every state can be written as text and parsed again.
    assert_eq!(target.to_string().parse().as_ref(), Ok(&*target), "after {input}");
    match outcome {
        Ok(reply) => reply.to_string(),
        Err(error) => error.to_string(),
    }
}

#[test]
fn table_of_rules() {
    let mut target = Target::default();
    table::run("tests/data/tables/scsi_target.txt", |input| answer(&mut target, input));
}

#[test]
fn a_full_target_refuses_registrations() {
    let mut target = Target::default();
    let register = |nexus: u32| PrCommand::Register { key: PrKey(nexus.into()), aptpl: false };
    // Nexuses without a registration must not use up the entries needed by those that register.
    for nexus in 0..2 * KEYS_MAX as u32 {
        assert_eq!(target.execute(10_000 + nexus, PrCommand::TestUnitReady), Ok(PrReply::Good));
    }
    for nexus in 1..=KEYS_MAX as u32 {
        assert_eq!(target.execute(nexus, register(nexus)), Ok(PrReply::Good));
    }
    let full = target.clone();
    let refused = Err(PrError::IllegalRequest { asc: 0x55, ascq: 0x04 });
    assert_eq!(target.execute(9999, register(9999)), refused);
    assert_eq!(target, full, "a refusal changes nothing");
    let Ok(PrReply::Keys { keys, .. }) = target.execute(1, PrCommand::ReadKeys) else { panic!("keys") };
    assert_eq!(keys.len(), KEYS_MAX);
    // Changing a key needs no new entry.
    assert_eq!(target.execute(1, PrCommand::Register { key: PrKey(7777), aptpl: false }), Ok(PrReply::Good));
    assert_eq!(target.to_string().parse(), Ok(target));
}

#[test]
fn the_generation_wraps() {
    let text = Target::default().to_string().replace("generation 0", "generation 4294967295");
    let mut target: Target = text.parse().expect("a state");
    assert_eq!(target.execute(1, PrCommand::Register { key: PrKey(1), aptpl: false }), Ok(PrReply::Good));
    assert_eq!(target.generation(), 0);
}

/// A state with two registrants, a reservation and a unit attention, to be damaged.
fn busy_target() -> Target {
    let mut target = Target::default();
    for nexus in 1..=3 {
        let done = target.execute(nexus, PrCommand::Register { key: PrKey(u64::from(nexus) << 32 | 5), aptpl: true });
        assert_eq!(done, Ok(PrReply::Good));
    }
    let (own, victim) = (PrKey(1 << 32 | 5), PrKey(3 << 32 | 5));
    assert_eq!(target.execute(1, PrCommand::Reserve { key: own }), Ok(PrReply::Good));
    assert_eq!(target.execute(1, PrCommand::PreemptAbort { own, victim }), Ok(PrReply::Good));
    target
}

#[test]
fn a_truncated_text_is_refused() {
    let text = busy_target().to_string();
    for end in 0..text.len() - 1 {
        assert!(text[..end].parse::<Target>().is_err(), "cut at {end}:\n{}", &text[..end]);
    }
}

#[test]
fn an_inconsistent_text_is_refused() {
    let text = busy_target().to_string();
    assert!(text.parse::<Target>().is_ok());
    for (sound, unsound) in [
        ("version 1", "version 2"),
        ("reservation 5 nexus 1", "reservation 5 nexus 3"),
        ("reservation 5 nexus 1", "reservation 5 all"),
        ("reservation 5 nexus 1", "reservation 7 nexus 1"),
        ("reservation 5 nexus 1", "reservation 2 nexus 1"),
        ("nexus 2 key", "nexus 1 key"),
        ("0x200000005", "0x0"),
        ("0x200000005", "200000005"),
        ("2a/05", "2a/06"),
        ("generation 4", "generation -4"),
        ("generation 4", "generation 4 5"),
    ] {
        assert!(text.contains(sound), "{sound} is not in\n{text}");
        assert!(text.replace(sound, unsound).parse::<Target>().is_err(), "{unsound} was taken");
    }
}

#[test]
fn a_state_survives_binary_encoding() {
    let target = busy_target();
    let mut room = [0; 8192];
    let bytes = postcard::to_slice(&target, &mut room).expect("room");
    assert_eq!(postcard::from_bytes(bytes), Ok(target));
}
