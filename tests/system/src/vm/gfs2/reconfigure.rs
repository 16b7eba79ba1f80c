//! Configuration changes while all nodes are working. A file applied on one node adds a sixth node and slows down a
//! heuristic. Then a node is reset whose image still has the old configuration. Finally the sixth node is removed and
//! the key is changed, on a serial console.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use quorate::base::NodeId;
use quorate::config::Cluster;
use quorate_guest::line::Command;
use quorate_lab::config;
use quorate_lab::machines::{ANSWER_WITHIN, BOOT_WITHIN};
use quorate_lab::story::Story;
use quorate_lab::wait;
use quorate_lab::watch::{BOOTS, RESETS};
use quorate_lab::watch::{Marks, Members, plain};

use super::console::run_command;
use super::faults;
use super::stage::{RECOVERED_WITHIN, Stage};

/// The binary in our images.
const QUORATE: &str = "/init";
/// The file into which an operator writes the configuration.
const FILE: &str = "/run/next.toml";
/// Its compiled form.
const BLOB: &str = "/run/next.config";
/// Keys in the sources are public and protect nothing.
const NEXT_KEY: [u8; 32] = *b"lab-key-that-comes-after-it-----";
/// The new interval of the heuristic; the default is 2000.
const INTERVAL_MS: u32 = 3_000;

/// A change is refused, another one is applied, survives the boot of an old image, and is reverted.
pub fn run(story: &mut Story, stage: &Stage<'_>) -> Result<()> {
    let others = faults::others(stage)?;
    let (operator, reset) = (*others.first().context("there are others")?, *others.last().context("there are others")?);
    let old = &stage.watch.cluster;
    let mut six = larger(old)?;
    six.version = old.version + 1;
    let mut five = old.clone();
    five.version = old.version + 2;
    (five.key, five.previous_key) = (NEXT_KEY, Some(old.key));

    for topic in TOPICS {
        run_command(story, stage, operator, topic)?;
    }
    let before = stage.watch.together(&stage.ids())?;
    is_refused(story, stage, operator, &six)?;
    let larger_ms = goes_over(story, stage, operator, &six, &before, by_command)?;
    for topic in TOPICS {
        run_command(story, stage, operator, topic)?;
    }
    let works_ms = comes_back(story, stage, reset, &six)?;
    let before = stage.watch.together(&stage.ids())?;
    let smaller_ms = goes_over(story, stage, reset, &five, &before, on_the_console)?;
    for topic in ["votes", "config status"] {
        run_command(story, stage, reset, topic)?;
    }
    let kept = format!("Kept     configuration {} ", five.version);
    wait::until("the configuration on the quorum disk", RECOVERED_WITHIN, || {
        let shown = stage.program(operator, &format!("{QUORATE} qdisk show {}", qdisk(&five)?))?;
        Ok(shown.contains(&kept).then_some(()))
    })?;
    story.saw(format_args!("the quorum disk has configuration {}", five.version));
    stage.verify(story, &stage.ids())?;
    story.figure(format_args!(
        "changed after {larger_ms} ms and {smaller_ms} ms; a node with the old image is back at work {works_ms} ms \
         after its reset"
    ));
    stage.work(&stage.ids())
}

const TOPICS: [&str; 5] = ["status", "nodes", "votes", "heuristics", "config status"];

/// Adds a node, which is never started, and changes the interval of the heuristic.
fn larger(old: &Cluster) -> Result<Cluster> {
    let mut cluster = old.clone();
    let mut node = cluster.nodes.last().context("a cluster has nodes")?.clone();
    let next = node.id.get() + 1;
    node.id = NodeId::new(next).context("there is room for one more node")?;
    node.name.clear();
    node.name.push_str(&format!("my-vm{next}")).ok().context("a short name")?;
    for address in &mut node.addresses {
        let std::net::IpAddr::V4(ip) = address.ip else { bail!("the lab's nodes must have IPv4 addresses") };
        address.ip = std::net::Ipv4Addr::from_bits(ip.to_bits() + 1).into();
    }
    if let Some(mac) = &mut node.mac {
        mac[5] += 1;
    }
    cluster.nodes.push(node).ok().context("there is room for one more node")?;
    for heuristic in cluster.qdisk.iter_mut().flat_map(|qdisk| &mut qdisk.heuristics) {
        (heuristic.interval_ms, heuristic.timeout_ms) = (INTERVAL_MS, INTERVAL_MS);
    }
    Ok(cluster)
}

