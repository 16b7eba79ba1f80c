//! Everyday accidents of two containers with real daemons, under quorate and under Pacemaker. Each case has a cluster
//! of its own, and several run at a time.
//!
//! A case begins with `== TITLE | MANAGERS | N resets`, and may go on with `| two disks`, with `| three nodes`, or with
//! `| ping` if the router answers the ping of `quorate setup`. It passes if quorate resets no more nodes than that or
//! than Pacemaker, and serves the client at its end. Its lines are:
//!
//! - the ids of nodes, then `#` and a shell command that must succeed, `?` and one that is repeated until it does, or
//!   `:` and `kill`, `boot`, `pause`, `resume`, `cut`, `mute` or `unmute`. A `q` before the ids leaves the line out
//!   under Pacemaker;
//! - `router`: it answers from now on;
//! - `client PORT`: waits for the service, and measures from then on;
//! - `watch SECONDS`, and `storage SECONDS` for which the disks are silent.

use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use fs_err as fs;
use quorate::admin::machines::step::Plan;
use quorate::admin::machines::survey::Survey;
use quorate::admin::operations::plan::{Origin, decide};
use quorate::admin::prepare::wishes::Wishes;
use quorate::config::schema::text;
use quorate_lab::containers::{Containers, System};
use quorate_lab::machines::Machines;
use quorate_lab::vm::distro::{SERVERS_SUITE, SUITE, Tree};
use xtask::paths::RunDir;
use xtask::process;

/// The clusters mostly wait, so two processors carry this many.
const AT_A_TIME: usize = 6;
const LINE_WITHIN: Duration = Duration::from_secs(120);
/// A service that does not answer this long after the last line is lost.
const SERVED_WITHIN: Duration = Duration::from_secs(30);
/// A service that comes up only for a moment does not give this many answers in that time.
const ANSWERS_MIN: usize = 50;
/// The client connects this often, and gives up after as long.
const EVERY: Duration = Duration::from_millis(100);
/// Records each change of the health.
const HOOK: &str = "[[hook]]\non = ['health']\nprogram = '/usr/sbin/record-health'\n";

/// The accidents of services.
pub fn services() -> Result<()> {
    play_all(include_str!("cases.txt"))
}

/// Attempts to write to the storage of a service on a node that does not own it.
pub fn guards() -> Result<()> {
    play_all(include_str!("guards.txt"))
}

/// What an administrator is told of faults, and of harmless events.
pub fn health() -> Result<()> {
    play_all(include_str!("health.txt"))
}

/// Services that are containers of Podman and of Docker. Quadlets need the Podman of Debian 13.
pub fn engines() -> Result<()> {
    play_all_in(include_str!("engines.txt"), |run| Tree::extended(SUITE, "engines", include_str!("engines.sh"), run))
}

/// Faults of network and storage in the cluster that setup writes for two machines, with each node as the owner.
pub fn two_nodes() -> Result<()> {
    let mut cases = String::new();
    let routers = [("a router", "", "ping"), ("a router without ping", "router", ""), ("no router", "", "")];
    for (round, (with, router, heuristic)) in (0..2).flat_map(|round| routers.map(|router| (round, router))) {
        let (owner, standby) = (1 + round % 2, 2 - round % 2);
        let has_router = !(router.is_empty() && heuristic.is_empty());
        let mut add = |title: &str, resets: u8, lines: String| {
            // Pacemaker knows neither the router nor the emulated disks.
            let managers = if !has_router && !lines.contains("storage") { "both" } else { "quorate" };
            cases += &format!(
                "\n== {with}: {title} | {managers} | {resets} resets | {heuristic}\n{router}\n\
                 21# lab define service:web:{owner} address unit:apache2\n\
                 client 80\nwatch 11\n{lines}\nwatch 12"
            );
        };
        add("standby's cable", 1, format!("{standby}: cut"));
        add("owner's cable", 1, format!("{owner}: cut"));
        if has_router {
            add("standby's port silent", 1, format!("{standby}: mute"));
            add("owner's port silent", 1, format!("{owner}: mute"));
        }
        // Without a router and with one that ignores pings, setup writes the same file.
        if heuristic.is_empty() && has_router {
            add("switch silent 20 s", 0, "12: mute\nwatch 20\n12: unmute".into());
            continue;
        }
        for seconds in [5, 20, 60] {
            add(&format!("switch silent {seconds} s"), 0, format!("12: mute\nwatch {seconds}\n12: unmute"));
        }
        for seconds in [20, 60] {
            add(&format!("storage silent {seconds} s"), 0, format!("storage {seconds}"));
        }
    }
    play_all(&cases)
}

