//! Compares the target model with a real target: both execute the same random commands, and must return the same
//! results and have the same state after each.
//!
//! The test needs root, and a logical unit with four paths that are separate I_T nexuses:
//! `QUORATE_PR_DISKS=/dev/sda,/dev/sdb,/dev/sdc,/dev/sdd cargo test --test scsi_differential`. **It removes all
//! reservations and overwrites the first block.** Without the variable it tests nothing, and says so. `cargo xtask vm
//! run pr --target lio|tgt|istgt|nvmet` creates such disks. `QUORATE_PR_TARGET` selects the known deviations
//! (`scsi_deviations`); `QUORATE_PR_SEED` and `QUORATE_PR_ROUNDS` select another sequence of commands.
//!
//! All paths but the last send commands. The last one reads keys and reservation after each command. A command that
//! returns a unit attention is repeated on both sides, and the attentions are compared separately. After a difference
//! in state both sides are reset, so that one deviation is not counted repeatedly.

mod scsi_deviations;

use std::collections::BTreeMap;
use std::env;
use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};

use quorate::base::PrKey;
use quorate::drv::disk::block::AlignedBuf;
use quorate::drv::disk::nvme::NvmeDisk;
use quorate::drv::sys::{Transfer, sg_io};
use quorate::scsi::cdb::KEYS_BYTES_MAX;
use quorate::scsi::target::{Access, Personality, Request};
use quorate::scsi::{Capabilities, PrCommand, PrError, PrOutcome, PrReply, Target, abort_probe, knows_abort, outcome};
use scsi_deviations::{Ask, DEVIATIONS, Difference, Seen, State};

const TIMEOUT_MS: u32 = 20_000;
const BLOCK_BYTES: usize = 512;
/// More attentions than there are kinds. A target that returns more never stops.
const ATTENTIONS_MAX: usize = 10;
const TYPES: [u8; 6] = [1, 3, 5, 6, 7, 8];

/// One path to the real logical unit. Commands to an NVMe namespace go through the product's driver.
struct Path(File, Option<NvmeDisk>);

impl Path {
    fn open(path: &str) -> std::io::Result<Path> {
        let file = File::options().read(true).write(true).custom_flags(libc::O_DIRECT).open(path)?;
        Ok(Path(file, NvmeDisk::open(path.as_ref())?))
    }

    fn ask(&self, ask: Ask) -> PrOutcome {
        let mut block = AlignedBuf::zeroed(4096);
        let done = match (&self.1, ask) {
            (None, _) => return self.ask_scsi(ask),
            (Some(namespace), Ask::Pr(request)) => return namespace.ask(request),
            (Some(_), Ask::Block(Access::Read)) => self.0.read_exact_at(&mut block, 0),
            (Some(_), Ask::Block(Access::Write)) => self.0.write_all_at(&block, 0),
        };
        done.map(|()| PrReply::Good).map_err(|error| match error.raw_os_error() {
            Some(libc::EBADE) => PrError::ReservationConflict,
            _ => PrError::Transport,
        })
    }

    fn send(&self, cdb: &[u8], transfer: Transfer<'_>, read_as: &PrCommand) -> PrOutcome {
        let done = sg_io(self.0.as_fd(), cdb, transfer, TIMEOUT_MS).expect("SG_IO");
        outcome(read_as, done.status, done.host_status, done.driver_status, done.sense(), &[])
    }

    fn read(&self, cdb: &[u8], bytes: usize, read_as: &PrCommand) -> PrOutcome {
        let mut room = [0; KEYS_BYTES_MAX];
        let done = sg_io(self.0.as_fd(), cdb, Transfer::In(&mut room[..bytes]), TIMEOUT_MS).expect("SG_IO");
        let data = &room[..done.transferred];
        outcome(read_as, done.status, done.host_status, done.driver_status, done.sense(), data)
    }

    fn out(&self, service: u8, kind: u8, own: PrKey, other: PrKey, aptpl: bool) -> PrOutcome {
        let mut list = [0; 24];
        list[..8].copy_from_slice(&own.0.to_be_bytes());
        list[8..16].copy_from_slice(&other.0.to_be_bytes());
        list[20] = u8::from(aptpl);
        self.send(&[0x5f, service, kind, 0, 0, 0, 0, 0, 24, 0], Transfer::Out(&list), &PrCommand::TestUnitReady)
    }