/// The device of the quorum disk, as an argument for `quorate qdisk`.
fn qdisk(cluster: &Cluster) -> Result<&str> {
    Ok(&cluster.qdisk.as_ref().context("the trial needs a quorum disk")?.device)
}

/// Applies the configuration with the command, which waits for the result.
fn by_command(story: &Story, stage: &Stage<'_>, operator: u8, cluster: &Cluster) -> Result<()> {
    apply(story, stage, operator, cluster)?.map(drop)
}

/// Applies the compiled configuration on a serial console.
fn on_the_console(story: &Story, stage: &Stage<'_>, operator: u8, cluster: &Cluster) -> Result<()> {
    stage.ask(operator, &Command::Write { file: FILE.into(), text: config::toml(cluster)? })?;
    stage.program(operator, &format!("{QUORATE} config compile {FILE} -o {BLOB}"))?;
    // The node that was added before has never had a machine.
    let removed = cluster.nodes.len() + 1;
    run_command(story, stage, operator, &format!("config apply {BLOB} --is-off {removed}\nyes")).map(drop)
}

/// Writes the file on a node and applies it there. Returns the output of the command, whether it succeeded or not.
fn apply(story: &Story, stage: &Stage<'_>, operator: u8, cluster: &Cluster) -> Result<Result<String>> {
    stage.ask(operator, &Command::Write { file: FILE.into(), text: config::toml(cluster)? })?;
    let arguments = ["config", "apply", FILE, "--yes"].map(str::to_owned).to_vec();
    let line = stage.line(operator)?;
    let asked = line.send(&Command::Run { program: QUORATE.into(), arguments })?;
    let printed = wait::until("`config apply` to finish", RECOVERED_WITHIN, || line.answered(&asked))?;
    story.did(format_args!("on node {operator}: quorate config apply {FILE} --yes"));
    match &printed {
        Ok(text) => story.saw(text.trim_end()),
        Err(error) => story.saw(format!("{error:#}").trim_end()),
    }
    Ok(printed)
}

/// A change that is impossible in a running cluster must have no effect.
fn is_refused(story: &mut Story, stage: &Stage<'_>, operator: u8, next: &Cluster) -> Result<()> {
    let watch = stage.watch;
    let (before, console) = (watch.together(&stage.ids())?, watch.marks());
    let mut other = next.clone();
    other.port += 1;
    for address in other.nodes.iter_mut().flat_map(|node| &mut node.addresses) {
        address.port = other.port;
    }
    let Err(why) = apply(story, stage, operator, &other)? else { bail!("a port change was accepted") };
    let why = format!("{why:#}");
    ensure!(why.contains("cluster.port"), "the new port was refused for another reason: {why}");
    unchanged(stage, &before, &console)?;
    for id in stage.ids() {
        let printed = watch.printed(id, &console)?;
        ensure!(!printed.contains("onfiguration "), "node {id} received a refused configuration: {printed}");
    }
    let status = run_command(story, stage, operator, "config status")?;
    ensure!(!status.contains(" is ready on "), "the refused configuration is staged: {status}");
    numbers(stage, &watch.cluster)?;
    story.saw("refused without any effect");
    Ok(())
}

