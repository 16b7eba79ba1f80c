//! Watches the file systems that systemd or a person mounts: the shared ones of /etc/fstab, and every GFS2. It mounts
//! nothing. A thread does the reading, because the mount table of an installed system can have thousands of lines, and
//! each of their drivers takes part.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use super::recovery::Watched;
use crate::agent::worker::Worker;
use crate::base::limits::{LOCKSPACES_MAX, PATH_BYTES_MAX};
use crate::config::Mount;
use crate::config::mount::uses_dlm;
use crate::drv::disk::scan;
use crate::drv::dlm;
use crate::drv::mount::fstab::{self, Line};
use crate::drv::mount::{MountLine, MountTable, gfs2, journals};
use crate::drv::os::clock;
use crate::ui::snapshot::{FstabMount, Gfs2Mount, MountInfo, MountState, MountWait, Recovery};

/// For this long after the gate has opened, a mount that has not come yet counts as under way.
const UNDER_WAY_MS: u64 = 120_000;
/// The rest of a longer list is not read.
const LIST_BYTES_MAX: u64 = 1024 * LOCKSPACES_MAX as u64;

/// The main loop's interface to the thread.
pub struct Watcher {
    /// Fills a survey, and tells whether it has done so.
    thread: Worker<Survey, (Survey, bool)>,
    last: Survey,
    /// The buffer for the next survey, unless the thread has it.
    spare: Option<Survey>,
}

struct Survey {
    /// The room for all is reserved.
    listed: Vec<FstabMount>,
    gfs2_mounts: Vec<Gfs2Mount>,
    without_panic: Option<heapless::String<PATH_BYTES_MAX>>,
}

impl Watcher {
    /// Starts the thread. `list`: the file that `fstab::SHARED` describes, which need not exist.
    pub fn start(list: PathBuf) -> io::Result<Watcher> {
        let mut reader = Reader { list, changes: MountTable::open()?, version: None, gfs2s: Vec::new() };
        let thread = Worker::start_ordinary("mounts", move |mut survey: Survey| {
            let is_new = reader.refresh(&mut survey);
            (survey, is_new)
        })?;
        let empty = || Survey {
            listed: Vec::with_capacity(LOCKSPACES_MAX),
            gfs2_mounts: Vec::with_capacity(LOCKSPACES_MAX),
            without_panic: None,
        };
        Ok(Watcher { thread, last: empty(), spare: Some(empty()) })
    }

    /// The shared file systems of /etc/fstab.
    pub fn listed(&self) -> &[FstabMount] {
        &self.last.listed
    }

    /// Every mount of a GFS2 that uses the DLM.
    pub fn gfs2_mounts(&self) -> &[Gfs2Mount] {
        &self.last.gfs2_mounts
    }

    /// The directory of a GFS2 that is mounted without `errors=panic`.
    pub fn without_panic(&self) -> Option<&str> {
        self.last.without_panic.as_deref()
    }

    /// True if systemd has not had its time for some mount yet.
    pub fn is_under_way(&self) -> bool {
        let waits = |state| matches!(state, MountState::Waiting(MountWait::Gate | MountWait::Systemd));
        self.listed().iter().any(|listed| waits(listed.info.state))
    }

    /// Has the thread look for changes.
    pub fn poll(&mut self) {
        self.spare = self.spare.take().and_then(|survey| self.thread.submit(survey).err());
    }

    /// Takes the findings of the thread.
    pub fn turn(&mut self, gate_open: bool, now_ms: u64) {
        let Some((mut survey, is_new)) = self.thread.collect() else { return };
        if is_new {
            for new in &mut survey.listed {
                let old = self.listed().iter().find(|old| old.mount.directory == new.mount.directory);
                new.info = old.map_or(MountInfo { since_ms: now_ms, ..new.info }, |old| old.info);
            }
            std::mem::swap(&mut self.last, &mut survey);
        }
        self.spare = Some(survey);
        for listed in &mut self.last.listed {
            let state = next_state(listed, gate_open, now_ms);
            if state == listed.info.state {
                continue;
            }
            listed.info = MountInfo { state, since_ms: now_ms };
            match state {
                MountState::Mounted { .. } => log::info!("{} is mounted", listed.mount.directory),
                MountState::Missing => log::info!("{} is not mounted", listed.mount.directory),
                _ => {}
            }
        }
    }
}

fn next_state(listed: &FstabMount, gate_open: bool, now_ms: u64) -> MountState {
    if listed.is_mounted {
        return MountState::Mounted { took_ms: None };
    }
    if !listed.is_automatic {
        return MountState::Waiting(MountWait::Noauto);
    }
    if !gate_open {
        return MountState::Waiting(MountWait::Gate);
    }
    match listed.info.state {
        MountState::Waiting(MountWait::Systemd) if now_ms >= listed.info.since_ms + UNDER_WAY_MS => MountState::Missing,
        MountState::Waiting(_) => MountState::Waiting(MountWait::Systemd),
        _ => MountState::Missing,
    }
}

/// The state of the thread.
struct Reader {
    list: PathBuf,
    /// Only polled: its paths would be those of the initramfs in which it was opened.
    changes: MountTable,
    /// Inode and time of the list in the last survey; `None` if that survey has failed.
    version: Option<(u64, i64)>,
    gfs2s: Vec<Gfs2>,
}

