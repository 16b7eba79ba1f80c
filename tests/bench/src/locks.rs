//! `cargo xtask bench locks`: POSIX locks on GFS2 under quorate and under dlm_controld, which take turns in the same
//! three VMs. Emulation inflates all times, so only the ratios carry over to real machines.

use anyhow::{Context, Result, anyhow, ensure};
use argh::FromArgs;
use quorate_lab::story::Story;
use quorate_system::vm::Run;
use quorate_system::vm::locks::{Cluster, NODES};

use Load::{Coordinator, Member, PingPong};

/// The arguments of the guests' command `stack`. The last two are dlm_controld with that `plock_ownership`.
const STACKS: [&str; 3] = ["quorate", "ownership=0", "ownership=1"];

/// A load, with the arguments of `locker rate`. The third node holds a lock in the file `shared`.
enum Load {
    Coordinator(&'static str),
    Member(&'static str),
    /// On this many nodes, of which the coordinator is the last.
    PingPong(usize),
}

/// The rates, and whether the packets of that load get a row too. No two loads have the same file of their own.
const LOADS: [(&str, Load, bool); 13] = [
    ("coordinator, own file", Coordinator("lock 1 a"), false),
    ("coordinator, shared file", Coordinator("lock 1 shared"), false),
    ("member, own file", Member("lock 1 b"), true),
    ("member, shared file", Member("lock 1 shared"), true),
    ("F_GETLK, own file", Member("test 1 c"), false),
    ("F_GETLK, shared file", Member("test 1 shared"), false),
    ("ping_pong, one node", PingPong(1), false),
    ("ping_pong, two nodes", PingPong(2), false),
    ("ping_pong, three nodes", PingPong(3), false),
    ("16 processes, own file", Member("lock 16 d"), false),
    ("16 processes, shared file", Member("lock 16 shared"), false),
    ("200 processes, own file", Member("lock 200 e"), false),
    ("200 processes, shared file", Member("lock 200 shared"), false),
];

/// Compare POSIX locks on GFS2 with those of corosync and dlm_controld, in three VMs.
#[derive(FromArgs)]
#[argh(subcommand, name = "locks")]
pub struct Locks {
    /// number of turns of each stack (default: 5)
    #[argh(option, default = "5")]
    rounds: usize,
}

/// The figures of one load under one stack, one for each round in which it has worked.
#[derive(Default)]
struct Samples {
    rates: Vec<f64>,
    packets: Vec<f64>,
}

type Table = [[Samples; STACKS.len()]; LOADS.len()];

impl Locks {
    pub fn run(self) -> Result<()> {
        ensure!(self.rounds > 0, "--rounds must be at least 1");
        // corosync's token has ten seconds too.
        let run = Run::from_args(&["run"], &["locks", "--relaxed", "--suite", "bookworm"])
            .map_err(|exit| anyhow!(exit.output))?;
        let mut table = Table::default();
        let done = Cluster::with(&run, &mut Story::begin(), |story, cluster| {
            (0..self.rounds * STACKS.len()).try_for_each(|turn| {
                let name = format!("round {}: {}", 1 + turn / STACKS.len(), STACKS[turn % STACKS.len()]);
                story.step(&name, |story| take_turn(story, cluster, turn, &mut table))
            })
        });
        print(&table);
        done?;
        ensure!(table.iter().flatten().all(|samples| samples.rates.len() == self.rounds), "some loads have failed");
        Ok(())
    }
}

fn take_turn(story: &Story, cluster: &Cluster, turn: usize, table: &mut Table) -> Result<()> {
    let stack = turn % STACKS.len();
    for order in ["unmount", "stop", "release", &format!("start {}", STACKS[stack])] {
        // The first turn finds quorate running.
        let ids = if order == "release" { &NODES[..1] } else { &NODES };
        (turn > 0).then(|| cluster.ask(ids, &format!("stack {order}"))).transpose()?;
    }
    cluster.ask(&NODES, "lab mount_gfs2")?;
    let [coordinator, member, third] = if stack == 0 { cluster.roles()? } else { NODES };
    let enter = format!("cd /gfs2/{turn}");
    cluster.ask(&[third], &format!("mkdir /gfs2/{turn} && {enter} && touch shared"))?;
    cluster.ask(&[third], &format!("{enter} && lab start_holder root write 1 1 shared && lab held"))?;
    for ((name, load, _), row) in LOADS.iter().zip(table) {
        let (ids, command) = match load {
            Coordinator(args) => (&[coordinator][..], format!("locker rate {args}")),
            Member(args) => (&[member][..], format!("locker rate {args}")),
            PingPong(nodes) => (&[member, third, coordinator][..*nodes], format!("lab ping_pong_rate {nodes}")),
        };
        match cluster.ask(ids, &format!("{enter} && {command}")) {
            Ok(printed) => {
                story.saw(format_args!("{name}: {}", printed.join(" + ")));
                row[stack].rates.push(column(&printed, 0).with_context(|| format!("no rate in {printed:?}"))?);
                row[stack].packets.extend(column(&printed, 1));
            }
            Err(error) => story.saw(format_args!("{name}: FAILED: {error:#}")),
        }
    }
    cluster.ask(&[third], "lab stop_holder").map(drop)
}

/// The sum of the numbers that the nodes have printed in this place.
fn column(printed: &[String], place: usize) -> Option<f64> {
    printed.iter().map(|line| line.split_whitespace().nth(place)?.parse::<f64>().ok()).sum()
}

fn print(table: &Table) {
    let head = |title: &str| println!("\n| {title} | {} | ratio |\n|---|--:|--:|--:|--:|", STACKS.join(" | "));
    println!("\nEach cell has minimum / median / maximum. The ratio is quorate's median to the better of the others.");
    head("locks with their unlocks, or tests, a second");
    for ((name, ..), row) in LOADS.iter().zip(table) {
        print_row(name, row.each_ref().map(|samples| spread(&samples.rates)), 0, f64::max);
    }
    head("packets for a lock and an unlock, with heartbeats");
    for ((name, ..), row) in LOADS.iter().zip(table).filter(|((.., has_packets), _)| *has_packets) {
        print_row(name, row.each_ref().map(|samples| spread(&samples.packets)), 3, f64::min);
    }
}

fn print_row(name: &str, spreads: [[f64; 3]; STACKS.len()], digits: usize, better: fn(f64, f64) -> f64) {
    let cells = spreads.map(|spread| spread.map(|value| format!("{value:.digits$}")).join(" / "));
    let [ours, unowned, owned] = spreads.map(|[_, median, _]| median);
    println!("| {name} | {} | {:.2} |", cells.join(" | "), ours / better(unowned, owned));
}

/// Minimum, median and maximum.
fn spread(values: &[f64]) -> [f64; 3] {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let Some(last) = sorted.len().checked_sub(1) else { return [f64::NAN; 3] };
    [sorted[0], sorted[last / 2].midpoint(sorted[sorted.len() / 2]), sorted[last]]
}
