//! Three stock Debians with open-iscsi and a bond meet random faults, also two at once, while clients outside write to
//! a GFS2 and to PostgreSQL. A checker then reads what the clients were told, and compares the health with it.
//!
//! setup.txt builds the cluster, `faults` has the faults, and chores.sh the administrator's work during them.

mod faults;
mod monitor;

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_lab::machines::Machines;
use quorate_lab::splits::draw::Dice;
use quorate_lab::story::Story;
use quorate_lab::vm::console::KERNEL_BANNER;
use quorate_lab::vm::distro::{Installed, Tree};
use quorate_lab::vm::lab::{Lab, LabOptions};
use xtask::package::deb;
use xtask::paths::RunDir;

use self::faults::{Deck, Fault};
use self::monitor::Monitor;
use super::client::Client;
use super::history::{self, Answer, Verdict};
use super::ledger::{self, Ledger};
use super::{Run, postgres, setup, transcript};

const NODES: [u8; 3] = [1, 2, 3];
const PACKAGES: &str = "open-iscsi ifenslave lvm2 e2fsprogs postgresql python3 jq";
/// The LUN of the GFS2. That of the database has twice as much.
const DISK_BYTES: u64 = 160 << 20;
const FILES: [(&str, u32, &str); 3] = [
    ("root/update-initramfs", 0o755, include_str!("../setup/update-initramfs.sh")),
    ("root/additions.toml", 0o644, include_str!("additions.toml")),
    ("usr/local/bin/chore", 0o755, include_str!("chores.sh")),
];
/// No console may show these, not even that of a node which may be reset.
const DAMAGE: [&str; 7] = [
    "Journal recovery skipped",
    "filesystem consistency error",
    "invalid metadata block",
    "kernel BUG",
    "Oops:",
    "general protection fault",
    "panicked at",
];

/// With four times as many requests the emulated processors are never idle, and a boot takes five minutes.
const ASK_EVERY: Duration = Duration::from_secs(2);
const WRITE_WITHIN: Duration = Duration::from_secs(10);
/// Shorter gaps occur without any fault, when three machines share the host's processors.
const OUTAGE_FROM: Duration = Duration::from_secs(5);

/// Injects faults for the given time, and checks the history.
pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    let files = RunDir::create()?;
    let installed = Some(story.step("install Debian", |_| install(&files))?);
    let options = LabOptions { board: setup::BOARD.into(), data_bytes: DISK_BYTES, installed, ..run.options(3, None) };
    let mut lab = Lab::prepare(&LabOptions { two_cards: true, own_initiator: true, second_lun: true, ..options })?;
    let at = |host, port| SocketAddrV4::new(Ipv4Addr::new(10, 0, 0, host), port);
    let [ledgers, checks] = [ledger::PORT, monitor::PORT].map(|port| NODES.map(|id| at(id, port)));
    let servers = [&[at(50, 5432)][..], &ledgers, &checks].concat();
    let gateway = lab.gateway::<7>(servers[..].try_into()?)?;
    let done = lab.run(|lab| {
        transcript::steps(story, lab, include_str!("setup.txt"))?;
        // Without them LIO comes back from a restart with no keys.
        lab.lio()?.save_acls()?;
        let server = gateway.entrances[0];
        let database = postgres::inserter(server, ASK_EVERY, WRITE_WITHIN);
        let ledger = Ledger::start(gateway.entrances[1..4].try_into()?, ASK_EVERY, WRITE_WITHIN);
        let monitor = Monitor::start(gateway.entrances[4..].try_into()?);
        Stage { lab, server, database, ledger, monitor }.play(run, story)
    });
    run.finish(&mut lab, done)
}

fn install(files: &RunDir) -> Result<Installed> {
    // additions.toml names the version of PostgreSQL that Debian 13 has.
    let tree = Tree::with_second_shell("trixie", "long-run", &setup::stock(PACKAGES), files)?;
    FILES.into_iter().try_for_each(|(path, mode, text)| tree.add_file(path, mode, text))?;
    ledger::install(&tree)?;
    monitor::install(&tree)?;
    tree.run(postgres::INSTALL)?;
    setup::into_disk(tree, &deb::package()?, files)
}