/// One case under one manager.
#[derive(Clone, Copy)]
struct Case<'a> {
    title: &'a str,
    is_ours: bool,
    resets_max: u32,
    node_count: u8,
    has_two_disks: bool,
    has_ping: bool,
    lines: &'a str,
}

/// The harm that a case has done.
struct Cost {
    resets: u32,
    /// The client's longest time without an answer; `None` if it gets none at the end.
    gap: Option<Duration>,
}

fn parse(text: &str) -> Result<Vec<Case<'_>>> {
    let only = std::env::var("ONLY").unwrap_or_default();
    let mut cases = Vec::new();
    for (head, lines) in text.split("\n== ").skip(1).filter_map(|case| case.split_once('\n')) {
        let [title, managers, resets, ref more @ ..] = head.split(" | ").collect::<Vec<_>>()[..] else {
            bail!("bad line `{head}`")
        };
        let resets_max = resets.trim_end_matches(" resets").parse()?;
        let (has_two_disks, has_ping) = (more == ["two disks"], more == ["ping"]);
        let node_count = if more == ["three nodes"] { 3 } else { 2 };
        let ours = Case { title, is_ours: true, resets_max, node_count, has_two_disks, has_ping, lines };
        cases.extend(
            [Some(ours), (managers == "both").then_some(Case { is_ours: false, ..ours })].into_iter().flatten(),
        );
    }
    cases.retain(|case| only.split(',').any(|part| case.title.contains(part)));
    ensure!(!cases.is_empty(), "no title has `{only}`");
    Ok(cases)
}

fn play_all(text: &str) -> Result<()> {
    play_all_in(text, |run| Tree::extended(SERVERS_SUITE, "daemons", include_str!("packages.sh"), run))
}

/// Plays the cases in the system that `unpack` makes.
fn play_all_in(text: &str, unpack: impl FnOnce(&RunDir) -> Result<Tree>) -> Result<()> {
    process::be_quiet();
    let system = System::install(|run| {
        let tree = unpack(run)?;
        tree.add_file("usr/sbin/record-health", 0o755, "#!/bin/sh\nexec lab record_health\n")?;
        tree.add_file("usr/sbin/lab", 0o755, include_str!("lab.sh")).map(|()| tree)
    })?;
    let cases = parse(text)?;
    let (queue, results) = (Mutex::new(cases.iter()), Mutex::new(Vec::new()));
    let next = || queue.lock().expect("no thread panics").next();
    let work = || {
        for case in std::iter::from_fn(next) {
            let cost = Stage::play(&system, case);
            let what = cost.as_ref().map_or_else(|error| format!("FAILED: {error:#}"), |cost| summary(&[cost]));
            println!("{}, {}: {what}", case.title, if case.is_ours { "quorate" } else { "Pacemaker" });
            results.lock().expect("no thread panics").push((*case, cost.ok()));
        }
    };
    std::thread::scope(|scope| (0..AT_A_TIME).for_each(|_| drop(scope.spawn(work))));
    judge(&cases, &results.into_inner().expect("no thread panics"))
}

