//! A small cluster of real processes under `cargo test`. No test depends on the speed of the machine.

use std::time::Duration;

use quorate::scsi::target::Personality;
use quorate_lab::config::Config;
use quorate_lab::local::{Cluster, Options};
use xtask::{build, paths};

/// Generous, because the machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(120);
const ALL: [u8; 3] = [1, 2, 3];

#[test]
fn a_paused_holder_is_evicted_resets_and_rejoins() {
    let binary = build::local().unwrap();
    let options = Options { binary: &binary, workload: true, timeout: TIMEOUT };
    let mut cluster = Cluster::prepare(3, &options).unwrap();
    if let Err(error) = run(&mut cluster) {
        panic!("{error:#}\n{}", cluster.log_tails());
    }
    cluster.remove_files().unwrap();
}

fn run(cluster: &mut Cluster) -> anyhow::Result<()> {
    for id in ALL {
        cluster.agent(id).start()?;
    }
    cluster.wait_active(&ALL)?;
    let holder = cluster.data[0].registrations()?.holder().expect("an active view has a reservation");
    let incarnation = cluster.status(holder)?.incarnation;
    cluster.wait_for("the reservation holder to write", |cluster| {
        Ok((cluster.data[0].writes(holder)?.counter(incarnation) > 0).then_some(()))
    })?;
    let survivors: Vec<u8> = ALL.into_iter().filter(|id| *id != holder).collect();

    cluster.pause(holder)?;
    cluster.wait_active(&survivors)?;
    let at_activation = cluster.data[0].writes(holder)?;
    let log_before = cluster.agent(holder).log_text().len();
    cluster.agent(holder).resume_workload()?;
    cluster.wait_for("a write by the evicted workload to be refused", |cluster| {
        let refused = cluster.agent(holder).log_text()[log_before..].contains("reservation conflict (EBADE)");
        Ok(refused.then_some(()))
    })?;
    cluster.agent(holder).resume()?;
    cluster.self_fenced(holder)?;
    assert_eq!(cluster.data[0].writes(holder)?, at_activation, "the evicted incarnation wrote after the activation");

    let used = memory_used(cluster, &survivors)?;
    cluster.agent(holder).start()?;
    cluster.wait_active(&ALL)?;
    assert!(cluster.status(holder)?.incarnation > incarnation, "the node rejoined with the same incarnation");
    // The eviction and return of a node must not leave permanent allocations on the others.
    let later = memory_used(cluster, &survivors)?;
    assert!(
        later.iter().zip(&used).all(|((least, _), (_, most))| least <= most),
        "a survivor's arena grew: {used:?}, {later:?}"
    );
    Ok(())
}

/// On the disk of every platform, the reservation holder is fenced, resets and rejoins. `cargo xtask demo
/// --personality` runs the complete demonstration.
#[test]
fn a_holder_is_fenced_on_every_platform() {
    let binary = build::local().unwrap();
    let options = Options { binary: &binary, workload: false, timeout: TIMEOUT };
    for personality in Personality::ALL {
        let mut cluster = Cluster::prepare_on(personality, 3, &options).unwrap();
        if let Err(error) = loses_its_holder(&mut cluster) {
            panic!("{personality}: {error:#}\n{}", cluster.log_tails());
        }
        cluster.remove_files().unwrap();
    }
}

fn loses_its_holder(cluster: &mut Cluster) -> anyhow::Result<()> {
    for id in ALL {
        cluster.agent(id).start()?;
    }
    cluster.wait_active(&ALL)?;
    let holder = cluster.data[0].registrations()?.holder().expect("an active view has a reservation");
    let survivors: Vec<u8> = ALL.into_iter().filter(|id| *id != holder).collect();
    cluster.pause(holder)?;
    cluster.wait_active(&survivors)?;
    cluster.agent(holder).resume()?;
    cluster.self_fenced(holder)?;
    cluster.agent(holder).start()?;
    cluster.wait_active(&ALL)?;
    Ok(())
}

/// Every cluster in configs/ with real agents: all nodes get into one active view with all votes.
#[test]
fn every_example_cluster_comes_up() {
    let binary = build::local().unwrap();
    let options = Options { binary: &binary, workload: false, timeout: TIMEOUT };
    let mut names: Vec<String> = std::fs::read_dir(paths::workspace().join("configs"))
        .unwrap()
        .filter_map(|entry| entry.unwrap().path().file_stem()?.to_str().map(String::from))
        .collect();
    names.sort();
    assert!(names.len() >= 8, "{names:?}");
    for name in names {
        let config = Config::load(&name).unwrap().cluster().unwrap();
        let mut cluster = Cluster::of(&config, &options).unwrap();
        if let Err(error) = comes_up(&mut cluster, &config) {
            panic!("{name}: {error:#}\n{}", cluster.log_tails());
        }
        cluster.remove_files().unwrap();
    }
}

