//! The gap that a client sees under quorate, and under Debian's Pacemaker with fence_scsi, with SBD and with
//! dlm_controld. Each trial boots three nodes on LIO, with one stack and one load.
//!
//! All are configured to tolerate a pause of three seconds. The shell scripts have what each stack needs typed.

mod stack;

use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use quorate_lab::splits::draw::Dice;
use quorate_lab::story::Story;
use quorate_lab::vm::lab::Lab;

use self::stack::{Load, Stack};
use super::client::{ASK_EVERY, Client};
use super::ledger::{self, Ledger};
use super::{Run, history, transcript};

const NODES: [u8; 3] = [1, 2, 3];
/// Longer than any gap. A client that gave up would be answered only by its next request.
const WRITE_WITHIN: Duration = Duration::from_secs(60);

pub const TRIALS: [(&str, (Stack, Load)); 5] = [
    ("quorate", (Stack::Quorate, Load::Web)),
    ("fence-scsi", (Stack::FenceScsi, Load::Web)),
    ("sbd", (Stack::Sbd, Load::Web)),
    ("quorate-gfs2", (Stack::Quorate, Load::Gfs2)),
    ("dlm-controld", (Stack::FenceScsi, Load::Gfs2)),
];

#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Move,
    Pause,
    PowerLoss,
    Cable,
    ColdStart,
}

impl Fault {
    fn has_victim(self) -> bool {
        !matches!(self, Fault::Move | Fault::ColdStart)
    }
}

const FAULTS: [(&str, Fault); 5] = [
    ("planned move", Fault::Move),
    ("pause", Fault::Pause),
    ("power loss", Fault::PowerLoss),
    ("cable", Fault::Cable),
    ("cold start", Fault::ColdStart),
];