/// A GFS2 that uses the DLM.
struct Gfs2 {
    lockspace: u32,
    device: PathBuf,
    watched: Watched,
    recovery: Recovery,
}

impl Reader {
    /// Fills the survey if anything has changed, and tells whether it has done so.
    fn refresh(&mut self, survey: &mut Survey) -> bool {
        let has_news_of_recoveries = self.look_at_recoveries();
        let version = fs::metadata(&self.list).map_or((0, 0), |list| (list.ino(), list.mtime_nsec()));
        if !self.changes.has_changed() && self.version == Some(version) && !has_news_of_recoveries {
            return false;
        }
        self.version = self.read(survey).is_ok().then_some(version);
        self.version.is_some()
    }

    /// True if one has changed.
    fn look_at_recoveries(&mut self) -> bool {
        let (now_ms, mut has_changed) = (clock::boottime_ms(), false);
        self.gfs2s.retain(|gfs2| gfs2.watched.lasts());
        for Gfs2 { device, watched, recovery, .. } in &mut self.gfs2s {
            let found = watched.look(now_ms, || journals::count(device));
            has_changed |= std::mem::replace(recovery, found) != found;
        }
        has_changed
    }

    fn read(&mut self, survey: &mut Survey) -> io::Result<()> {
        let mut text = String::new();
        match File::open(&self.list) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            file => _ = file?.take(LIST_BYTES_MAX).read_to_string(&mut text)?,
        }
        let lines: Vec<Line> = fstab::lines(&text).take(LOCKSPACES_MAX).collect();
        survey.without_panic = None;
        survey.gfs2_mounts.clear();
        survey.listed.clear();
        survey.listed.extend(lines.iter().map(unmounted));
        MountTable::open()?.each(&mut |mounted| {
            // Of several mounts on one directory, the last one hides the others.
            if let Some(index) = lines.iter().position(|line| mounted.is_on(&line.directory)) {
                survey.listed[index].is_mounted = is_of_kind(mounted.kind, &lines[index].kind);
            }
            if survey.gfs2_mounts.len() < LOCKSPACES_MAX {
                survey.gfs2_mounts.extend(self.gfs2_mount(mounted));
            }
            if survey.without_panic.is_none() && gfs2::lacks_panic(mounted, gfs2::SYSFS.as_ref()) {
                survey.without_panic = Some(beginning(&mounted.directory().to_string_lossy()));
            }
        })
    }

    /// `None` unless this is a GFS2 that uses the DLM, which is watched from now on.
    fn gfs2_mount(&mut self, mounted: &MountLine<'_>) -> Option<Gfs2Mount> {
        if mounted.kind != "gfs2" {
            return None;
        }
        let (name, in_sysfs) = gfs2::lockspace_of(mounted, gfs2::SYSFS.as_ref())?;
        let lockspace = name.id();
        if !self.gfs2s.iter().any(|gfs2| gfs2.lockspace == lockspace) {
            let device = scan::node_of(mounted.number)?;
            let watched = Watched::new(in_sysfs, dlm::members_directory(name));
            self.gfs2s.push(Gfs2 { lockspace, device, watched, recovery: Recovery::default() });
        }
        let recovery = self.gfs2s.iter().find(|gfs2| gfs2.lockspace == lockspace)?.recovery;
        Some(Gfs2Mount { directory: beginning(&mounted.directory().to_string_lossy()), lockspace, recovery })
    }
}

/// A line that only depends on a cluster file system may have a type such as `none` or `auto`.
fn is_of_kind(mounted: &str, listed: &str) -> bool {
    if uses_dlm(listed) { mounted == listed } else { mounted != "autofs" }
}

fn unmounted(line: &Line) -> FstabMount {
    let mount = Mount {
        device: beginning(&line.device),
        directory: beginning(&line.directory.to_string_lossy()),
        kind: beginning(&line.kind),
        options: beginning(&line.options),
    };
    let info = MountInfo { state: MountState::Waiting(MountWait::Gate), since_ms: 0 };
    FstabMount { mount, is_automatic: line.is_automatic(), is_mounted: false, info }
}

/// As much of the text as fits.
fn beginning<const BYTES: usize>(text: &str) -> heapless::String<BYTES> {
    text[..text.floor_char_boundary(BYTES)].try_into().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_is_under_way_only_once_and_for_a_limited_time() {
        use MountState::{Missing, Mounted, Waiting};
        use MountWait::{Gate, Systemd};
        for (before, gate_open, now_ms, want) in [
            (Waiting(Gate), false, UNDER_WAY_MS, Waiting(Gate)),
            (Waiting(Gate), true, UNDER_WAY_MS, Waiting(Systemd)),
            (Waiting(Systemd), true, UNDER_WAY_MS - 1, Waiting(Systemd)),
            (Waiting(Systemd), true, UNDER_WAY_MS, Missing),
            (Mounted { took_ms: None }, true, 0, Missing),
            (Missing, true, 0, Missing),
        ] {
            let mut listed = unmounted(&fstab::lines("/dev/a /a gfs2").next().unwrap());
            listed.info.state = before;
            assert_eq!(next_state(&listed, gate_open, now_ms), want, "{before:?} at {now_ms} ms");
        }
    }
}