/// The output of `quorate config import` for RHCS files works once its placeholders are filled in: key, addresses and
/// the data disk, which a cluster.conf need not have, and a valid node id, because RHCS permitted higher ones.
#[test]
fn every_imported_cluster_comes_up() {
    let binary = build::local().unwrap();
    let options = Options { binary: &binary, workload: false, timeout: TIMEOUT };
    for name in ["walkthrough", "two-node", "gfs2", "sixteen"] {
        let path = paths::workspace().join(format!("tests/data/golden/import-{name}.toml"));
        let written = std::fs::read_to_string(path).unwrap();
        let mut nodes = 0;
        let filled: String = written
            .lines()
            .map(|line| match line {
                "# key = \"64 hex digits\"" => format!("key = \"{}\"\n", "5a".repeat(32)),
                "# signing_key = \"64 hex digits\"" => format!("signing_key = \"{}\"\n", "6b".repeat(32)),
                "# addresses = [\"IP/24\"]" => {
                    nodes += 1;
                    format!("addresses = [\"10.0.0.{nodes}/24\"]\n")
                }
                "# [[data]]" => "[[data]]\n".into(),
                "# device = \"lun:0\"" => "device = \"lun:0\"\n".into(),
                "id = 117" => "id = 5\n".into(),
                other => format!("{other}\n"),
            })
            .collect();
        let config = quorate::config::schema::text::cluster(&filled);
        let config = config.unwrap_or_else(|error| panic!("{name}: {error}\n{filled}"));
        let mut cluster = Cluster::of(&config, &options).unwrap();
        if let Err(error) = comes_up(&mut cluster, &config) {
            panic!("{name}: {error:#}\n{}", cluster.log_tails());
        }
        cluster.remove_files().unwrap();
    }
}

fn comes_up(cluster: &mut Cluster, config: &quorate::config::Cluster) -> anyhow::Result<()> {
    let ids = cluster.ids();
    for &id in &ids {
        cluster.agent(id).start()?;
    }
    cluster.wait_active(&ids)?;
    let (expected, quorum) = (config.expected_votes(), config.quorum());
    for id in ids {
        // An active view may still wait for the quorum disk, whose votes it did not need.
        cluster.wait_for("all votes", |cluster| {
            let status = cluster.status(id)?;
            assert_eq!((status.expected_votes, status.quorum), (expected, quorum), "node {id}");
            Ok((status.quorate && status.total_votes == expected).then_some(()))
        })?;
    }
    Ok(())
}

/// Sixteen agents: six die at once, including the coordinator, then eight more; then all return.
#[test]
fn sixteen_nodes_shrink_to_two_and_recover() {
    let binary = build::local().unwrap();
    let options = Options { binary: &binary, workload: false, timeout: TIMEOUT };
    let config = Config::for_lab("sixteen-node").unwrap().cluster().unwrap();
    let mut cluster = Cluster::of(&config, &options).unwrap();
    if let Err(error) = falls_and_comes_back(&mut cluster) {
        panic!("{error:#}\n{}", cluster.log_tails());
    }
    cluster.remove_files().unwrap();
}

fn falls_and_comes_back(cluster: &mut Cluster) -> anyhow::Result<()> {
    let all = cluster.ids();
    for &id in &all {
        cluster.agent(id).start()?;
    }
    let (_, view) = cluster.wait_active(&all)?;
    let coordinator = view.coordinator.expect("an active view has a coordinator");
    let mut left = all.clone();
    left.retain(|id| *id != coordinator);
    let (mut dying, mut dead) = (vec![coordinator], Vec::new());
    for deaths in [5, 8] {
        dying.extend(left.split_off(left.len() - deaths));
        while let Some(id) = dying.pop() {
            cluster.agent(id).kill()?;
            dead.push(id);
        }
        cluster.wait_active(&left)?;
    }
    for &id in &dead {
        cluster.agent(id).start()?;
    }
    cluster.wait_active(&all)?;
    Ok(())
}

/// One LUN for data and quorum disk: a fenced node cannot write its slot but can still join. After all nodes were down,
/// the fenced ones can start without the node that fenced them.
#[test]
fn one_lun_can_hold_data_and_quorum_disk() {
    let binary = build::local().unwrap();
    let options = Options { binary: &binary, workload: false, timeout: TIMEOUT };
    let config = Config::for_lab("same-lun").unwrap().cluster().unwrap();
    assert!(config.shares_lun());
    let mut cluster = Cluster::of(&config, &options).unwrap();
    if let Err(error) = shares_one_disk(&mut cluster) {
        panic!("{error:#}\n{}", cluster.log_tails());
    }
    cluster.remove_files().unwrap();
}

fn shares_one_disk(cluster: &mut Cluster) -> anyhow::Result<()> {
    const REFUSED: &str = "the LUN's reservation refuses this node";
    for id in ALL {
        cluster.agent(id).start()?;
    }
    cluster.wait_active(&ALL)?;
    cluster.agent(3).kill()?;
    cluster.wait_active(&[1, 2])?;
    let reported = cluster.agent(3).log_text().matches(REFUSED).count();
    cluster.agent(3).start()?;
    cluster.wait_active(&ALL)?;
    assert!(cluster.agent(3).log_text().matches(REFUSED).count() > reported, "the slot write was not refused");

    for id in [2, 3] {
        cluster.agent(id).kill()?;
    }
    cluster.wait_active(&[1])?;
    cluster.agent(1).kill()?;
    for id in [2, 3] {
        cluster.agent(id).start()?;
    }
    cluster.wait_active(&[2, 3])?;
    cluster.agent(1).start()?;
    cluster.wait_active(&ALL)?;
    Ok(())
}

fn memory_used(cluster: &Cluster, ids: &[u8]) -> anyhow::Result<Vec<(u64, u64)>> {
    ids.iter().map(|&id| cluster.memory_used(id)).collect()
}
