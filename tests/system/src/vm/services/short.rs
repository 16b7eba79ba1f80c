//! A failover and a move in our own image, where the agent is PID 1: an ext4, the web server of busybox, an address.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Result, ensure};
use fs_err as fs;
use quorate_lab::config::Config;
use quorate_lab::machines::ANSWER_WITHIN;
use quorate_lab::machines::Machines;
use quorate_lab::story::Story;
use quorate_lab::vm::lab::{Lab, LabOptions};
use quorate_lab::vm::target::Kind;
use quorate_lab::wait;
use quorate_lab::watch::{Marks, Watch};
use xtask::image::extras::Extras;
use xtask::process;

use super::{DONE_WITHIN, NODES, fault, other, play};
use crate::vm::client::{Client, PAGE};
use crate::vm::run::Run;

const SERVICE: &str = r#"
[[service]]
name = "web"
[[service.resource]]
kind = "mount"
device = "lun:0"
directory = "/www"
type = "ext4"
[[service.resource]]
kind = "program"
program = "/bin/web"
[[service.resource]]
kind = "address"
address = "10.0.0.50/24"
"#;

/// An init script. Where the file system is not mounted, its `status` tries to get at it, and tells the console.
const SCRIPT: &str = r#"#!/bin/busybox sh
runs() { /bin/busybox pidof httpd > /dev/null; }
intrude() {
    set -- /bin/busybox $(/bin/busybox findfs LABEL=www)
    $1 mount -t ext4 -o ro $2 /www && echo mounted
    $1 dd if=/dev/zero of=$2 count=1 conv=fsync && echo written
    $1 blkdiscard -l 512 $2 && echo discarded
    $1 awk '{ print "sectors", $7 + $14 }' /sys/class/block/${2#/dev/}/stat
}
[ $1 != status ] || /bin/busybox grep -q ' /www ' /proc/mounts || echo Intruder: $(intrude 2>/dev/null). >/dev/console
case $1 in
start) /bin/httpd -h /www ;;
stop) while runs; do /bin/busybox killall -q httpd; /bin/busybox usleep 20000; done ;;
status) runs || exit 3 ;;
esac
"#;

/// Creates the file system, boots two nodes, and moves the service there and back.
pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    let service = SERVICE.replace("lun:0", &run.target.device("lun:0"));
    let (config, given_up) = run.target.suit(Config::load_with_services("two-node", &service)?);
    given_up.iter().for_each(|what| println!("with {what}"));
    let busybox = Path::new("/bin/busybox");
    let extras = Extras::default().with_program("bin/busybox", busybox).with_program("bin/httpd", busybox);
    let extras = extras.with_script("bin/web", SCRIPT).with_module("ext4");
    let lab = Lab::prepare(&LabOptions { extras, ..run.options(2, Some(config.clone())) })?;
    lab.format_qdisk(&config)?;
    let pages = tempfile::tempdir()?;
    fs::write(pages.path().join("index.html"), PAGE)?;
    process::run(
        Command::new("/sbin/mke2fs")
            .args(["-q", "-t", "ext4", "-L", "www", "-d"])
            .arg(pages.path())
            .arg(&lab.data_file().path),
    )?;
    play(run, lab, 80, |lab, server| {
        steps(story, run.target, &Watch::new(lab, config.cluster()?), &Client::of_page(server))
    })
}

fn steps(story: &mut Story, target: Kind, watch: &Watch<'_>, client: &Client) -> Result<()> {
    let (lab, begun) = (watch.lab, Instant::now());
    // Only iSCSI goes through the relay that sees the writers.
    let were_writers = |ids: &[u8]| if target == Kind::Nvmet { Ok(()) } else { check_writers(lab, begun, ids) };
    let first = story.step("two nodes boot, and one serves the page", |_| {
        lab.boot_nodes()?;
        watch.together(&NODES)?;
        serving(watch, client, &NODES, &Marks::new())
    })?;
    let (second, booted) = (other(first), watch.marks());
    story.step("the other one can neither mount the file system nor write to it", |_| {
        let has_tried = || Ok(watch.printed(second, &Marks::new())?.contains("Intruder: sectors 0.").then_some(()));
        wait::until("an attempt that has written nothing", DONE_WITHIN, has_tried)
    })?;
    story.step("it is switched off: the other one takes over", |story| {
        let since = Instant::now();
        lab.node(first)?.kill();
        serving(watch, client, &[second], &booted)?;
        let after_ms = fault::start_after_ms(&lab.node(second)?.report("events", ANSWER_WITHIN)?)?;
        story.figure(format_args!("gap {:.1?}, start {after_ms} ms after the activation", client.longest_gap(since)));
        Ok(())
    })?;
    story.step("it boots again: the service stays", |_| {
        lab.node(first)?.boot()?;
        watch.together(&NODES)?;
        wait::until("the node to accept the service", DONE_WITHIN, || {
            let report = lab.node(second)?.report("services", ANSWER_WITHIN)?;
            Ok(report["services"][0]["next"].is_string().then_some(()))
        })?;
        client.wait_answer()?;
        were_writers(&[first, second])
    })?;
    story.step("the service is moved back by hand", |story| {
        let (marks, since) = (watch.marks(), Instant::now());
        lab.node(second)?.console().type_line(&format!("service move web {}\nyes", watch.names(&[first])))?;
        serving(watch, client, &[first], &marks)?;
        story.figure(format_args!("gap {:.1?}", client.longest_gap(since)));
        story.saw(watch.answer(first, "services")?);
        watch.check_no_reset_except(&[first], &booted)?;
        were_writers(&[first, second, first])
    })
}

/// Waits until one of these nodes says that it runs the service, and the client gets the page.
fn serving(watch: &Watch<'_>, client: &Client, ids: &[u8], marks: &Marks) -> Result<u8> {
    let owner = wait::until(&format!("the service to run on one of nodes {ids:?}"), DONE_WITHIN, || {
        for &id in ids {
            if watch.printed(id, marks)?.contains(&format!("Service web is running on {}.", watch.names(&[id]))) {
                return Ok(Some(id));
            }
        }
        Ok(None)
    })?;
    client.wait_answer().map(|()| owner)
}

fn check_writers(lab: &Lab, since: Instant, expected: &[u8]) -> Result<()> {
    let writers = lab.writers(since)?;
    ensure!(writers == expected, "the disk accepted writes of nodes {writers:?}, expected {expected:?}");
    Ok(())
}
