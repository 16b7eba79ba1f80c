//! Kit.ps1, unchanged, in real PowerShell. Stand-ins for Microsoft's cmdlets drive QEMU, so this proves the script, and
//! not Hyper-V.

mod hosts;
mod machines;

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use fs_err as fs;
use quorate_lab::story::Story;
use serde_json::Value;
use xtask::kit::host::web;

use self::hosts::Hosts;

/// Covers the move of the service from a node that shuts down, under emulation.
const PAGE_GAP_MAX: Duration = Duration::from_secs(30);
const FOURTH_NODE: &str = "\n[[node]]\nid = 4\nname = \"node4\"\naddresses = [\"192.168.77.14/24\"]\n";

/// What a host must refuse, and one trial on two nodes.
pub fn short(story: &mut Story) -> Result<()> {
    let hosts = &mut Hosts::new()?;
    story.step("Kit.ps1 has only the syntax of Windows PowerShell", |_| {
        hosts.make_kit(&["--nodes", "2", "--size", "1G"])?;
        hosts.check_syntax()
    })?;
    story.step("a bad host is refused with all its faults at once", |_| refuse_bad_hosts(hosts))?;
    story.step("one server without a cluster gets a switch, and loses it again", |_| use_one_server(hosts))?;
    start(story, hosts)?;
    story.step("the trial `pause` passes", |story| {
        hosts.run("test -Only pause -Yes")?;
        expect_report(story, hosts, &["PASS pause", "node2 ran on OTHER-HOST"])
    })?;
    remove(story, hosts)
}

/// The whole life of a kit with three nodes.
pub fn life(story: &mut Story) -> Result<()> {
    let hosts = &mut Hosts::new()?;
    hosts.make_kit(&["--nodes", "3", "--size", "1G"])?;
    start(story, hosts)?;
    story.step("a file that one node writes is there on another", |_| {
        hosts.run("console node1 'hostname >/storage/note && sync'")?;
        let (status, _) = hosts.attempt("console node2 'exit 7'")?;
        ensure!(status == Some(7), "the command's status is lost: {status:?}");
        expect_note(hosts)
    })?;
    story.step("the whole test", |story| {
        hosts.run("test -Yes")?;
        let passed = ["migration", "path", "fenced-write", "pause", "network", "storage-cut", "shutdown", "last-node"];
        let passed = passed.map(|trial| format!("PASS {trial}"));
        let mut lines: Vec<&str> = passed.iter().map(String::as_str).collect();
        lines.extend(["NOT RUN backup", "NOT RUN storage-restart", "only the VMs lost power"]);
        expect_report(story, hosts, &lines)
    })?;
    story.step("a fourth node and a new image arrive while the page is served", |story| renew(story, hosts))?;
    story.step("the GFS2 grows, and is sound", |story| {
        let before_kib = size_kib(hosts)?;
        hosts.make_kit(&["--size", "2G"])?;
        hosts.run("update")?;
        let after_kib = size_kib(hosts)?;
        story.saw(format_args!("{before_kib} KiB before, {after_kib} KiB after"));
        ensure!(after_kib > before_kib + (512 << 10), "the file system has not grown");
        hosts.run("check")?;
        web::fetch(hosts.machines.web_port).map(drop)
    })?;
    story.step("the nodes and the storage lose power, and `start` brings all back", |_| {
        hosts.machines.cut_power()?;
        hosts.run("start")?;
        expect_note(hosts)
    })?;
    story.step("`stop` shuts all nodes down", |_| {
        hosts.run("stop")?;
        ensure!(hosts.machines.running_nodes()? == 0, "a node still runs");
        Ok(())
    })?;
    remove(story, hosts)
}

