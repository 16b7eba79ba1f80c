//! Two nodes with two iSCSI paths each under multipathd. In every round each path is cut while the nodes are idle,
//! under load, during a fence and during a join. No member may be reset or lose a write, and no victim may write.

mod host;
pub mod installed;

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate_lab::config::Config;
use quorate_lab::story::Story;
use quorate_lab::vm::qemu::Accelerator;
use quorate_lab::vm::relay::Path;
use quorate_lab::vm::switch::Switch;
use quorate_lab::vm::target::{DATA_BYTES, Layout, Lio, Place, Target};
use quorate_lab::watch::RESETS;
use xtask::board::Board;
use xtask::image::kernel::Kernel;
use xtask::paths::RunDir;
use xtask::{apt, build};

use super::Run;
use host::{Host, REFUSED, WORKS};

/// Slower than the agent's patience with a path.
const SLOW: Path = Path::Slow(Duration::from_millis(1200));
const BOTH: [usize; 2] = [0, 1];
/// The LUN of the disk that comes and goes.
const NEW_LUN: u8 = 7;
/// Messages of the agent and its writer.
const COMMITTED: &str = " committed";
const ACTIVE: &str = " is active";
const FENCED: &str = "Fenced ";
const WRITES: &str = "writes acknowledged";

/// A fault of one path.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Cut,
    Slow,
    Replaced,
}

impl Fault {
    fn inject(self, host: &Host, path: usize) -> Result<()> {
        match self {
            Self::Cut => host.relays[path].set(Path::Cut),
            Self::Slow => host.relays[path].set(SLOW),
            Self::Replaced => host.replace(path)?,
        }
        Ok(())
    }
}

/// Runs the scenario, with the quorum disk on a LUN of its own or on that of the data.
pub fn run(run: &Run, story: &mut Story, layout: Layout) -> Result<()> {
    apt::ensure_for_vms()?;
    run.target.ensure_installed()?;
    build::binary()?;
    let board = Board::for_qemu(&run.board)?;
    let kernel = Kernel::fetch(&board.kernel.package, None)?;
    let files = RunDir::create()?;
    println!("logs and disks: {}", files.files().display());
    let accelerator = Accelerator::choose(run.kvm);
    let place = Place { board: &board, kernel: &kernel, accelerator, run: &files, data_bytes: DATA_BYTES, saved: None };
    let target = Target::start(run.target, layout, &place)?;
    let lun = |index: usize| format!("lun:{}", target.luns[index].number);
    let (data, qdisk) = match layout {
        Layout::OneLun | Layout::Empty => (lun(0) + "-part2", lun(0) + "-part1"),
        Layout::TwoLuns | Layout::WithSpare => (lun(0), lun(1)),
    };
    let config = Config::load("two-node")?.with_writer()?;
    let (config, _) = run.target.suit(config.with_data_device(&data).with_qdisk_device(&qdisk));
    target.qdisk.in_file(&files.file("qdisk.partition"), |file| config.format_qdisk(file, &["--adopt"]))?;
    let more = |versions| config.clone().with_second_disk(&format!("lun:{NEW_LUN}")).later(versions);
    let configs =
        [("config", config.clone()), ("more", more(1)), ("fewer", config.clone().later(2)), ("again", more(3))];
    let initrd = host::image(&place, &target, &configs)?;
    let _switch = Switch::start(&files, &[1, 2])?;
    let hosts = [Host::boot(1, &place, &target, &initrd)?, Host::boot(2, &place, &target, &initrd)?];
    let done = rounds(story, &hosts, run.rounds, layout).and_then(|()| match target.lio() {
        Ok(lio) => new_disk(story, &hosts, &lio).and_then(|()| dead_disk(story, &hosts, &lio)),
        // The others cannot export a further LUN.
        Err(_) => Ok(()),
    });
    if run.keep {
        println!("{done:?}\nthe VMs keep running until Enter is pressed");
        std::io::stdin().read_line(&mut String::new())?;
    }
    done
}