    fn ask_scsi(&self, ask: Ask) -> PrOutcome {
        let none = PrKey(0);
        let test = PrCommand::TestUnitReady;
        let [high, low] = (KEYS_BYTES_MAX as u16).to_be_bytes();
        let read = |service, as_what| self.read(&[0x5e, service, 0, 0, 0, 0, 0, high, low, 0], KEYS_BYTES_MAX, as_what);
        match ask {
            Ask::Pr(Request::Pr(command)) => match command {
                PrCommand::TestUnitReady => self.send(&[0; 6], Transfer::None, &test),
                PrCommand::Identify => unreachable!("not drawn: each target has a name of its own"),
                PrCommand::ReadKeys => read(0, &command),
                PrCommand::ReadReservation => read(1, &command),
                PrCommand::ReportCapabilities => read(2, &command),
                PrCommand::ReadFullStatus => read(3, &command),
                PrCommand::Register { key, aptpl } => self.out(6, 0, none, key, aptpl),
                PrCommand::Confirm { key, aptpl } => self.out(0, 0, key, key, aptpl),
                PrCommand::Unregister { key, aptpl } => self.out(0, 0, key, none, aptpl),
                PrCommand::Reserve { key } => self.out(1, 5, key, none, false),
                PrCommand::Preempt { own, victim } => self.out(4, 5, own, victim, false),
                PrCommand::PreemptAbort { own, victim } => self.out(5, 5, own, victim, false),
            },
            Ask::Pr(Request::Register { existing, new, aptpl }) => self.out(0, 0, existing, new, aptpl),
            Ask::Pr(Request::Reserve { key, kind }) => self.out(1, kind, key, none, false),
            Ask::Pr(Request::Release { key, kind }) => self.out(2, kind, key, none, false),
            Ask::Pr(Request::Clear { key }) => self.out(3, 0, key, none, false),
            Ask::Pr(Request::Preempt { own, victim, kind, abort }) => {
                self.out(if abort { 5 } else { 4 }, kind, own, victim, false)
            }
            Ask::Block(Access::Read) => self.read(&[0x28, 0, 0, 0, 0, 0, 0, 0, 1, 0], BLOCK_BYTES, &test),
            Ask::Block(Access::Write) => {
                self.send(&[0x2a, 0, 0, 0, 0, 0, 0, 0, 1, 0], Transfer::Out(&[0x5a; BLOCK_BYTES]), &test)
            }
        }
    }
}

/// The result of one side: first the unit attentions, then the answer.
struct Reported {
    attentions: Vec<(u8, u8)>,
    answer: PrOutcome,
}

fn reported(mut ask: impl FnMut() -> PrOutcome) -> Reported {
    let mut attentions = Vec::new();
    loop {
        match ask() {
            Err(PrError::UnitAttention { asc, ascq }) => attentions.push((asc, ascq)),
            answer => return Reported { attentions, answer },
        }
        assert!(attentions.len() < ATTENTIONS_MAX, "endless unit attentions: {attentions:x?}");
    }
}

/// PRGENERATION and state, as reported by READ KEYS and READ RESERVATION.
fn read_state(mut ask: impl FnMut(PrCommand) -> PrOutcome) -> (u32, State) {
    let (keys, held) =
        (reported(|| ask(PrCommand::ReadKeys)).answer, reported(|| ask(PrCommand::ReadReservation)).answer);
    let Ok(PrReply::Keys { generation, keys }) = &keys else { panic!("keys {keys:?}") };
    let held = held.map(|reply| match reply {
        PrReply::Reservation { held, .. } => held,
        other => panic!("{other}"),
    });
    let mut keys = keys.to_vec();
    keys.sort_unstable();
    (*generation, State { keys, held })
}

/// Both sides, and the difference of their PRGENERATION.
struct Pair {
    actors: Vec<Path>,
    observer: Path,
    make: Box<dyn Fn() -> Target>,
    model: Target,
    ahead: u32,
}

impl Pair {
    fn real_state(&self) -> (u32, State) {
        read_state(|command| self.observer.ask(Ask::Pr(command.into())))
    }

    fn model_state(&mut self) -> (u32, State) {
        let nobody = self.actors.len() as u32;
        read_state(|command| self.model.execute(nobody, command))
    }

    /// Unregisters all paths and clears all unit attentions, so that both sides start fresh. A target that still keeps
    /// a registration is cleared.
    fn start_anew(&mut self) {
        for path in self.actors.iter().filter(|path| path.1.is_none()) {
            let gone = reported(|| path.out(6, 0, PrKey(0), PrKey(0), false));
            assert_eq!(gone.answer, Ok(PrReply::Good), "unregister");
        }
        if !self.is_empty() {
            let path = &self.actors[0];
            assert_eq!(
                reported(|| path.ask(Ask::Pr(PrCommand::Register { key: PrKey(1), aptpl: false }.into()))).answer,
                Ok(PrReply::Good)
            );
            assert_eq!(
                reported(|| path.ask(Ask::Pr(Request::Clear { key: PrKey(1) }))).answer,
                Ok(PrReply::Good),
                "clear"
            );
        }
        assert!(self.is_empty(), "another initiator is registered, or this target cannot be cleared");
        for path in &self.actors {
            let ready = reported(|| path.ask(Ask::Pr(PrCommand::TestUnitReady.into())));
            assert_eq!(ready.answer, Ok(PrReply::Good));
        }
        self.model = (self.make)();
        self.ahead = self.real_state().0;
    }

