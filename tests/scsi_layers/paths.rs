//! `scsi::paths` on a fake disk, one rule at a time. tests/data/tables/paths.txt explains the notation. Whatever the
//! table says, a fenced node must not write, fence, or see its key.

use quorate::base::PrKey;
use quorate::scsi::paths::{Job, Output, POLL_MS, Paths};
use quorate::scsi::{PrCommand, PrError, PrOutcome, PrReply};

use crate::table;

const TIMEOUT_MS: u32 = 5000;
const OWN: PrKey = PrKey(0x7_0001_0001);
const EARLIER: PrKey = PrKey(0x6_0001_0001);
const PEER: PrKey = PrKey(0x7_0001_0002);
const NAMES: [&str; 3] = ["a", "b", "c"];
const COMMANDS: [(&str, PrCommand); 8] = [
    ("ready", PrCommand::TestUnitReady),
    ("keys", PrCommand::ReadKeys),
    ("status", PrCommand::ReadFullStatus),
    ("register", PrCommand::Register { key: OWN, aptpl: true }),
    ("confirm", PrCommand::Confirm { key: OWN, aptpl: true }),
    ("unregister", PrCommand::Unregister { key: OWN, aptpl: true }),
    ("reserve", PrCommand::Reserve { key: OWN }),
    ("abort", PrCommand::PreemptAbort { own: OWN, victim: PEER }),
];
const ERRORS: [(&str, PrError); 5] = [
    ("busy", PrError::Busy),
    ("broken", PrError::Transport),
    ("conflict", PrError::ReservationConflict),
    ("attention", PrError::UnitAttention { asc: 0x29, ascq: 0 }),
    ("stale", PrError::Stale),
];

fn value<T: Copy>(list: &[(&str, T)], word: &str) -> Option<T> {
    list.iter().find(|(known, _)| *known == word).map(|(_, value)| *value)
}