/// An image whose web server cannot start must not reach all nodes.
pub fn broken_image(story: &mut Story) -> Result<()> {
    let hosts = &mut Hosts::new()?;
    hosts.make_kit(&["--nodes", "2", "--size", "1G"])?;
    hosts.run("start")?;
    let script = hosts.kit.join("files/etc/quorate/programs/web");
    let good = fs::read_to_string(&script)?;
    story.step("`update` stops at the first node, and the page returns", |_| {
        fs::write(&script, good.replace("is_running && exit 0", "exit 1"))?;
        hosts.make_kit(&[])?;
        hosts.refused("update", &["does not serve the page"])?;
        hosts.run("start").map(drop)
    })?;
    story.step("the corrected image reaches all nodes", |_| {
        fs::write(&script, format!("{good}# corrected\n"))?;
        hosts.make_kit(&[])?;
        hosts.run("update")?;
        for id in 1..=2 {
            hosts.run(&format!("console node{id} 'grep -q corrected /etc/quorate/programs/web'"))?;
        }
        Ok(())
    })?;
    remove(story, hosts)
}

fn refuse_bad_hosts(hosts: &mut Hosts) -> Result<()> {
    let healthy = hosts.facts.clone();
    hosts.facts.has_module = false;
    hosts.facts.is_elevated = false;
    hosts.facts.volume = None;
    hosts.facts.free_memory_kib = 1024;
    hosts.facts.sparse_files = vec!["data.vhdx"];
    hosts
        .refused("create", &["module is missing", "not elevated", "no shared storage", "free memory", "SparseFile"])?;
    hosts.facts = healthy.clone();
    hosts.as_admin("New-VM -Name my-cluster-node1 -Generation 2 -Path /elsewhere -SwitchName cluster | Out-Null")?;
    let said = hosts.as_admin("try { Start-VM -VM (Get-VM) } catch { \"$_\" }")?;
    ensure!(said.contains("has StaticMemory False"), "the stand-ins boot a VM with the defaults of Hyper-V: {said}");
    let before = hosts.registry()?;
    hosts.facts.free_bytes = 1 << 20;
    hosts.refused("start -Switch typo", &["GB free", "no virtual switch 'typo'", "'my-cluster-node1' on"])?;
    hosts.facts = healthy;
    hosts.run("remove -Yes")?;
    ensure!(hosts.registry()? == before, "the host has changed");
    expect_no_files(hosts)?;
    hosts.as_admin("Remove-VM -VM (Get-VM) -Force").map(drop)
}

fn use_one_server(hosts: &mut Hosts) -> Result<()> {
    let volume = hosts.facts.volume.take();
    let said = hosts.run("create -Unsupported -Path 'Volume 1'")?;
    ensure!(said.contains("which Microsoft does not support"), "the kind of the shared disks is not named");
    let address = &hosts.registry()?["Addresses"]["vEthernet (quorate-my-cluster)"];
    ensure!(address == "192.168.77.1/24", "the host is not the gateway: {address}");
    hosts.run("remove -Yes")?;
    let registry = hosts.registry()?;
    ensure!(count(&registry["Switches"]) == 1 && count(&registry["Addresses"]) == 1, "the network stays: {registry}");
    hosts.facts.volume = volume;
    expect_no_files(hosts)
}

fn start(story: &mut Story, hosts: &mut Hosts) -> Result<()> {
    story.step("a second `create` changes nothing, and the keys are private", |_| {
        hosts.run("create -Switch cluster")?;
        let first = hosts.registry()?;
        hosts.run("create")?;
        ensure!(hosts.registry()? == first, "the hosts have changed");
        let access = &first["Access"][&*hosts.kit.to_string_lossy()];
        let private =
            "/inheritance:r /grant:r *S-1-5-21-1-2-3-500:(OI)(CI)F *S-1-5-32-544:(OI)(CI)F *S-1-5-18:(OI)(CI)F";
        ensure!(access == private, "the kit's folder has the rights {access}");
        Ok(())
    })?;
    story.step("`start` ends when the page is served", |story| {
        let said = hosts.run("start")?;
        ensure!(said.contains("The page is at http://192.168.77."), "the address of the page is not shown");
        story.saw(web::fetch(hosts.machines.web_port)?);
        Ok(())
    })
}