/// Runs the selected trials. The last table has min / median / max of each fault.
pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    for (name, (stack, load)) in TRIALS.into_iter().filter(|(name, _)| run.wants(name)) {
        story.trial(name, |story| {
            let mut lab = story.step(&format!("{name}: install Debian"), |_| stack.boot(run, load))?;
            let at = |host, port| SocketAddrV4::new(Ipv4Addr::new(10, 0, 0, host), port);
            let gateway = lab.gateway([at(50, 80), at(1, ledger::PORT), at(2, ledger::PORT), at(3, ledger::PORT)])?;
            let [page, ledgers @ ..] = gateway.entrances;
            let done = lab.run(|lab| {
                transcript::steps(story, lab, &include_str!("setup.txt").replace("@LOAD@", load.name()))?;
                let race = Race { lab, name, rounds: run.rounds };
                match load {
                    Load::Web => race.web(story, &Client::of_page(page)),
                    Load::Gfs2 => race.gfs2(story, &Ledger::start(ledgers, ASK_EVERY, WRITE_WITHIN)),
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
    rounds: u32,
}

impl Race<'_> {
    /// The time without a page when a fault hits the owner of a web server.
    fn web(&self, story: &mut Story, client: &Client) -> Result<()> {
        FAULTS.into_iter().try_for_each(|(what, fault)| {
            self.measure(story, what, |story, round| {
                client.wait_answer()?;
                let mut old = self.owner(&NODES)?;
                // The nodes take turns, so that the victim is now and then the coordinator, or Pacemaker's DC.
                if round > 0 && old != NODES[round % 3] && fault.has_victim() {
                    self.ask(&[old], &format!("race move node{}", NODES[round % 3]))?;
                    client.wait_answer()?;
                    self.ask(&NODES, "race settle && sync")?;
                    old = self.owner(&NODES)?;
                }
                let since = self.inject(fault, old)?;
                client.wait_answer()?;
                let gap = if fault == Fault::ColdStart { since.elapsed() } else { client.longest_gap(since) };
                let alive = NODES.into_iter().filter(|id| *id != old || fault == Fault::ColdStart);
                self.tell_steps(story, self.owner(&alive.collect::<Vec<_>>())?)?;
                self.repair(fault, old).map(|()| gap)
            })
        })
    }

    /// The time without a write to a file that all nodes append to, when one of them loses power.
    fn gfs2(&self, story: &mut Story, ledger: &Ledger) -> Result<()> {
        self.measure(story, "power loss", |story, round| {
            let (victim, survivor) = (NODES[round % 3], NODES[(round + 1) % 3]);
            transcript::wait_on(self.lab, NODES.into_iter(), "systemctl start ledger")?;
            ledger.clients.iter().try_for_each(Client::wait_answer)?;
            let since = self.inject(Fault::PowerLoss, victim)?;
            // A survivor may write on for a moment, with locks that it has already.
            transcript::wait_on(self.lab, [survivor].into_iter(), "race has_replayed")?;
            ledger.clients[usize::from(survivor) - 1].wait_answer()?;
            let gaps = history::outages(&ledger.answers(), since, Instant::now(), Duration::ZERO);
            self.tell_steps(story, survivor)?;
            self.repair(Fault::PowerLoss, victim).map(|()| gaps.into_iter().max().unwrap_or_default())
        })?;
        history::Verdict::of(&ledger.answers(), &ledger.numbers()?).result()
    }

    /// Each round begins in a cluster that has nothing left to do.
    fn measure(&self, story: &mut Story, what: &str, round: impl Fn(&Story, usize) -> Result<Duration>) -> Result<()> {
        story.step(&format!("{}: {what}", self.name), |story| {
            let (mut gaps, mut dice) = (Vec::new(), Dice::new(1));
            for number in 0..self.rounds as usize {
                transcript::wait_on(self.lab, NODES.into_iter(), "race is_ready")?;
                self.ask(&NODES, "race settle && sync")?;
                // Otherwise the fault would always come at the same point between two heartbeats.
                std::thread::sleep(Duration::from_millis(dice.below(1000) as u64));
                gaps.push(round(story, number)?.as_secs_f64());
                story.saw(format_args!("round {}: {:.1} s", number + 1, gaps[number]));
            }
            gaps.sort_by(f64::total_cmp);
            let last = gaps.len() - 1;
            let median = (gaps[last / 2] + gaps[last.div_ceil(2)]) / 2.0;
            story.figure(format_args!("{:.1} / {median:.1} / {:.1} s", gaps[0], gaps[last]));
            Ok(())
        })
    }

    /// Returns the time of the fault. A move returns when the old owner has stopped.
    fn inject(&self, fault: Fault, id: u8) -> Result<Instant> {
        let (node, since) = (self.lab.node(id)?, Instant::now());
        match fault {
            Fault::Move => drop(self.ask(&[id], &format!("race move node{}", id % 3 + 1))?),
            Fault::Pause => node.pause()?,
            Fault::PowerLoss => node.kill(),
            Fault::Cable => node.set_link(false)?,
            Fault::ColdStart => {
                self.lab.nodes().for_each(|(_, node)| node.kill());
                self.lab.boot_nodes()?;
            }
        }
        Ok(since)
    }

    /// fence_scsi leaves the restart of its victim to the administrator, so all stacks get that help.
    fn repair(&self, fault: Fault, id: u8) -> Result<()> {
        if !fault.has_victim() {
            return Ok(());
        }
        self.lab.node(id)?.kill();
        self.lab.node(id)?.boot()
    }

    /// The only one of these nodes whose kernel has the web server's file system.
    fn owner(&self, among: &[u8]) -> Result<u8> {
        transcript::wait_on(self.lab, among.iter().copied(), "true")?;
        let mounts = self.ask(among, "echo /sys/fs/ext4/*")?;
        let mut owners = among.iter().zip(mounts).filter(|(_, mounts)| mounts.contains("dm-")).map(|(id, _)| *id);
        let owner = owners.next().with_context(|| format!("none of the nodes {among:?} has the service"))?;
        ensure!(owners.next().is_none(), "TWO MOUNTS among the nodes {among:?}");
        Ok(owner)
    }

    /// Shows where the time has gone.
    fn tell_steps(&self, story: &Story, id: u8) -> Result<()> {
        self.ask(&[id], "race steps").map(|printed| story.saw(&printed[0]))
    }

    fn ask(&self, ids: &[u8], command: &str) -> Result<Vec<String>> {
        transcript::run_on(self.lab, ids.iter().copied(), command, |_| ())
    }
}
