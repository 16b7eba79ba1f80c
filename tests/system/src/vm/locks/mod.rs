//! POSIX locks in the numbers of file servers and VM stores, on three nodes with Debian at the default timing.
//!
//! The transcripts name nodes by their roles: `C` is the coordinator when the transcript begins, and `A` and `B` are
//! the others. `lab.sh` has the command `lab`, and tests/guest the command `locker`.

mod cluster;

use anyhow::{Result, ensure};
use quorate_lab::story::Story;

use super::Run;
pub use cluster::{Cluster, NODES};

type Transcripts = fn(&Run) -> Vec<String>;

/// Those that kill a node come last, because the next transcript has to wait for its boot.
pub const TRIALS: [(&str, Transcripts); 8] = [
    ("storm", |run| vec![storm(run.minutes)]),
    ("greedy", |_| vec![include_str!("greedy.txt").into()]),
    ("images", |_| vec![include_str!("images.txt").into()]),
    ("signals", |_| vec![include_str!("signals.txt").into()]),
    ("nfs", |_| vec![include_str!("nfs.txt").into()]),
    ("crowd", |_| vec![include_str!("idle.txt").into(), crowd("gfs2")]),
    ("crowd-ocfs2", |_| vec![crowd("ocfs2")]),
    ("samba", |_| vec![include_str!("samba.txt").into()]),
];

pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    Cluster::with(run, story, |story, cluster| {
        for (name, transcripts) in TRIALS.into_iter().filter(|(name, _)| run.wants(name)) {
            let play = |story: &mut Story| transcripts(run).iter().try_for_each(|steps| cluster.play(story, steps));
            ensure!(story.trial(name, play), "the cluster may be broken");
        }
        Ok(())
    })
}

/// Each minute has a line of its own, because the time for one line is limited.
fn storm(minutes: u32) -> String {
    include_str!("storm.txt").replace("@MINUTES@\n", &"CAB# lab crowd 60\n".repeat(minutes as usize))
}

fn crowd(file_system: &str) -> String {
    include_str!("crowd.txt").replace("@TYPE@", file_system)
}
