//! A kit in a directory of the lab.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use argh::FromArgs;
use fs_err as fs;
use quorate_lab::story::Story;
use xtask::kit::Kit;
use xtask::kit::host::{REPORT, Site, web};
use xtask::paths::RunDir;

/// The pause of a client between two requests.
const FETCH_EVERY: Duration = Duration::from_millis(200);

/// Dropping it removes its VMs, and keeps the logs of their consoles.
pub struct TrialKit {
    pub folder: PathBuf,
    run: RunDir,
}

impl TrialKit {
    pub fn make(story: &mut Story, nodes: u8) -> Result<Self> {
        let run = RunDir::create()?;
        // A blank, a comma and an apostrophe each need their own quoting somewhere.
        let kit = Self { folder: run.file("Ann's kit, new"), run };
        story.step(&format!("make a kit of {nodes} nodes"), |_| {
            kit.command(&[], &["--nodes", &nodes.to_string(), "--size", "1G"])
        })?;
        Ok(kit)
    }

    /// Runs `cargo xtask kit`, with a verb or none.
    pub fn command(&self, verb: &[&str], options: &[&str]) -> Result<()> {
        let folder = self.folder.to_string_lossy();
        let words = [verb, &["--folder", &folder], options].concat();
        Kit::from_args(&["kit"], &words).map_err(|exit| anyhow!(exit.output))?.run()
    }

    pub fn site(&self) -> Result<Site> {
        Site::open(&self.folder)
    }

    pub fn page_port(&self) -> Result<u16> {
        self.site()?.record.web_port.context("the kit has no page")
    }

    /// Runs the whole test, in which all that one host can cause must pass.
    pub fn pass_test(&self, story: &mut Story) -> Result<()> {
        story.step("the whole test", |story| {
            let tested = self.command(&["test"], &["--yes"]);
            fs::read_to_string(self.folder.join(REPORT)).iter().for_each(|report| story.saw(report));
            tested?;
            let report = fs::read_to_string(self.folder.join(REPORT))?;
            let not_run = report.lines().filter_map(|line| line.strip_prefix("NOT RUN")?.split_whitespace().next());
            let not_run: Vec<&str> = not_run.collect();
            ensure!(not_run == ["migration"], "these trials have not run: {not_run:?}");
            Ok(())
        })
    }

    /// Does something while a client fetches the page. Returns the longest time between two pages.
    pub fn longest_gap(&self, action: impl FnOnce() -> Result<()>) -> Result<Duration> {
        let (port, is_done) = (self.page_port()?, AtomicBool::new(false));
        let fetch = || {
            let (mut served, mut longest) = (Instant::now(), Duration::ZERO);
            while !is_done.load(Ordering::Relaxed) {
                let is_served = web::fetch(port).is_ok();
                longest = longest.max(served.elapsed());
                if is_served {
                    served = Instant::now();
                }
                std::thread::sleep(FETCH_EVERY);
            }
            longest
        };
        std::thread::scope(|scope| {
            let client = scope.spawn(fetch);
            let done = action();
            is_done.store(true, Ordering::Relaxed);
            done.map(|()| client.join().expect("the thread does not panic"))
        })
    }

    /// The ids of the processes that have one of the kit's files on their command line.
    pub fn processes(&self) -> Result<Vec<u32>> {
        let mark = self.run.file("Ann").to_string_lossy().into_owned();
        let ids = fs::read_dir("/proc")?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
        let line = |id: &u32| fs::read_to_string(format!("/proc/{id}/cmdline")).unwrap_or_default();
        Ok(ids.filter(|id| line(id).contains(&mark)).collect())
    }

    pub fn remove(&self, story: &mut Story) -> Result<()> {
        story.step("`remove` leaves no process and no file", |_| {
            let place = self.site()?.place;
            ensure!(!self.processes()?.is_empty(), "no process of the kit was found before");
            self.keep_logs()?;
            self.command(&["remove"], &["--yes"])?;
            ensure!(self.processes()?.is_empty(), "these processes are left: {:?}", self.processes()?);
            ensure!(!place.files.exists() && !place.sockets.exists(), "files are left in {place:?}");
            ensure!(self.folder.join("cluster.toml").exists(), "the kit itself is gone");
            Ok(())
        })
    }

    fn keep_logs(&self) -> Result<()> {
        for entry in fs::read_dir(self.site()?.place.files)? {
            let entry = entry?;
            if entry.path().extension().is_some_and(|extension| extension == "log") {
                fs::copy(entry.path(), self.run.files().join(entry.file_name()))?;
            }
        }
        println!("consoles: {}", self.run.files().display());
        Ok(())
    }
}

impl Drop for TrialKit {
    fn drop(&mut self) {
        if self.site().is_ok()
            && let Err(error) = self.keep_logs().and(self.command(&["remove"], &["--yes"]))
        {
            println!("cannot clean up {}: {error:#}", self.folder.display());
        }
    }
}