    fn is_empty(&self) -> bool {
        let (_, state) = self.real_state();
        state.keys.is_empty() && state.held == Ok(None)
    }

    /// Executes one command on both sides. Returns the differences, and whether both states are still equal.
    fn compare(&mut self, nexus: usize, ask: Ask) -> (Vec<Seen>, bool) {
        let (_, before) = self.model_state();
        let registered = self.model.is_registered(nexus as u32);
        let real = reported(|| self.actors[nexus].ask(ask));
        let model = reported(|| match ask {
            Ask::Pr(request) => self.model.ask(nexus as u32, request),
            Ask::Block(access) => self.model.access(nexus as u32, access).map(|()| PrReply::Good),
        });
        let mut differences = Vec::new();
        if real.attentions != model.attentions {
            differences.push(Difference::Attentions { real: real.attentions, model: model.attentions });
        }
        let (real_answer, model_answer) = (real.answer.map(drop), model.answer.map(drop));
        let agreed = real_answer == model_answer;
        if !agreed {
            differences.push(Difference::Answer { real: real_answer, model: model_answer });
        }
        let ((real_generation, real_state), (model_generation, model_state)) = (self.real_state(), self.model_state());
        let more = real_generation.wrapping_sub(self.ahead).wrapping_sub(model_generation) as i32;
        self.ahead = self.ahead.wrapping_add_signed(more);
        let same = real_state == model_state;
        // If the answers differ, differences in the state are a consequence.
        if agreed && !same {
            differences.push(Difference::State { real: real_state, model: model_state });
        } else if agreed && more != 0 {
            differences.push(Difference::Generation { more });
        }
        let seen = |difference| Seen { ask, registered, before: before.clone(), difference };
        (differences.into_iter().map(seen).collect(), same)
    }
}

/// xorshift: the same sequence on every machine.
struct Noise(u64);

impl Noise {
    fn below(&mut self, below: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 >> 11) % below
    }

    /// There are only four keys, so that they collide. Most are the nexus's own.
    fn key(&mut self, nexus: usize) -> PrKey {
        let number = if self.below(8) == 0 { self.below(4) } else { nexus as u64 };
        PrKey(0x7_63d2_0001 + number)
    }

    fn kind(&mut self) -> u8 {
        if self.below(16) == 0 { [0, 2, 4, 9][self.below(4) as usize] } else { TYPES[self.below(6) as usize] }
    }

    fn draw(&mut self, nexus: usize, model: &Target) -> Ask {
        let own = self.key(nexus);
        let current = model.key_of(nexus as u32).unwrap_or(PrKey(0));
        let held = model.held();
        let request = match self.below(32) {
            0..=4 => PrCommand::Register { key: own, aptpl: false }.into(),
            5 => PrCommand::Register { key: PrKey(0), aptpl: false }.into(),
            6..=8 => {
                let existing = if self.below(4) == 0 { self.key(nexus) } else { current };
                let new = if self.below(4) == 0 { PrKey(0) } else { own };
                Request::Register { existing, new, aptpl: false }
            }
            9 => PrCommand::Confirm { key: own, aptpl: false }.into(),
            10..=13 => Request::Reserve { key: own, kind: self.kind() },
            14..=16 => {
                let kind = held.map_or(5, |held| held.kind);
                Request::Release { key: own, kind: if self.below(4) == 0 { self.kind() } else { kind } }
            }
            17 => Request::Clear { key: own },
            18..=24 => {
                let keys: Vec<PrKey> = model.registrations().map(|(_, key)| key).collect();
                let victim = match self.below(8) {
                    0 => PrKey(0),
                    1 => self.key(nexus),
                    2 | 3 => held.map_or(own, |held| held.key),
                    _ if keys.is_empty() => own,
                    _ => keys[self.below(keys.len() as u64) as usize],
                };
                Request::Preempt { own, victim, kind: self.kind(), abort: self.below(2) == 0 }
            }
            25 => PrCommand::TestUnitReady.into(),
            26..=28 => return Ask::Block(Access::Read),
            _ => return Ask::Block(Access::Write),
        };
        Ask::Pr(request)
    }
}