/// Applies one file on one node, and waits until all nodes use it. No node may be restarted, and no recovery may
/// interrupt their work.
fn goes_over(
    story: &mut Story,
    stage: &Stage<'_>,
    operator: u8,
    next: &Cluster,
    before: &Members,
    apply: fn(&Story, &Stage<'_>, u8, &Cluster) -> Result<()>,
) -> Result<u128> {
    let watch = stage.watch;
    let (console, lines) = (watch.marks(), stage.marks()?);
    let since = Instant::now();
    apply(story, stage, operator, next)?;
    let expected = format!("Now running configuration {}", next.version);
    for id in stage.ids() {
        watch.wait_for_line(id, &expected, &console, RECOVERED_WITHIN)?;
    }
    let took = since.elapsed().as_millis();
    numbers(stage, next)?;
    unchanged(stage, before, &console)?;
    for id in stage.ids() {
        let kernel = stage.kernel(id, &lines)?;
        let recovers = kernel.iter().find(|line| line.contains("jid=") || line.contains("dlm_recover"));
        ensure!(recovers.is_none(), "node {id} started a recovery: {recovers:?}");
    }
    for id in stage.ids() {
        let printed = watch.printed(id, &console)?;
        for line in printed.lines().filter(|line| line.contains("onfiguration ") || line.contains("is active: ")) {
            story.saw(format_args!("the console of node {id}: {}", plain(line)));
        }
    }
    let (nodes, votes) = (next.nodes.len(), next.expected_votes());
    story.saw(format_args!(
        "after {took} ms all nodes run version {} with {nodes} nodes and {votes} votes; all have kept their \
         incarnations and are working",
        next.version
    ));
    Ok(took)
}

/// Checks that all nodes use the votes and the heuristics of this configuration.
fn numbers(stage: &Stage<'_>, cluster: &Cluster) -> Result<()> {
    let wanted = (cluster.version, cluster.expected_votes(), cluster.quorum());
    for id in stage.ids() {
        let status = stage.watch.status(id)?;
        let found = (status.config_version, status.expected_votes, status.quorum);
        ensure!(found == wanted, "node {id} has version, votes and quorum {found:?}, expected {wanted:?}");
        let report = stage.watch.lab.node(id)?.report("heuristics", ANSWER_WITHIN)?;
        let rows = report["heuristics"].as_array().context("a list of heuristics")?;
        let found = rows.iter().map(|row| row["interval_ms"].as_u64());
        let wanted = cluster.qdisk.iter().flat_map(|qdisk| &qdisk.heuristics);
        let wanted = wanted.map(|heuristic| Some(heuristic.interval_ms.into()));
        ensure!(found.eq(wanted), "node {id} has different heuristics: {report}");
    }
    Ok(())
}

/// Checks that all nodes are in an active view with their old incarnations, none was reset, and all acknowledge
/// another record.
fn unchanged(stage: &Stage<'_>, before: &Members, console: &Marks) -> Result<()> {
    let now = stage.watch.together(&stage.ids())?;
    ensure!(now == *before, "{before:?} before, {now:?} now");
    stage.watch.check_no_reset_except(&[], console)?;
    stage.works_on(&stage.ids())
}

/// A reset node boots with the configuration in its image, and must receive the cluster's current one before it joins.
fn comes_back(story: &mut Story, stage: &Stage<'_>, id: u8, now: &Cluster) -> Result<u128> {
    let watch = stage.watch;
    let left = watch.but(&[id]);
    let before = watch.together(&stage.ids())?;
    let (console, lines) = (watch.marks(), stage.marks()?);
    let since = Instant::now();
    // The node resets before it can reply.
    for line in ["reboot now", "yes"] {
        watch.lab.node(id)?.console().type_line(line)?;
    }
    watch.wait_for_line(id, RESETS, &console, RECOVERED_WITHIN)?;
    story.did(format_args!(
        "`reboot now` on the console of node {id}, whose image has version {}",
        watch.cluster.version
    ));
    stage.forget_workers(&[id]);
    let (active, line) = watch.wait_active(&left, &console, since, RECOVERED_WITHIN)?;
    story.saw(format_args!("the others have evicted it after {} ms; {line}", active.as_millis()));
    watch.wait_for_line(id, BOOTS, &console, BOOT_WITHIN)?;
    let booted = since.elapsed();
    watch.wait_for_line(id, &format!("Now running configuration {}", now.version), &console, BOOT_WITHIN)?;
    let taken = since.elapsed();
    let members = watch.together(&stage.ids())?;
    let member = since.elapsed();
    stage.mounted(&[id], &lines)?;
    let mounted = since.elapsed();
    stage.work(&[id])?;
    let works = since.elapsed();
    ensure!(
        members[&id] > before[&id],
        "node {id} has rejoined with its old incarnation: {before:?} before, {members:?} now"
    );
    numbers(stage, now)?;
    stage.works_on(&stage.ids())?;
    watch.check_no_reset_except(&[id], &console)?;
    let printed = watch.printed(id, &console)?;
    for line in printed.lines().filter(|line| line.contains("onfiguration ")) {
        story.saw(format_args!("the console of node {id}: {}", plain(line)));
    }
    let ms = |time: Duration| time.as_millis();
    story.saw(format_args!(
        "node {id} boots after {} ms, has version {} after {} ms, is a member after {} ms, has mounted after {} ms, \
         is working after {} ms",
        ms(booted),
        now.version,
        ms(taken),
        ms(member),
        ms(mounted),
        ms(works)
    ));
    for topic in ["status", "config status"] {
        run_command(story, stage, id, topic)?;
    }
    Ok(ms(works))
}
