//! `cargo xtask bench latency`: measures the timing of the run loops of five agents on this machine, idle and with
//! clients that query continuously. The loop's own figures come from its status. Reply latency is measured by the
//! client, which works with any build.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use argh::FromArgs;
use quorate_lab::local::{Cluster, Memory, Options, Socket};
use serde::Deserialize;
use xtask::build;

const NODES: u8 = 5;
/// The timeout for the cluster to form.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The interval between two status queries. Each node in turn is queried every 100 ms.
const POLL_EVERY: Duration = Duration::from_millis(20);
/// The queries of the clients: `quorate status --json`, that of `watch nodes`, and one larger than that of `events
/// follow`, which reads only new events.
const QUESTIONS: [&str; 3] = ["status json", "nodes", "events"];

/// Measure the run loops of five agents on this machine: turns, lateness, replies, CPU, memory.
#[derive(FromArgs)]
#[argh(subcommand, name = "latency")]
pub struct Latency {
    /// duration of each of the two measurements in seconds (default: 30)
    #[argh(option, default = "30")]
    seconds: u64,
    /// number of clients of node 1 in the second measurement (default: 5)
    #[argh(option, default = "5")]
    clients: u8,
    /// measure this binary, for example an earlier build, instead of building this tree
    #[argh(option)]
    binary: Option<PathBuf>,
}

impl Latency {
    pub fn run(self) -> Result<()> {
        ensure!(self.seconds > 0, "--seconds must be at least 1");
        let binary = self.binary.map_or_else(build::local, Ok)?;
        let mut cluster = Cluster::prepare(NODES, &Options { binary: &binary, workload: false, timeout: TIMEOUT })?;
        let done = measure(&mut cluster, Duration::from_secs(self.seconds), self.clients);
        match done {
            Ok(()) => cluster.remove_files(),
            Err(error) => Err(error.context(cluster.log_tails())),
        }
    }
}

fn measure(cluster: &mut Cluster, time: Duration, clients: u8) -> Result<()> {
    let ids = cluster.ids();
    for &id in &ids {
        cluster.agent(id).start()?;
    }
    cluster.wait_active(&ids)?;
    let sockets: Vec<Socket> = ids.iter().map(|&id| cluster.agent(id).socket.clone()).collect();
    println!(
        "{NODES} agents with default timing, each queried every 100 ms. Times in us; turns and lateness are rounded \
         up to the"
    );
    println!(
        "next power of two. Lateness: the time from the deadline that the loop waits for to the start of its turn."
    );
    println!("\nidle for {} s", time.as_secs());
    show(&watched(&sockets, time)?);
    println!("\nwith {clients} clients that query node 1 continuously for {} s", time.as_secs());
    let over = AtomicBool::new(false);
    let answers = std::thread::scope(|scope| -> Result<u64> {
        let hammers: Vec<_> = (0..clients).map(|_| scope.spawn(|| hammer(&sockets[0], &over))).collect();
        let watched = watched(&sockets, time);
        over.store(true, Ordering::Relaxed);
        let mut answers = 0;
        for hammer in hammers {
            answers += hammer.join().map_err(|_| anyhow::anyhow!("a client panicked"))??;
        }
        show(&watched?);
        Ok(answers)
    })?;
    println!("the clients received {} replies per second", answers / time.as_secs());
    ids.iter().try_for_each(|&id| cluster.agent(id).check_on())
}

/// Sends queries until told to stop. Returns the number of replies.
fn hammer(socket: &Socket, over: &AtomicBool) -> Result<u64> {
    let mut answers = 0;
    for question in QUESTIONS.iter().cycle() {
        if over.load(Ordering::Relaxed) {
            break;
        }
        socket.command(question)?.context("an agent has exited")?;
        answers += 1;
    }
    Ok(answers)
}

/// The loop's figures in the status. Older builds lack some of them.
#[derive(Deserialize)]
struct Reported {
    uptime_ms: u64,
    cpu_ms: u64,
    memory: Memory,
    turns: Option<Durations>,
    lateness: Option<Durations>,
}

impl quorate::api::report::Report for Reported {
    const COMMAND: &'static str = "status";
}

#[derive(Clone, Debug, Deserialize, PartialEq)]
struct Durations {
    longest_us: u64,
    buckets: Vec<Bucket>,
}

#[derive(Clone, Debug, Deserialize, PartialEq)]
struct Bucket {
    end_us: Option<u64>,
    count: u64,
}

impl Durations {
    /// The measurements since `before`.
    fn since(mut self, before: &Durations) -> Durations {
        for (now, before) in self.buckets.iter_mut().zip(&before.buckets) {
            now.count -= before.count;
        }
        // If the maximum predates this measurement, only the histogram bucket of the maximum since then is known.
        if self.longest_us == before.longest_us {
            let last = self.buckets.iter().rfind(|bucket| bucket.count > 0);
            self.longest_us = last.map_or(0, |last| last.end_us.unwrap_or(u64::MAX).min(self.longest_us));
        }
        self
    }