struct Stage<'a> {
    lab: &'a Lab,
    server: SocketAddr,
    database: Client,
    ledger: Ledger,
    monitor: Monitor,
}

/// The resets, false answers and outages of one round.
struct Harm {
    /// The nodes that were reset without need.
    needless_resets: Vec<u8>,
    /// The time beyond the grace time for which a node has said "ok" while a client got no service.
    false_ok: Duration,
    /// The longest gaps of GFS2 and of PostgreSQL.
    gaps: [Duration; 2],
}

impl Stage<'_> {
    fn play(&self, run: &Run, story: &mut Story) -> Result<()> {
        self.wait_whole()?;
        self.monitor.0.iter().try_for_each(Client::wait_answer)?;
        let (mut false_ok, mut gaps) = (Duration::ZERO, [Duration::ZERO; 2]);
        let (begun, mut deck, mut needless) = (Instant::now(), Deck::new(Dice::new(run.seed)), Vec::new());
        let (mut rounds, mut is_whole) = (Ok(()), true);
        while is_whole && begun.elapsed() < Duration::from_secs(60 * u64::from(run.minutes)) {
            let faults = deck.draw(self.owner()?);
            let name = faults.iter().map(Fault::to_string).collect::<Vec<_>>().join(", and ");
            match story.step(&name, |story| self.round(story, &faults)) {
                Ok(harm) => {
                    needless.extend(harm.needless_resets.iter().map(|id| format!("node {id} when {name}")));
                    false_ok += harm.false_ok;
                    if matches!(faults[..], [fault] if fault.is_of_one_node()) {
                        gaps = [0, 1].map(|index| gaps[index].max(harm.gaps[index]));
                    }
                }
                // The run has failed, but the rest of its time may find more.
                Err(error) => {
                    println!("FAILED: {error:#}");
                    (rounds, is_whole) = (rounds.and(Err(error)), self.wait_whole().is_ok());
                }
            }
        }
        let ended = Instant::now();
        // The data matters most, also after a round from which the cluster has not recovered.
        let of_ledger = story.step("the ledger on GFS2", |story| {
            judge(story, &self.ledger.answers(), begun..ended, || self.ledger.numbers())
        });
        let of_database = story.step("the table of PostgreSQL", |story| {
            judge(story, &self.database.answers(), begun..ended, || postgres::numbers(self.server))
        });
        let of_resets = story.step("resets without need", |story| {
            story.figure(format_args!("{} in {} minutes", needless.len(), (ended - begun).as_secs() / 60));
            ensure!(needless.is_empty(), "NEEDLESS RESET of {}", needless.join("; "));
            Ok(())
        });
        let of_health = story.step("\"ok\" without service", |story| {
            story.figure(format_args!("{false_ok:.0?} beyond the grace time; {} times ok", self.monitor.oks()));
            ensure!(false_ok.is_zero(), "FALSE OK");
            Ok(())
        });
        story.step("the longest gaps after a fault of one node", |story| {
            story.figure(format_args!("GFS2 {:.0?}, PostgreSQL {:.0?}", gaps[0], gaps[1]));
            Ok(())
        })?;
        of_ledger.and(of_database).and(rounds)?;
        transcript::steps(story, self.lab, &include_str!("end.txt").replace("@AMCHECK@", postgres::AMCHECK))?;
        of_resets.and(of_health)
    }

    /// Injects faults, repairs them, and waits for the cluster.
    fn round(&self, story: &mut Story, faults: &[Fault]) -> Result<Harm> {
        let (since, marks) = (Instant::now(), NODES.map(|id| self.lab.log_length(id)));
        let (owner, started) = (self.owner()?, postgres::start_time(self.server)?);
        faults::play(self.lab, faults)?;
        self.wait_whole()?;
        let mut rebooted = Vec::new();
        for id in NODES {
            let why = transcript::run_on(self.lab, [id].into_iter(), "chore needs_reboot", |_| ())?.concat();
            if !why.is_empty() {
                story.did(format_args!("reboot node {id}: {why}"));
                transcript::reboot(story, self.lab, [id].into_iter())?;
                self.wait_whole()?;
                rebooted.push(id);
            }
        }
        faults.iter().try_for_each(|fault| fault.finish_chore(story, self.lab, faults.len() == 1))?;
        self.wait_whole()?;
        let mut reset = Vec::new();
        for (id, mark) in NODES.into_iter().zip(marks) {
            let printed = self.lab.log_since(id, mark)?;
            for sign in DAMAGE {
                ensure!(!printed.contains(sign), "the console of node {id} shows `{sign}`");
            }
            let is_victim = faults.iter().any(|fault| fault.victim() == Some(id));
            ensure!(is_victim || !printed.contains("Traceback"), "a lock or a write has failed on node {id}");
            let boots = printed.matches(KERNEL_BANNER).count();
            let is_excused = rebooted.contains(&id) && faults.iter().any(|fault| fault.fails_disk_of(id));
            reset.extend(std::iter::repeat_n(id, boots.saturating_sub(is_excused.into())));
        }
        ensure!(faults.iter().filter_map(Fault::dead).all(|id| reset.contains(&id)), "a boot was not counted");
        let longest = |answers: Vec<Answer>| {
            history::outages(&answers, since, Instant::now(), Duration::ZERO).into_iter().max().unwrap_or_default()
        };
        let (on_gfs2, on_database) = (longest(self.ledger.answers()), longest(self.database.answers()));
        let services = [self.ledger.answers(), self.database.answers()];
        let oks = services.map(|answers| self.monitor.ok_without(&answers, since..Instant::now())).concat();
        let grace = faults.iter().map(Fault::grace).max().unwrap_or_default();
        let false_ok = oks.iter().map(|ok| ok.saturating_sub(grace)).sum();
        let outcome = format!(
            "gaps: GFS2 {on_gfs2:.0?}, PostgreSQL {on_database:.0?}, ok for {:.0?} of one; reset {reset:?}, rebooted \
             {rebooted:?}",
            oks.iter().max().copied().unwrap_or_default()
        );
        story.saw(&outcome);
        story.figure(outcome);
        if postgres::start_time(self.server)? != started {
            story.saw(format_args!("PostgreSQL ran on node {owner}, and was restarted"));
            ensure!(!faults.iter().all(|fault| fault.spares(owner)), "NEEDLESS RESTART of PostgreSQL");
        }
        // Each victim may be reset once.
        for victim in faults.iter().filter_map(Fault::victim) {
            reset.iter().position(|id| *id == victim).map(|index| reset.remove(index));
        }
        Ok(Harm { needless_resets: reset, false_ok, gaps: [on_gfs2, on_database] })
    }

    /// The node that has the database's file system.
    fn owner(&self) -> Result<u8> {
        let mounts = transcript::run_on(self.lab, NODES.into_iter(), "findmnt /var/lib/postgresql || true", |_| ())?;
        let owner = NODES.into_iter().zip(mounts).find_map(|(id, mount)| (!mount.is_empty()).then_some(id));
        owner.context("no node has the database")
    }

    /// Waits until all nodes are members and serve their clients. Nobody helps them.
    fn wait_whole(&self) -> Result<()> {
        // An evicted node may answer before it knows, so the first one is asked again after the others.
        transcript::wait_on(self.lab, [1, 2, 3, 1].into_iter(), "chore is_whole")?;
        self.ledger.clients.iter().chain([&self.database]).try_for_each(Client::wait_answer)
    }
}

/// Compares a log with the answers of its clients. `read` is called after these have been taken.
fn judge(
    story: &mut Story,
    answers: &[Answer],
    time: std::ops::Range<Instant>,
    read: impl FnOnce() -> Result<Vec<u64>>,
) -> Result<()> {
    let (verdict, outages) =
        (Verdict::of(answers, &read()?), history::outages(answers, time.start, time.end, OUTAGE_FROM));
    let percent = 100.0 * (1.0 - outages.iter().sum::<Duration>().div_duration_f64(time.end - time.start));
    let longest = outages.iter().max().copied().unwrap_or_default();
    story.figure(format_args!("{verdict}; available {percent:.1} %, {} outages of up to {longest:.0?}", outages.len()));
    verdict.result()
}