fn rounds(story: &mut Story, hosts: &[Host; 2], rounds: u32, layout: Layout) -> Result<()> {
    story.step("two nodes write through two paths each", |story| {
        hosts.iter().try_for_each(Host::connect)?;
        hosts.iter().try_for_each(|host| host.await_paths(2).and_then(|()| host.run("udevadm settle").map(drop)))?;
        hosts.iter().flat_map(|host| &host.relays).for_each(|relay| relay.set(WORKS));
        hosts.iter().try_for_each(Host::start_agent)?;
        hosts.iter().try_for_each(|host| host.wait_for_line(WRITES, 0).map(drop))?;
        story.saw(hosts[0].run("multipath -ll | cat")?);
        mend(hosts)
    })?;
    story.step("a new path stays out of the map while the agent is stopped", |story| unattended(story, hosts))?;
    if !matches!(layout, Layout::OneLun) {
        story.step("a path that leads to another LUN is not used", |story| misdirected(story, hosts))?;
    }
    for (round, path) in (1..=rounds).flat_map(|round| BOTH.map(|path| (round, path))) {
        story.step(&format!("round {round}, path {path} cut: idle, load, fence, join"), |story| {
            cut(story, hosts, path, false)?;
            cut(story, hosts, path, true)?;
            // Each node is the victim twice in a row: as the holder of the reservation, and then without it.
            let victim = (round as usize + path) % 2;
            fence(story, &hosts[1 - victim], &hosts[victim], path, Fault::Cut)?;
            join(story, &hosts[victim], path, round % 2 == 1)?;
            mend(hosts)
        })?;
    }
    for (path, fault) in [(0, Fault::Replaced), (1, Fault::Slow), (1, Fault::Replaced), (0, Fault::Slow)] {
        story.step(&format!("path {path} during a fence: {fault:?}; added after the join"), |story| {
            let victim = &hosts[path];
            fence(story, &hosts[1 - path], victim, path, fault)?;
            victim.log_out(path)?;
            victim.start_agent()?;
            victim.wait_for_line(WRITES, 0)?;
            victim.log_in(path)?;
            mend(hosts)
        })?;
    }
    Ok(())
}

/// A LUN whose map exists already becomes a data disk. The victim's next agent has the configuration without it.
fn new_disk(story: &mut Story, hosts: &[Host; 2], lio: &Lio<'_>) -> Result<()> {
    let [survivor, victim] = hosts;
    let has_keys = |count: &str| survivor.run(&format!("quorate pr keys lun:{NEW_LUN} | grep '{count} registered'"));
    story.step("a LUN with two paths is added", |story| {
        lio.shell(&format!("add_lun {NEW_LUN} 8"))?;
        hosts.iter().try_for_each(Host::find_new_lun)?;
        story.saw(survivor.run("quorate config apply /etc/quorate/more --yes")?);
        has_keys("4").and_then(|_| mend(hosts))
    })?;
    story.step("a node is fenced on both disks while a path is cut", |story| {
        fence(story, survivor, victim, 0, Fault::Cut)?;
        has_keys("2")?;
        victim.await_paths(2)?;
        victim.start_agent()?;
        victim.wait_for_line(WRITES, 0)?;
        mend(hosts).and_then(|()| has_keys("4")).map(drop)
    })?;
    story.step("the LUN is removed, and keeps no key", |story| {
        story.saw(survivor.run("quorate config apply /etc/quorate/fewer --yes")?);
        survivor.run(&format!("until quorate pr keys lun:{NEW_LUN} | grep 'NO registered'; do sleep 0.5; done"))?;
        mend(hosts)
    })
}

/// No fence covers a disk that is given up, so a write that waits in its map must fail before a path can come back.
fn dead_disk(story: &mut Story, hosts: &[Host; 2], lio: &Lio<'_>) -> Result<()> {
    let [survivor, victim] = hosts;
    let on_both = |line: &str| hosts.iter().try_for_each(|host| host.run(line).map(drop));
    story.step("the LUN is added again and dies, and writes wait in its maps", |_| {
        survivor.run("quorate config apply /etc/quorate/again --yes")?;
        lio.shell(&format!("remove_lun {NEW_LUN}"))?;
        hosts.iter().try_for_each(Host::await_dead_lun)?;
        on_both(&format!("queue_write {NEW_LUN}"))
    })?;
    story.step("it is given up: its paths are deleted, and those writes fail", |story| {
        on_both("[ ! -e /run/write-status ]")?;
        // It is refused until the disk has failed on both nodes.
        story.saw(survivor.run("until quorate give-up 2 --yes; do sleep 1; done")?);
        on_both("until [ -s /run/write-status ]; do sleep 0.5; done; grep -x 1 /run/write-status")?;
        on_both(&format!("! ls -d /sys/class/scsi_disk/*:{NEW_LUN}"))?;
        on_both("map_queues $data_lun")?;
        mend(hosts)
    })?;
    story.step("a node is fenced without that disk", |story| fence(story, survivor, victim, 1, Fault::Cut))
}