    fn count(&self) -> u64 {
        self.buckets.iter().map(|bucket| bucket.count).sum()
    }

    /// The upper bound of the given percentile.
    fn within_us(&self, percent: u64) -> u64 {
        let wanted = (self.count() * percent).div_ceil(100);
        let mut seen = 0;
        let end = self.buckets.iter().find(|bucket| {
            seen += bucket.count;
            seen >= wanted
        });
        end.and_then(|bucket| bucket.end_us).map_or(self.longest_us, |end_us| end_us.min(self.longest_us))
    }
}

/// The measurements of one node.
struct Row {
    before: Reported,
    after: Reported,
    answers_us: Vec<u64>,
}

/// Queries each node in turn for this time.
fn watched(sockets: &[Socket], time: Duration) -> Result<Vec<Row>> {
    let reported = |socket: &Socket| socket.ask::<Reported>()?.context("an agent has exited");
    let before = sockets.iter().map(reported).collect::<Result<Vec<_>>>()?;
    let mut answers_us = vec![Vec::new(); sockets.len()];
    let until = Instant::now() + time;
    for index in (0..sockets.len()).cycle() {
        let asked = Instant::now();
        if asked >= until {
            break;
        }
        reported(&sockets[index])?;
        answers_us[index].push(asked.elapsed().as_micros() as u64);
        std::thread::sleep(POLL_EVERY.saturating_sub(asked.elapsed()));
    }
    let after = sockets.iter().map(reported).collect::<Result<Vec<_>>>()?;
    let rows = before.into_iter().zip(after).zip(answers_us);
    Ok(rows.map(|((before, after), answers_us)| Row { before, after, answers_us }).collect())
}

fn show(rows: &[Row]) {
    println!("              turns                     lateness              replies");
    println!(
        "node     per s  50 %  99 %    max    50 %  99 %    max    50 %   99 %     max   CPU %  arena KiB  resident KiB"
    );
    for (id, row) in (1..).zip(rows) {
        let Row { before, after, answers_us } = row;
        let ms = (after.uptime_ms - before.uptime_ms).max(1);
        let of = |now: &Option<Durations>, then: &Option<Durations>| Some(now.clone()?.since(then.as_ref()?));
        let turns = of(&after.turns, &before.turns);
        let lateness = of(&after.lateness, &before.lateness);
        let a_second = turns.as_ref().map_or("-".into(), |turns| (turns.count() * 1000 / ms).to_string());
        let mut sorted = answers_us.clone();
        sorted.sort_unstable();
        println!(
            "{id:>4}  {a_second:>8}  {}  {}  {:>6} {:>6} {:>7}  {:>6.2}  {:>9}  {:>12}",
            three(turns.as_ref()),
            three(lateness.as_ref()),
            share(&sorted, 50),
            share(&sorted, 99),
            share(&sorted, 100),
            (after.cpu_ms - before.cpu_ms) as f64 * 100.0 / ms as f64,
            after.memory.high_water.div_ceil(1024),
            after.memory.resident.map_or("-".into(), |bytes| bytes.div_ceil(1024).to_string()),
        );
    }
}

/// The 50 % and 99 % limits and the maximum, or a placeholder if the build does not report them.
fn three(durations: Option<&Durations>) -> String {
    match durations {
        Some(durations) => {
            let [half, most, all] = [50, 99, 100].map(|percent| durations.within_us(percent));
            format!("{half:>5} {most:>5} {all:>6}")
        }
        None => format!("{:>5} {:>5} {:>6}", "-", "-", "-"),
    }
}

/// The value at the given percentile.
fn share(sorted: &[u64], percent: usize) -> u64 {
    let index = (sorted.len() * percent).div_ceil(100);
    sorted.get(index.saturating_sub(1)).copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn durations(longest_us: u64, counts: [u64; 3]) -> Durations {
        let buckets = [Some(16), Some(32), None].into_iter().zip(counts);
        Durations { longest_us, buckets: buckets.map(|(end_us, count)| Bucket { end_us, count }).collect() }
    }

    #[test]
    fn earlier_measurements_are_subtracted() {
        let before = durations(900, [5, 0, 1]);
        let quiet = durations(900, [104, 1, 1]).since(&before);
        assert_eq!((quiet.count(), quiet.within_us(99), quiet.within_us(100)), (100, 16, 32));
        let longer = durations(950, [5, 1, 2]).since(&before);
        assert_eq!((longer.count(), longer.within_us(50), longer.within_us(100)), (2, 32, 950));
        assert_eq!(before.clone().since(&before).within_us(99), 0);
    }

    #[test]
    fn a_percentile_is_one_of_the_values() {
        assert_eq!((share(&[1, 2, 3], 50), share(&[1, 2, 3], 99), share(&[], 99)), (2, 3, 0));
    }
}
