//! Where the time goes between power-on and the page.

use std::time::Instant;

use anyhow::{Result, ensure};
use quorate_lab::story::Story;
use quorate_lab::wait;
use xtask::kit::host::console::BOOT_WITHIN;
use xtask::kit::host::{Choices, Site, web};
use xtask::qemu::log;

use super::trial_kit::TrialKit;
use crate::vm::Run;

/// The steps of a boot, each with the words on the first node's console that end it.
const STEPS: [(&str, &str); 6] = [
    ("the kernel starts", "running as PID 1"),
    ("the modules are loaded", "this is node "),
    ("the nodes agree on a view", "Quorum reached"),
    ("queued writes of earlier nodes end", "Opened the gate"),
    ("the GFS2 is mounted", "mounted in "),
    ("the service is started", "Service web is running"),
];

pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    let kit = TrialKit::make(story, run.nodes)?;
    let mut site = story.step("create", |_| Site::create(&kit.folder, &Choices::default()))?;
    let started = Instant::now();
    story.step("the switch and the storage start", |_| site.bring_up())?;
    let console = site.place.file("node1", "log");
    for (step, words) in STEPS {
        story.step(step, |_| {
            wait::until(words, BOOT_WITHIN, || Ok(log::find_end(&log::since(&console, 0)?, words))).map(drop)
        })?;
    }
    story.step("the page answers", |story| {
        site.wait_serving()?;
        story.figure(format_args!("{} ms from power-on", started.elapsed().as_millis()));
        ensure!(web::fetch(kit.page_port()?)?.contains("It works"), "that is not the kit's page");
        Ok(())
    })
}
