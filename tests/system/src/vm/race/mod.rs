//! The gap that a client sees under quorate, and under Debian's Pacemaker with fence_scsi, with SBD and with
//! dlm_controld. Each trial boots three nodes on LIO, with one stack and one load.
//!
//! All are configured to tolerate a pause of three seconds. The shell scripts have what each stack needs typed.

mod faults;
mod stack;

use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_lab::splits::draw::Dice;
use quorate_lab::story::Story;
use quorate_lab::vm::lab::Lab;

use self::faults::Fault;
use self::stack::{Load, Stack};
use super::client::{ASK_EVERY, Client};
use super::ledger::{self, Ledger};
use super::{Run, history, spread, transcript};

const NODES: [u8; 3] = [1, 2, 3];
/// Longer than any gap. A client that gave up would be answered only by its next request.
const WRITE_WITHIN: Duration = Duration::from_secs(60);
/// The words that quorate and Pacemaker log after a fence. A stack that skipped the fence would seem faster.
const FENCED: [&str; 2] = ["Fenced", "was terminated"];

pub const TRIALS: [(&str, (Stack, Load)); 5] = [
    ("quorate", (Stack::Quorate, Load::Web)),
    ("fence-scsi", (Stack::FenceScsi, Load::Web)),
    ("sbd", (Stack::Sbd, Load::Web)),
    ("quorate-gfs2", (Stack::Quorate, Load::Gfs2)),
    ("dlm-controld", (Stack::FenceScsi, Load::Gfs2)),
];

/// Runs the selected trials. The last table has min / median / max of each fault.
pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    for (name, (stack, load)) in TRIALS {
        let mut faults = faults::choose(&run.faults)?;
        faults.retain(|(_, fault)| fault.suits(load));
        if !run.wants(name) || faults.is_empty() {
            continue;
        }
        story.trial(name, |story| {
            let mut lab = story.step(&format!("{name}: install Debian"), |_| stack.boot(run, load))?;
            let at = |host, port| SocketAddrV4::new(Ipv4Addr::new(10, 0, 0, host), port);
            let gateway = lab.gateway([at(50, 80), at(1, ledger::PORT), at(2, ledger::PORT), at(3, ledger::PORT)])?;
            let [page, ledgers @ ..] = gateway.entrances;
            let done = lab.run(|lab| {
                transcript::steps(story, lab, &include_str!("setup.txt").replace("@LOAD@", load.name()))?;
                let race = Race { lab, name, rounds: run.rounds as usize };
                race.settle()?;
                match load {
                    Load::Web => race.web(story, &faults, &Client::of_page(page)),
                    Load::Gfs2 => race.gfs2(story, &faults, &Ledger::start(ledgers, ASK_EVERY, WRITE_WITHIN)),
                }
            });
            run.finish(&mut lab, done)
        });
    }
    Ok(())
}

struct Race<'a> {
    lab: &'a Lab,
    name: &'a str,
    rounds: usize,
}