/// Prints a row for each title.
fn judge(cases: &[Case<'_>], results: &[(Case<'_>, Option<Cost>)]) -> Result<()> {
    let (mut seen, mut failed) = (Vec::new(), Vec::new());
    println!("\n| case | quorate | Pacemaker |\n|---|---|---|");
    for &Case { title, resets_max, .. } in cases {
        if seen.contains(&title) {
            continue;
        }
        seen.push(title);
        let all = || results.iter().filter(|(case, _)| case.title == title);
        let of = |is_ours| all().filter(move |(case, _)| case.is_ours == is_ours).filter_map(|(_, cost)| cost.as_ref());
        println!("| {title} | {} | {} |", summary(&Vec::from_iter(of(true))), summary(&Vec::from_iter(of(false))));
        let resets_max = of(false).filter(|cost| cost.gap.is_some()).map(|cost| cost.resets).fold(resets_max, u32::min);
        if all().any(|(_, cost)| cost.is_none()) || of(true).any(|cost| cost.gap.is_none() || cost.resets > resets_max)
        {
            failed.push(title);
        }
    }
    ensure!(failed.is_empty(), "failed: {}", failed.join("; "));
    Ok(())
}

fn summary(costs: &[&Cost]) -> String {
    let resets: u32 = costs.iter().map(|cost| cost.resets).sum();
    let gap = costs.iter().filter_map(|cost| cost.gap).max().map(|gap| format!(", gap {:.1} s", gap.as_secs_f64()));
    let lost = costs.iter().filter(|cost| cost.gap.is_none()).count();
    let lost = if lost > 0 { format!(", {lost} LOST") } else { String::new() };
    if costs.is_empty() {
        "-".into()
    } else {
        format!("{resets} reset in {}{}{lost}", costs.len(), gap.unwrap_or_default())
    }
}

/// The file that `quorate setup` writes for machines with one empty disk, with the name of the emulated disk.
fn file_of_setup(node_count: u8, has_ping: bool) -> Result<String> {
    let survey = |id: u8| {
        let (version, mac) = (env!("CARGO_PKG_VERSION"), format!("02:00:00:00:00:0{id}"));
        let facts = format!(
            "name node{id}\nquorate {version}\nmac {mac}\naddress 10.0.0.{id}/24 eth0 {mac} static\n\
             disk sdb naa.b\nvolume sdb 8000000000 blank\n{}",
            if has_ping { "router 10.0.0.254" } else { "" }
        );
        let host = if id == 1 { String::new() } else { format!("node{id}") };
        Survey::parse(&host, &facts)
    };
    let surveys: Vec<_> = (1..=node_count).map(survey).collect();
    let options = Wishes { no_file_system: true, ..Wishes::default() };
    let keys = Origin::Keys(["a1", "b2"].map(|byte| byte.repeat(32)));
    let goal = decide(&options, &surveys, &keys, &|_, proposal| proposal.into(), &mut Plan::default());
    Ok(goal.source.0.replace("wwid:naa.b", "data1/disk"))
}

/// The cluster of one case.
struct Stage {
    nodes: Containers,
    off: Vec<u8>,
    resets: u32,
    /// When the client has got its answers.
    answers: Arc<Mutex<Vec<Instant>>>,
    /// The client ends when this is dropped.
    client: Option<mpsc::Sender<()>>,
}

impl Stage {
    fn play(system: &Arc<System>, case: &Case<'_>) -> Result<Cost> {
        let second = if case.has_two_disks { "[[data]]\ndevice = 'data2/disk-part2'\n" } else { "" };
        let toml = file_of_setup(case.node_count, case.has_ping)? + second + HOOK;
        let nodes = Containers::boot_all(system, text::cluster(&toml)?)?;
        fs::write(nodes.disks.join("cluster.toml"), toml)?;
        let mut stage = Stage { nodes, off: Vec::new(), resets: 0, answers: Arc::default(), client: None };
        let change = if case.is_ours { "" } else { "12? lab whole\n12# lab use_pacemaker\n12: kill\n12: boot" };
        // The heuristic keeps the nodes from their quorum disk until the router answers.
        let router = case.has_ping.then_some("router");
        let whole = format!("{}? lab whole", &"123"[..case.node_count.into()]);
        for line in change.lines().chain(router).chain([whole.as_str()]).chain(case.lines.lines()) {
            if !line.is_empty() && (case.is_ours || !line.starts_with('q')) {
                stage.line(line.trim_start_matches('q')).with_context(|| stage.nodes.disks.display().to_string())?;
            }
        }
        let is_served = stage.is_served_within(SERVED_WITHIN)?;
        let gap = stage.answers().windows(2).map(|pair| pair[1] - pair[0]).max().filter(|_| is_served);
        if is_served && stage.resets <= case.resets_max {
            stage.nodes.remove()?;
        }
        Ok(Cost { resets: stage.resets, gap })
    }