fn renew(story: &mut Story, hosts: &mut Hosts) -> Result<()> {
    fs::OpenOptions::new().append(true).open(hosts.kit.join("cluster.toml"))?.write_all(FOURTH_NODE.as_bytes())?;
    fs::write(hosts.kit.join("files/edition"), "second edition\n")?;
    hosts.make_kit(&[])?;
    // The test may have ended with a boot.
    hosts.run("start")?;
    let (port, is_done) = (hosts.machines.web_port, AtomicBool::new(false));
    let (updated, gap) = std::thread::scope(|scope| {
        let client = scope.spawn(|| longest_gap(port, &is_done));
        let updated = hosts.run("update");
        is_done.store(true, Ordering::Relaxed);
        (updated, client.join().expect("the thread does not panic"))
    });
    updated?;
    story.figure(format_args!("the longest wait for the page during the update: {:.1} s", gap.as_secs_f64()));
    ensure!(gap < PAGE_GAP_MAX, "the page was away for too long");
    for id in 1..=4 {
        hosts.run(&format!("console node{id} 'grep -q second /edition && test -s /storage/note'"))?;
    }
    Ok(())
}

fn longest_gap(port: u16, is_done: &AtomicBool) -> Duration {
    let (mut served, mut longest) = (Instant::now(), Duration::ZERO);
    while !is_done.load(Ordering::Relaxed) {
        let is_served = web::fetch(port).is_ok();
        longest = longest.max(served.elapsed());
        if is_served {
            served = Instant::now();
        }
        std::thread::sleep(Duration::from_millis(500));
    }
    longest
}

fn remove(story: &mut Story, hosts: &mut Hosts) -> Result<()> {
    story.step("`remove` needs a confirmation, and leaves only what others have made", |_| {
        hosts.as_admin("New-VM -Name payroll -Generation 2 -Path /elsewhere -SwitchName cluster | Out-Null")?;
        hosts.refused("remove", &["add -Yes"])?;
        hosts.run("remove -Yes")?;
        let left = hosts.as_admin("(Get-VM -ComputerName ([Environment]::MachineName), OTHER-HOST).Name")?;
        ensure!(left == "payroll", "these VMs are left: {left}");
        ensure!(count(&hosts.registry()?["Switches"]) == 1, "the hosts' own switch is gone");
        ensure!(hosts.machines.running_nodes()? == 0, "a node still runs");
        expect_no_files(hosts)
    })
}

fn expect_report(story: &Story, hosts: &Hosts, texts: &[&str]) -> Result<()> {
    let report = fs::read_to_string(hosts.kit.join("report.txt"))?;
    story.saw(&report);
    let words = report.split_whitespace().collect::<Vec<_>>().join(" ");
    for text in texts.iter().chain(&["VHD Sets on a Cluster Shared Volume"]) {
        ensure!(words.contains(text), "the report lacks `{text}`");
    }
    Ok(())
}

fn expect_note(hosts: &mut Hosts) -> Result<()> {
    let read = "quorate wait --mounted --timeout 300 && echo by $(cat /storage/note)";
    let said = hosts.run(&format!("console node3 '{read}'"))?;
    ensure!(said.contains("by node1"), "node3 does not see the file");
    Ok(())
}

fn expect_no_files(hosts: &Hosts) -> Result<()> {
    ensure!(fs::read_dir(&hosts.volume)?.next().is_none(), "the volume is not empty");
    ensure!(!hosts.kit.join("host.json").exists(), "host.json is there");
    Ok(())
}

fn size_kib(hosts: &mut Hosts) -> Result<u64> {
    let said = hosts.run("console node1 'echo size $(df -Pk /storage | grep ^/dev)'")?;
    // The size follows the device.
    let size = said.split(' ').skip_while(|word| *word != "size").nth(2).context("df has printed no size")?;
    Ok(size.parse()?)
}

fn count(table: &Value) -> usize {
    table.as_object().map_or(0, |entries| entries.len())
}