impl Race<'_> {
    /// The time from a fault of a web server's owner until the page is back. For a move, the time without a page.
    fn web(&self, story: &mut Story, faults: &[(&str, Fault)], client: &Client) -> Result<()> {
        faults.iter().try_for_each(|&(what, fault)| {
            self.measure(story, what, |story, round| {
                client.wait_answer()?;
                let owner = self.owner(&NODES)?;
                let target = if fault.has_victim() { self.victim(story, round, owner)? } else { owner };
                if target != owner {
                    self.ask(&[owner], &format!("race move node{target}"))?;
                    client.wait_answer()?;
                    self.settle()?;
                    ensure!(self.owner(&NODES)? == target, "the service has not stayed on node {target}");
                }
                let since = self.inject(round, fault, target)?;
                client.wait_answer()?;
                let owner = self.owner(&survivors(fault, target))?;
                self.conclude(story, fault, target)?;
                let later = self.owner(&NODES)?;
                let is_in_place = owner == later && (owner == target) == (fault == Fault::Stutter);
                ensure!(is_in_place || fault == Fault::ColdStart, "the service was on node {owner}, and is on {later}");
                let silence = client.longest_silence(since);
                Ok(silence.end - if fault == Fault::Move { silence.start } else { since })
            })
        })
    }

    /// Shows where the time has gone, and brings the victim back. No other node may have been reset by then.
    fn conclude(&self, story: &Story, fault: Fault, target: u8) -> Result<()> {
        let survivors = survivors(fault, target);
        let steps = self.ask(&survivors, "race steps")?.join("\n");
        story.saw(&steps);
        let has_fenced = FENCED.iter().any(|words| steps.contains(words));
        ensure!(has_fenced || !fault.has_victim(), "no survivor has logged a fence of node {target}");
        fault.repair(self.lab, target)?;
        // Questions to the other nodes would take the host's processors from its boot.
        transcript::wait_on(self.lab, [target].into_iter(), "race has_booted && race is_ready")?;
        self.settle()?;
        if fault != Fault::ColdStart {
            self.ask(&survivors, "race is_same_boot")?;
        }
        Ok(())
    }

    /// All nodes append to one file. The time from the fault of one until both others write again.
    fn gfs2(&self, story: &mut Story, faults: &[(&str, Fault)], ledger: &Ledger) -> Result<()> {
        for &(what, fault) in faults {
            if fault == Fault::Storage {
                self.ask(&[1], "race watch_storage")?;
            }
            self.measure(story, what, |story, round| self.gfs2_round(story, round, fault, ledger))?;
        }
        self.start_writers(ledger)?;
        history::Verdict::of(&ledger.answers(), &ledger.numbers()?).result()
    }

    fn start_writers(&self, ledger: &Ledger) -> Result<()> {
        transcript::wait_on(self.lab, NODES.into_iter(), "mountpoint -q /storage && systemctl start ledger")?;
        ledger.abandon_requests();
        ledger.clients.iter().try_for_each(Client::wait_answer)
    }

    fn gfs2_round(&self, story: &Story, round: usize, fault: Fault, ledger: &Ledger) -> Result<Duration> {
        let victim = self.victim(story, round, NODES[round % 3])?;
        self.start_writers(ledger)?;
        let (since, survivors) = (self.inject(round, fault, victim)?, survivors(fault, victim));
        // A survivor may write on for a moment, with locks that it has already.
        transcript::wait_on(self.lab, survivors[..1].iter().copied(), "race has_replayed")?;
        let mut back = since;
        for client in survivors.iter().map(|id| &ledger.clients[usize::from(*id) - 1]) {
            client.wait_answer()?;
            back = back.max(client.longest_silence(since).end);
        }
        // The writers would leave the victim no processor for its boot.
        self.ask(&survivors, "systemctl stop ledger")?;
        self.conclude(story, fault, victim).map(|()| back - since)
    }

    fn measure(&self, story: &mut Story, what: &str, round: impl Fn(&Story, usize) -> Result<Duration>) -> Result<()> {
        story.step(&format!("{}: {what}", self.name), |story| {
            let mut gaps = Vec::new();
            for number in 0..self.rounds {
                gaps.push(round(story, number)?.as_secs_f64());
                story.saw(format_args!("round {}: {:.2} s", number + 1, gaps[number]));
            }
            story.figure(format_args!("{} s", spread(&mut gaps, 1)));
            Ok(())
        })
    }

    /// Waits until the cluster is whole, and has nothing left to do.
    fn settle(&self) -> Result<()> {
        transcript::wait_on(self.lab, NODES.into_iter(), "race is_ready")?;
        self.ask(&NODES, "race settle").map(drop)
    }

    /// The loss of our coordinator, or of Pacemaker's DC, costs an election. That leader is one node in three, so it
    /// is the victim of every third round. Plain turns would always hit the oldest node, which Pacemaker elects.
    fn victim(&self, story: &Story, round: usize, preferred: u8) -> Result<u8> {
        let leader: u8 = self.ask(&[preferred], "race leader")?.concat().parse().context("no node leads")?;
        let member = if preferred == leader { leader % 3 + 1 } else { preferred };
        let victim = if round % 3 == 1 { leader } else { member };
        story.saw(format_args!("node {victim} is the victim, and node {leader} leads"));
        Ok(victim)
    }

    /// Returns the time of the fault, which also gets a mark in the journal of each node.
    fn inject(&self, round: usize, fault: Fault, id: u8) -> Result<Instant> {
        // Otherwise the fault would always come at the same point between two heartbeats.
        std::thread::sleep(Duration::from_millis(Dice::new(round as u64 + 1).below(1000) as u64));
        self.ask(&NODES, "race mark")?;
        fault.inject(self.lab, id)
    }

    /// The only one of these nodes whose kernel has the web server's file system.
    fn owner(&self, among: &[u8]) -> Result<u8> {
        // After a cold start the page can be back before all nodes have a shell.
        transcript::wait_on(self.lab, among.iter().copied(), "true")?;
        let mounts = self.ask(among, "echo /sys/fs/ext4/*")?;
        let mut owners = among.iter().zip(mounts).filter(|(_, mounts)| mounts.contains("dm-")).map(|(id, _)| *id);
        let owner = owners.next().context("no node has the service")?;
        ensure!(owners.next().is_none(), "TWO MOUNTS");
        Ok(owner)
    }

    fn ask(&self, ids: &[u8], command: &str) -> Result<Vec<String>> {
        transcript::run_on(self.lab, ids.iter().copied(), command, |_| ())
    }
}

fn survivors(fault: Fault, target: u8) -> Vec<u8> {
    NODES.into_iter().filter(|id| *id != target || !fault.has_victim()).collect()
}