    fn line(&mut self, line: &str) -> Result<()> {
        let (head, rest) = line.split_once(' ').unwrap_or((line, ""));
        let length = || rest.parse().map(Duration::from_secs);
        match head {
            "router" => self.nodes.add_router(),
            "client" => self.start_client(rest.parse()?),
            "watch" => self.until(length()?, |_| false).map(drop),
            "storage" => self.nodes.silence_storage(length()?),
            _ => {
                let (ids, how) = head.split_at(head.len() - 1);
                ids.bytes().try_for_each(|digit| self.on_node(digit - b'0', how, rest))
            }
        }
    }

    fn on_node(&mut self, id: u8, how: &str, command: &str) -> Result<()> {
        match (how, command) {
            (":", "kill") => self.nodes.kill(id).map(|()| self.off.push(id)),
            (":", "boot") => self.nodes.boot(id).map(|()| self.off.retain(|off| *off != id)),
            (":", "pause") => self.nodes.pause(id),
            (":", "resume") => self.nodes.resume(id),
            (":", "cut") => self.nodes.set_link(id, false),
            (":", "mute" | "unmute") => self.nodes.set_bridge(id, if command == "mute" { id.into() } else { 0 }),
            ("#", _) => self.nodes.shell_within(id, command, LINE_WITHIN).map(drop),
            ("?", _) if self.until(LINE_WITHIN, |stage| stage.nodes.shell(id, command).is_ok())? => Ok(()),
            ("?", _) => self.nodes.shell(id, command).map(drop),
            _ => bail!("bad line `{id}{how} {command}`"),
        }
    }

    /// Waits for a condition, and meanwhile boots the nodes that are reset. False if the time ends first.
    fn until(&mut self, within: Duration, condition: impl Fn(&Stage) -> bool) -> Result<bool> {
        let end = Instant::now() + within;
        while Instant::now() < end {
            self.nodes.ids().into_iter().try_for_each(|id| self.reset_if_due(id))?;
            if condition(self) {
                return Ok(true);
            }
            std::thread::sleep(3 * EVERY);
        }
        Ok(false)
    }

    /// Of two nodes that pull each other's power switch, only one succeeds.
    fn reset_if_due(&mut self, id: u8) -> Result<()> {
        let switch = |id: u8| self.nodes.disks.join(format!("reset-node{id}"));
        if self.off.contains(&id) {
            let _ = fs::remove_file(switch(id));
        } else if switch(id).exists() || !self.nodes.is_on(id)? {
            self.nodes.kill(id)?;
            self.nodes.ids().into_iter().for_each(|id| _ = fs::remove_file(switch(id)));
            self.nodes.boot(id)?;
            self.resets += 1;
        }
        Ok(())
    }

    fn answers(&self) -> Vec<Instant> {
        self.answers.lock().expect("the client does not panic").clone()
    }

    fn is_served_within(&mut self, within: Duration) -> Result<bool> {
        let before = self.answers().len();
        self.until(within, |stage| stage.answers().len() >= before + ANSWERS_MIN)
    }

    fn start_client(&mut self, port: u16) -> Result<()> {
        let ((sender, ended), answers) = (mpsc::channel(), Arc::clone(&self.answers));
        self.client = Some(sender);
        self.nodes.spawn_client(move || {
            while ended.recv_timeout(EVERY) == Err(RecvTimeoutError::Timeout) {
                if TcpStream::connect_timeout(&SocketAddr::from(([10, 0, 0, 50], port)), EVERY).is_ok() {
                    answers.lock().expect("nobody panics with the lock").push(Instant::now());
                }
            }
        })?;
        ensure!(self.is_served_within(LINE_WITHIN)?, "the service has never answered");
        Ok(())
    }
}