/// Ends all faults, and waits until all paths carry writes.
fn mend(hosts: &[Host; 2]) -> Result<()> {
    hosts.iter().flat_map(|host| &host.relays).for_each(|relay| relay.set(WORKS));
    hosts.iter().try_for_each(|host| host.await_writes(&BOTH).and_then(|()| host.await_paths(2)))?;
    hosts.iter().try_for_each(|host| host.run("no_real_time_io").map(drop))
}

/// Tests udev rule and blacklist alone. Both agents are stopped, so that neither evicts the other.
fn unattended(story: &Story, hosts: &[Host; 2]) -> Result<()> {
    let signal = |name| hosts.iter().try_for_each(|host| host.run(&format!("signal_agent {name}")).map(drop));
    signal("STOP")?;
    hosts[0].replace(1)?;
    hosts[0].run("until grep -q AWAITS_QUORATE /run/udev/data/b*; do sleep 0.5; done; udevadm settle")?;
    story.saw(hosts[0].run("multipathd reconfigure && multipathd show paths")?);
    hosts[0].await_writes(&[0])?;
    signal("CONT")?;
    mend(hosts)
}

/// The path keeps its device and the WWID in sysfs, but the keys that it shows are those of the quorum disk's LUN.
fn misdirected(story: &Story, hosts: &[Host; 2]) -> Result<()> {
    for (path, host) in hosts.iter().enumerate() {
        let mark = host.mark();
        host.relays[path].set(Path::Misdirected);
        story.saw(host.wait_for_line("no longer leads to", mark)?);
        story.saw(host.wait_for_line("has failed", mark)?);
        host.relays[path].set(WORKS);
        story.saw(host.wait_for_line("is registered and in use", mark)?);
    }
    mend(hosts)
}

/// Cuts a path of both nodes until their kernels have given it up.
fn cut(story: &Story, hosts: &[Host; 2], path: usize, load: bool) -> Result<()> {
    let signal = |name| hosts.iter().try_for_each(|host| host.run(&format!("signal_writer {name}")).map(drop));
    if !load {
        signal("STOP")?;
    }
    hosts.iter().for_each(|host| host.relays[path].set(Path::Cut));
    hosts.iter().try_for_each(|host| host.await_paths(1))?;
    if !load {
        signal("CONT")?;
    }
    hosts.iter().try_for_each(|host| host.await_writes(&[1 - path]))?;
    story
        .saw(format_args!("cut {}: both write through the other path", if load { "under load" } else { "while idle" }));
    mend(hosts)
}

/// Stops the victim's agent while its writer goes on. The fault hits both nodes once the eviction is committed.
fn fence(story: &mut Story, survivor: &Host, victim: &Host, path: usize, fault: Fault) -> Result<()> {
    victim.check_unharmed()?;
    let mark = survivor.mark();
    victim.run("signal_agent STOP")?;
    survivor.wait_for_line(COMMITTED, mark)?;
    fault.inject(survivor, path)?;
    fault.inject(victim, path)?;
    story.saw(survivor.wait_for_line(ACTIVE, mark)?);
    let active = Instant::now();
    story.figure(survivor.wait_for_line(FENCED, mark)?.rsplit("quorate: ").take(1).collect::<String>().trim());
    story.saw(victim.wait_for_line(REFUSED, 0)?);
    [survivor, victim].iter().for_each(|host| host.relays[path].set(WORKS));
    victim.run("write_through_each_path")?;
    victim.run("signal_agent CONT")?;
    story.saw(victim.wait_for_line(RESETS, 0)?);
    let late: usize = BOTH.iter().map(|&path| victim.writes(path, active)).sum();
    ensure!(late == 0, "the disk accepted {late} writes of node {} after its fence", victim.id);
    victim.run("as_after_reboot")?;
    survivor.await_writes(&[1 - path])
}

/// Cuts a path before the agent starts, or when the node has become a member and is about to register.
fn join(story: &Story, host: &Host, path: usize, early: bool) -> Result<()> {
    host.await_paths(2)?;
    if early {
        host.relays[path].set(Path::Cut);
    }
    host.start_agent()?;
    host.wait_for_line(COMMITTED, 0)?;
    host.relays[path].set(Path::Cut);
    host.wait_for_line(WRITES, 0)?;
    story.saw(format_args!("node {} has joined and writes through path {}", host.id, 1 - path));
    host.await_writes(&[1 - path])
}