fn word<T: PartialEq>(list: &[(&'static str, T)], value: T) -> Option<&'static str> {
    list.iter().find(|(_, known)| *known == value).map(|(word, _)| *word)
}

fn job_word(job: Job) -> &'static str {
    match job {
        Job::Send { command, .. } => word(&COMMANDS, command).unwrap(),
        Job::Hold => "hold",
        Job::Offer => "offer",
    }
}

fn error_word(error: PrError) -> String {
    word(&ERRORS, error).map_or(error.to_string(), String::from)
}

/// One path, as the kernel and the target see it.
#[derive(Default)]
struct Nexus {
    registered: bool,
    mapped: bool,
    /// Pairs of a kind of job and its fault.
    faults: Vec<(String, String)>,
    /// The job in flight, and its outcome once it has been executed.
    job: Option<(Job, Option<PrOutcome>)>,
}

impl Nexus {
    fn fault(&self, job: Job) -> &str {
        self.faults.iter().find(|(kind, _)| kind == "all" || kind == job_word(job)).map_or("", |(_, fault)| fault)
    }
}

struct Disk {
    paths: Paths,
    nexuses: [Nexus; 3],
    /// Keys that belong to no present path.
    others: Vec<PrKey>,
    now_ms: u64,
    fenced: bool,
    trace: Vec<String>,
}

impl Disk {
    /// After a boot: two paths in the map, and no registration.
    fn new() -> Disk {
        let (paths, nexuses) = (Paths::new(TIMEOUT_MS, None), Default::default());
        let mut disk = Disk { paths, nexuses, others: Vec::new(), now_ms: 100_000, fenced: false, trace: Vec::new() };
        for path in 0..2 {
            disk.paths.add(path);
            disk.nexuses[path].mapped = true;
        }
        disk
    }

    fn play(&mut self, steps: &str) {
        for step in steps.split(';').map(str::trim).filter(|step| !step.is_empty()) {
            let args: Vec<&str> = step.split(' ').collect();
            match (NAMES.iter().position(|name| *name == args[0]), &args[..]) {
                (Some(path), [_, change @ ..]) => self.change(path, change),
                (_, ["member"]) => self.play("register; keys"),
                (_, ["adopt"]) => {
                    self.paths = Paths::new(TIMEOUT_MS, Some((OWN, true)));
                    (0..2).for_each(|path| self.paths.add(path));
                    self.nexuses[0].registered = true;
                }
                (_, ["fence"]) => {
                    self.fenced = true;
                    self.nexuses.iter_mut().for_each(|nexus| nexus.registered = false);
                }
                (_, ["earlier"]) => self.others.push(EARLIER),
                (_, ["no-earlier"]) => self.others.clear(),
                (_, ["wait", ms]) => self.now_ms += ms.parse::<u64>().unwrap(),
                (_, [command]) => self.ask(command, self.now_ms + u64::from(TIMEOUT_MS)),
                (_, [command, "by", ms]) => self.ask(command, self.now_ms.strict_add_signed(ms.parse().unwrap())),
                _ => panic!("no such step: {step}"),
            }
        }
    }

    fn change(&mut self, path: usize, args: &[&str]) {
        let nexus = &mut self.nexuses[path];
        match *args {
            ["gone"] => {
                assert!(nexus.job.is_none(), "a path is removed only after its last job");
                self.others.extend(std::mem::take(nexus).registered.then_some(OWN));
                self.paths.remove(path);
            }
            [kind @ ("new" | "known")] => {
                *nexus = Nexus { registered: kind == "known", ..Nexus::default() };
                self.paths.add(path);
            }
            ["renewed"] => nexus.registered = false,
            ["heals"] => {
                let stalled = nexus.job.as_ref().is_some_and(|(job, _)| nexus.fault(*job) == "stalls");
                nexus.faults.clear();
                match &mut nexus.job {
                    Some((Job::Send { not_after_ms, .. }, outcome)) if stalled && self.now_ms > *not_after_ms => {
                        *outcome = Some(Err(PrError::Stale));
                        self.trace.push(format!("{}:(stale)", NAMES[path]));
                    }
                    Some((_, None)) => self.execute(path),
                    _ => {}
                }
                self.deliver();
            }
            ["shown"] => {
                let path = self.paths.path(path).unwrap();
                self.trace.push(format!("(writes {}, lost {})", path.carries_writes(), path.register_is_lost()));
            }
            [job, fault] => nexus.faults.insert(0, (job.into(), fault.into())),
            _ => panic!("no such change: {args:?}"),
        }
    }

    /// Runs one command of the core up to its answer.
    fn ask(&mut self, command: &str, not_after_ms: u64) {
        self.paths.submit(value(&COMMANDS, command).expect(command), not_after_ms, self.now_ms);
        let (asked_ms, mut traced_ms) = (self.now_ms, self.now_ms);
        for _ in 0..1000 {
            let Some(output) = self.paths.poll(self.now_ms) else {
                self.now_ms += if self.deliver() { 0 } else { POLL_MS };
                continue;
            };
            if std::mem::replace(&mut traced_ms, self.now_ms) != self.now_ms {
                self.trace.push(format!("@{}", self.now_ms - asked_ms));
            }
            match output {
                Output::Start(path, job) => {
                    assert!(self.nexuses[path].job.replace((job, None)).is_none(), "two jobs on one path");
                    self.execute(path);
                }
                Output::Answer(answer) => {
                    let answer = match answer {
                        Ok(PrReply::Keys { keys, .. }) if keys.contains(&OWN) => "listed".into(),
                        Ok(PrReply::Keys { .. }) => "not listed".into(),
                        answer => answer.map_or_else(error_word, |reply| reply.to_string()),
                    };
                    assert!(!self.fenced || answer != "listed", "I5: a fenced node sees its key");
                    self.trace.push(format!("[{command}: {answer}]"));
                    self.deliver();
                    return;
                }
            }
        }
        self.trace.push(format!("[{command} waits]"));
    }

    fn execute(&mut self, path: usize) {
        let own = self.nexuses.iter().filter(|nexus| nexus.registered).map(|_| OWN);
        let keys = own.chain(self.others.iter().copied()).chain([PEER]).collect();
        let nexus = &mut self.nexuses[path];
        let job = nexus.job.as_ref().unwrap().0;
        let (fault, name) = (nexus.fault(job).to_owned(), format!("{}:{}", NAMES[path], job_word(job)));
        if fault == "hangs" || fault == "stalls" {
            return self.trace.push(format!("{name}..."));
        }
        let mut outcome = Ok(PrReply::Good);
        match job {
            _ if let Some(error) = value(&ERRORS, &fault) => outcome = Err(error),
            _ if fault == "reset" => (outcome, nexus.faults) = (Err(value(&ERRORS, "attention").unwrap()), Vec::new()),
            Job::Send { not_after_ms, .. } if fault == "slow" && self.now_ms + 100 > not_after_ms => {
                outcome = Err(PrError::Stale);
            }
            Job::Hold | Job::Offer => nexus.mapped = job == Job::Offer,
            Job::Send { command, .. } => match command {
                PrCommand::Register { .. } => nexus.registered = true,
                PrCommand::ReadKeys => outcome = Ok(PrReply::Keys { generation: 0, keys }),
                PrCommand::TestUnitReady | PrCommand::ReadFullStatus => {}
                _ if !nexus.registered => outcome = Err(PrError::ReservationConflict),
                PrCommand::Confirm { .. } => {}
                PrCommand::Unregister { .. } => nexus.registered = false,
                _ => assert!(!self.fenced, "I5: a fenced node changes the reservations"),
            },
        }
        assert!(!(self.fenced && nexus.registered && nexus.mapped), "I4: a fenced node can write: {:?}", self.trace);
        let outcome = if fault == "lost" { Err(PrError::Transport) } else { outcome };
        let error = outcome.as_ref().err().map_or_default(|error| format!("!{}", error_word(*error)));
        self.trace.push(format!("{name}{error}{}", if fault == "lags" { "..." } else { "" }));
        nexus.job = Some((job, Some(outcome)));
    }

    /// Hands over the outcomes that have arrived. False if there was none.
    fn deliver(&mut self) -> bool {
        let mut any = false;
        for (path, nexus) in self.nexuses.iter_mut().enumerate() {
            if nexus.job.as_ref().is_some_and(|(job, outcome)| outcome.is_some() && nexus.fault(*job) != "lags") {
                self.paths.done(path, nexus.job.take().unwrap().1.unwrap(), self.now_ms);
                any = true;
            }
        }
        any
    }
}

#[test]
fn jobs_and_answers_are_as_in_the_table() {
    table::run("tests/data/tables/paths.txt", |line| {
        let (prelude, shown) = line.split_once('|').unwrap_or(("", line));
        let mut disk = Disk::new();
        disk.play(prelude);
        disk.trace.clear();
        disk.play(shown);
        disk.trace.join(" ")
    });
}
