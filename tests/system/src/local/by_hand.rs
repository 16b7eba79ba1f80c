//! Operator requests on real agents: `quorate node fence` and `quorate leave`.

use std::io::{Read, Write};
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_lab::local::{Cluster, Options};
use serde::Deserialize;
use xtask::build;

const TIMEOUT: Duration = Duration::from_secs(120);
const ALL: [u8; 5] = [1, 2, 3, 4, 5];

#[derive(Deserialize)]
struct Fences {
    fences: Vec<Fence>,
}

impl quorate::api::report::Report for Fences {
    const COMMAND: &'static str = "fences";
}

#[derive(Deserialize)]
struct Fence {
    node: u8,
    incarnation: u32,
    why: String,
    requested_on: Option<u8>,
    took_ms: Option<u64>,
}

#[test]
fn an_operator_fences_one_node_and_two_leave() {
    let binary = build::local().unwrap();
    let options = Options { binary: &binary, workload: true, timeout: TIMEOUT };
    let mut cluster = Cluster::prepare(5, &options).unwrap();
    if let Err(error) = run(&mut cluster, &binary) {
        panic!("{error:#}\n{}", cluster.log_tails());
    }
    cluster.remove_files().unwrap();
}

fn run(cluster: &mut Cluster, binary: &Path) -> Result<()> {
    for id in ALL {
        cluster.agent(id).start()?;
    }
    let (_, view) = cluster.wait_active(&ALL)?;
    let coordinator = view.coordinator.expect("an active view has a coordinator");
    let others: Vec<u8> = ALL.into_iter().filter(|id| *id != coordinator).collect();
    let (by, victim, leaver) = (others[0], others[1], others[2]);

    // Invalid or unconfirmed requests must have no effect.
    for (args, why) in [
        (&["fence", "9", "--yes"][..], "no such node"),
        (&["fence", &by.to_string(), "--yes"], "does not fence itself"),
        (&["fence", &victim.to_string()], "no terminal to confirm on"),
    ] {
        let output = order(cluster, binary, by, args)?;
        let printed = String::from_utf8_lossy_owned(output.stderr);
        ensure!(!output.status.success() && printed.contains(why), "{args:?}: {printed}");
    }
    ensure!(cluster.is_active(&ALL)?.is_some(), "a refused request evicted a node");

    let incarnation = cluster.status(victim)?.incarnation;
    one_of_three_at_once(cluster, by, victim, leaver)?;
    cluster.self_fenced(victim)?;
    let rest: Vec<u8> = ALL.into_iter().filter(|id| *id != victim).collect();
    cluster.wait_active(&rest)?;
    let last = last_fence(cluster, by)?;
    ensure!((last.node, last.incarnation, last.why.as_str()) == (victim, incarnation, "ordered"), "{}", last.why);
    ensure!(last.requested_on == Some(by) && last.took_ms.is_some());
    cluster.agent(victim).start()?;
    cluster.wait_active(&ALL)?;

    // First a member leaves, then the coordinator, which may hold the reservation. No node may be reset, and their keys
    // must be removed.
    leaves(cluster, binary, leaver, &[coordinator, by, victim, others[3]])?;
    ensure!(last_fence(cluster, by)?.why == "left");
    leaves(cluster, binary, coordinator, &[by, victim, others[3]])?;
    ensure!(last_fence(cluster, by)?.why == "left");
    cluster.agent(leaver).start()?;
    cluster.agent(coordinator).start()?;
    cluster.wait_active(&ALL)?;
    Ok(())
}

/// More requests at once than the agent serves in one turn, three of them to fence. The agent accepts one and refuses
/// the others, including the last, which it reads in the next turn.
fn one_of_three_at_once(cluster: &mut Cluster, by: u8, victim: u8, other: u8) -> Result<()> {
    let mut requests = vec!["votes".to_owned(); 9];
    requests[0] = format!("fence {victim}");
    (requests[1], requests[8]) = (format!("fence {other}"), format!("fence {other}"));
    let agent = cluster.agent(by);
    agent.stop()?;
    let streams: Vec<_> = requests
        .iter()
        .map(|request| {
            let mut stream = agent.socket.connect()?;
            stream.write_all(format!("{request}\n").as_bytes())?;
            anyhow::Ok(stream)
        })
        .collect::<Result<_>>()?;
    agent.resume()?;
    agent.resume_workload()?;
    for (number, mut stream) in streams.into_iter().enumerate() {
        let mut printed = String::new();
        stream.read_to_string(&mut printed)?;
        let head = match number {
            0 => "quorate 2 0\nThe other members are evicting that node",
            1 => "quorate 2 1\nNothing was done: another request was just accepted",
            8 => "quorate 2 1\nNothing was done: this node already has a request pending to fence",
            _ => "quorate 2 0\n",
        };
        ensure!(printed.starts_with(head), "{number}: {printed}");
    }
    Ok(())
}

fn leaves(cluster: &mut Cluster, binary: &Path, leaver: u8, rest: &[u8]) -> Result<()> {
    succeeds(&order(cluster, binary, leaver, &["leave", "--yes"])?)?;
    let ended = quorate_lab::wait::until("the agent to exit after leaving", TIMEOUT, || cluster.agent(leaver).ended())?;
    ensure!(ended.success(), "the agent that left exited with {ended}");
    let at_end = cluster.data[0].writes(leaver)?;
    cluster.wait_active(rest)?;
    let registrations = cluster.data[0].registrations()?;
    ensure!(!registrations.nodes().contains(&leaver), "the key of the node that left is still registered");
    ensure!(
        registrations.holder().is_some_and(|holder| rest.contains(&holder)),
        "no remaining node holds the reservation"
    );
    ensure!(cluster.data[0].writes(leaver)? == at_end, "the node that left is still writing");
    Ok(())
}

fn order(cluster: &mut Cluster, binary: &Path, on: u8, args: &[&str]) -> Result<Output> {
    let socket = cluster.agent(on).socket.0.clone();
    Ok(Command::new(binary).args(args).args(["--socket", &socket]).output()?)
}

fn succeeds(output: &Output) -> Result<()> {
    let (printed, complained) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{}: {printed}{complained}", output.status);
    Ok(())
}

fn last_fence(cluster: &mut Cluster, on: u8) -> Result<Fence> {
    cluster.wait_for("the fence to complete", |cluster| {
        let answer = cluster.agent(on).socket.ask::<Fences>()?;
        Ok(answer.and_then(|mut answer| answer.fences.pop()).filter(|fence| fence.took_ms.is_some()))
    })
}