fn capabilities(path: &Path) -> Option<Capabilities> {
    match reported(|| path.ask(Ask::Pr(PrCommand::ReportCapabilities.into()))).answer {
        Ok(PrReply::Capabilities(capabilities)) => Some(capabilities),
        Err(PrError::IllegalRequest { .. }) => None,
        other => panic!("report capabilities: {other:?}"),
    }
}

fn number(name: &str, default: u64) -> u64 {
    env::var(name).map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

/// The kind of a difference, for the report of unknown ones.
fn kind_of(seen: &Seen) -> String {
    let who = if seen.registered { "registered" } else { "unregistered" };
    let what = match &seen.difference {
        Difference::State { .. } => "state".to_owned(),
        Difference::Generation { more } => format!("generation by {more}"),
        other => format!("{other:x?}"),
    };
    // The command without its keys.
    let text = format!("{:?}", seen.ask);
    let command = text.rsplit('(').next().and_then(|rest| rest.split([' ', ')']).next()).unwrap_or_default();
    format!("{who} {command} {what}")
}

#[test]
fn the_model_matches_a_real_target() {
    let Ok(paths) = env::var("QUORATE_PR_DISKS") else {
        eprintln!("skipped: QUORATE_PR_DISKS names no disks");
        return;
    };
    let name = env::var("QUORATE_PR_TARGET").unwrap_or_default();
    let mut actors: Vec<Path> =
        paths.split(',').map(|path| Path::open(path).unwrap_or_else(|error| panic!("{path}: {error}"))).collect();
    assert!(actors.len() >= 4, "need three nexuses to send commands and one to observe");
    let observer = actors.pop().expect("four");
    let probe = reported(|| actors[0].ask(Ask::Pr(abort_probe(PrKey(0x7_63d2_0001)).into()))).answer;
    let abort = knows_abort(&probe).expect("a target that answers the probe");
    let capabilities = capabilities(&actors[0]);
    println!("{name}: abort {abort}, capabilities {capabilities:?}");

    let personality = if observer.1.is_some() { Personality::Nvmet } else { Personality::Spc4 };
    let make = move || Target::new(abort, capabilities).on(personality);
    let mut pair = Pair { actors, observer, model: make(), make: Box::new(make), ahead: 0 };
    pair.start_anew();
    let mut noise = Noise(0x1234_5678_9abc_def1 ^ number("QUORATE_PR_SEED", 1) << 17);
    let rounds = number("QUORATE_PR_ROUNDS", 4000);
    let known = || DEVIATIONS.iter().filter(|deviation| deviation.target == name);
    let mut listed: BTreeMap<&str, u32> = known().map(|deviation| (deviation.name, 0)).collect();
    let mut unlisted: BTreeMap<String, (u32, String)> = BTreeMap::new();
    let mut restarts = 0;
    for round in 0..rounds {
        let nexus = noise.below(pair.actors.len() as u64) as usize;
        let ask = noise.draw(nexus, &pair.model);
        let (seen, same) = pair.compare(nexus, ask);
        for seen in seen {
            match known().find(|deviation| (deviation.is)(&seen)) {
                Some(deviation) => *listed.entry(deviation.name).or_default() += 1,
                None => {
                    let first = || {
                        let Seen { before, difference, .. } = &seen;
                        format!("round {round}, nexus {nexus}: {ask:x?} on {before:x?}: {difference:x?}")
                    };
                    unlisted.entry(kind_of(&seen)).or_insert_with(|| (0, first())).0 += 1;
                }
            }
        }
        if !same {
            restarts += 1;
            pair.start_anew();
        }
    }
    pair.start_anew();
    for (kind, (times, first)) in &unlisted {
        println!("UNLISTED {times} x {kind}\n    {first}");
    }
    for deviation in known() {
        let times = listed[deviation.name];
        println!("deviation {}: {times} x\n    SPC-4: {}", deviation.name, deviation.spc);
        let unfit = if deviation.unfit && times > 0 { "UNFIT: " } else { "" };
        println!("    {name}: {}\n    the core: {unfit}{}", deviation.does, deviation.core);
    }
    let by_name: Vec<String> = listed.iter().map(|(name, times)| format!("{name} {times}")).collect();
    println!(
        "{name}: {rounds} commands, {} comparisons, {restarts} restarts; unlisted differences: {} kinds, {}; listed: \
         {}",
        // Attentions, answer, keys, reservation and generation.
        5 * rounds,
        unlisted.len(),
        unlisted.values().map(|(times, _)| times).sum::<u32>(),
        if by_name.is_empty() { "none".to_owned() } else { by_name.join(", ") }
    );
    assert!(unlisted.is_empty(), "{} unknown kinds of difference", unlisted.len());
}
