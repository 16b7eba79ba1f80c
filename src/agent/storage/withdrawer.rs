//! Withdraws data disks from this machine on a thread, which may hang with them: rules G2 and G3 of
//! docs/internals/protocol/disks.md.

use std::sync::{Arc, Weak};
use std::task::Context;

use super::disks::Wwid;
use crate::agent::worker::Worker;
use crate::base::{ConfigStamp, DiskSet};
use crate::drv::disk::claim::{self, Claim};

/// Interval between attempts to withdraw a disk, and between looks for one that has come back as another device.
const EVERY_MS: u64 = 1_000;

/// The disks to withdraw, and the configuration whose indices they have.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct Request {
    pub config: ConfigStamp,
    pub disks: DiskSet,
}

/// One of those disks.
pub struct Disk {
    pub index: usize,
    /// As in the configuration.
    pub name: String,
    /// The disk on which this agent has registered under that name.
    pub wwid: Option<Wwid>,
}

/// For each disk's index, why it is not withdrawn.
pub type Results = Vec<(usize, Result<(), String>)>;

struct Job {
    request: Request,
    disks: Vec<Disk>,
    /// The kernel would refuse a second claim on these. A job that hangs must not keep them.
    inherited: Vec<Weak<Claim>>,
}

/// The main loop's side of the thread.
pub struct Withdrawer {
    cuts_off: bool,
    /// Started when it is first needed.
    worker: Option<Worker<Job, (Request, Results)>>,
    /// The last job that it was given, and when.
    last: Request,
    last_ms: u64,
    withdrawn: DiskSet,
}

impl Withdrawer {
    /// `cuts_off`: its disks are given up, and are deleted if that is possible.
    pub fn new(cuts_off: bool) -> Withdrawer {
        Withdrawer { cuts_off, worker: None, last: Request::default(), last_ms: 0, withdrawn: DiskSet::EMPTY }
    }

    /// The disks that the last results have found withdrawn.
    pub fn withdrawn(&self) -> DiskSet {
        self.withdrawn
    }

    /// Are there results? If not, the thread wakes the task when there are.
    pub fn poll(&self, cx: &mut Context<'_>) -> bool {
        self.worker.as_ref().is_some_and(|worker| worker.poll_done(cx).is_ready())
    }

    /// Starts an attempt if one is due. Returns the results of the last one, if they are new and for this request.
    pub fn turn(
        &mut self,
        now_ms: u64,
        wanted: Request,
        disk: impl Fn(usize) -> Disk,
        inherited: &[Arc<Claim>],
    ) -> Option<Results> {
        let done = self.worker.as_ref().and_then(Worker::collect).filter(|(request, _)| *request == wanted);
        // In another configuration the indices may mean other disks.
        let is_same = wanted.config == self.last.config;
        self.withdrawn = if is_same { self.withdrawn.intersection(wanted.disks) } else { DiskSet::EMPTY };
        if let Some((_, results)) = &done {
            self.withdrawn = results.iter().filter(|(_, result)| result.is_ok()).map(|(index, _)| *index).collect();
        }
        let has_work = !wanted.disks.union(self.last.disks).is_empty();
        if has_work && (wanted != self.last || now_ms >= self.last_ms + EVERY_MS) {
            let disks = wanted.disks.iter().map(disk).collect();
            self.ask(now_ms, Job { request: wanted, disks, inherited: inherited.iter().map(Arc::downgrade).collect() });
        }
        done.map(|(_, results)| results)
    }

    fn ask(&mut self, now_ms: u64, job: Job) {
        if self.worker.is_none() {
            let (cuts_off, mut claims) = (self.cuts_off, Vec::new());
            let work = move |job: Job| (job.request, withdraw(&job, cuts_off, &mut claims));
            let started = Worker::start_ordinary("withdraw", work);
            self.worker = started.inspect_err(|error| log::error!("cannot withdraw a data disk: {error}")).ok();
        }
        let request = job.request;
        if self.worker.as_ref().is_none_or(|worker| worker.submit(job).is_ok()) {
            (self.last, self.last_ms) = (request, now_ms);
        }
    }
}

/// Runs on the thread, which keeps the claims on the devices that the disks have now.
fn withdraw(job: &Job, cuts_off: bool, claims: &mut Vec<Arc<Claim>>) -> Results {
    let before = std::mem::take(claims);
    let mut one = |Disk { name, wwid, .. }: &Disk| {
        // Any other kind of name may lead to a healthy disk by now.
        let wwid = claim::unique_wwid(wwid.as_deref().unwrap_or(name));
        let found = match wwid {
            Some(wwid) if cuts_off => claim::cut_off(wwid).map(|()| claim::find(wwid))?,
            Some(wwid) if claim::find(name).is_ok_and(|found| found.is_none()) => claim::find_also_without_paths(wwid),
            _ => claim::find(name),
        };
        let Some(device) = found.map_err(|error| error.to_string())? else { return Ok(()) };
        let inherited = job.inherited.iter().filter_map(Weak::upgrade);
        let held = before.iter().cloned().chain(inherited).find(|claim| claim.is_on(&device));
        claims.push(held.map_or_else(|| claim::claim(&device).map(Arc::new), Ok)?);
        Ok(())
    };
    job.disks.iter().map(|disk| (disk.index, one(disk))).collect()
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::unix::fs::{OpenOptionsExt, symlink};
    use std::path::Path;
    use std::task::Waker;
    use std::time::{Duration, Instant};

    use super::*;
    use crate::drv::disk::claim::tests::{claim_soon, loop_device};

    fn mount(device: &Path) -> std::io::Result<File> {
        File::options().read(true).custom_flags(libc::O_EXCL).open(device)
    }

    fn request(version: u32, disks: &[usize]) -> Request {
        Request { config: ConfigStamp { version, digest: 0 }, disks: disks.iter().copied().collect() }
    }

    /// Starts an attempt to withdraw these disks, which all have this name, and waits for its end.
    fn attempt(withdrawer: &mut Withdrawer, now_ms: u64, wanted: Request, name: &Path) {
        withdrawer.turn(now_ms, wanted, |index| Disk { index, name: name.display().to_string(), wwid: None }, &[]);
        let until = Instant::now() + Duration::from_secs(10);
        while !withdrawer.poll(&mut Context::from_waker(Waker::noop())) {
            assert!(Instant::now() < until, "no attempt has ended");
            std::thread::yield_now();
        }
    }

    /// The indices that count as withdrawn after a turn. No attempt may begin in it.
    fn withdrawn(withdrawer: &mut Withdrawer, now_ms: u64, wanted: Request) -> Vec<usize> {
        withdrawer.turn(now_ms, wanted, |_| panic!("no attempt is due"), &[]);
        withdrawer.withdrawn().iter().collect()
    }

    #[test]
    fn a_withdrawal_counts_only_for_its_disk_in_its_configuration() {
        let (mut withdrawer, absent) = (Withdrawer::new(false), Path::new("/dev/absent"));
        attempt(&mut withdrawer, 0, request(1, &[0, 1]), absent);
        assert_eq!(withdrawn(&mut withdrawer, 0, request(1, &[0, 1])), [0, 1]);
        attempt(&mut withdrawer, 0, request(1, &[1]), absent);
        assert_eq!(withdrawer.withdrawn(), request(1, &[1]).disks);
        // This turn also collects a result for the first configuration.
        attempt(&mut withdrawer, 0, request(2, &[1]), absent);
        assert_eq!(withdrawer.withdrawn(), DiskSet::EMPTY);
    }

    #[test]
    fn a_disk_in_use_is_tried_again_each_second() {
        if !crate::test_root::has_root() {
            return;
        }
        let (mut withdrawer, wanted, (device, _open)) = (Withdrawer::new(false), request(1, &[0]), loop_device("used"));
        let _mounted = mount(&device).unwrap();
        attempt(&mut withdrawer, 5_000, wanted, &device);
        assert_eq!(withdrawn(&mut withdrawer, 5_999, wanted), [0; 0]);
        attempt(&mut withdrawer, 6_000, wanted, Path::new("/dev/absent"));
        assert_eq!(withdrawn(&mut withdrawer, 6_000, wanted), [0]);
    }

    #[test]
    fn a_withdrawal_takes_over_an_inherited_claim_and_follows_the_name() {
        if !crate::test_root::has_root() {
            return;
        }
        let [(first, _first), (second, _second)] = ["withdraw-1", "withdraw-2"].map(loop_device);
        let name = std::env::temp_dir().join(format!("quorate-withdrawn-{}", std::process::id()));
        let (mut claims, inherited) = (Vec::new(), Arc::new(claim_soon(&first)));
        let disks = vec![Disk { index: 0, name: name.display().to_string(), wwid: None }];
        let job = Job { request: Request::default(), disks, inherited: vec![Arc::downgrade(&inherited)] };
        let mut is_withdrawn = |device: &Path| {
            symlink(device, &name).unwrap();
            let results = withdraw(&job, true, &mut claims);
            fs::remove_file(&name).unwrap();
            results[0].1.is_ok()
        };
        assert!(is_withdrawn(&first));
        drop(inherited);
        assert!(is_withdrawn(&first) && mount(&first).is_err());
        let _mounted = mount(&second).unwrap();
        assert!(!is_withdrawn(&second), "the disk has come back as another device");
    }

    /// True in a second process that runs this test with an empty /sys/block of its own, for fakes. Needs root.
    fn has_own_sys_block() -> bool {
        if std::env::var_os("QUORATE_TEST_INSIDE").is_some() {
            return true;
        }
        let script = r#"mount -t tmpfs none /sys/block && QUORATE_TEST_INSIDE=1 exec "$0" --exact "$1""#;
        let mut command = std::process::Command::new("unshare");
        command.args(["--mount", "sh", "-c", script]).arg(std::env::current_exe().unwrap());
        let output = command.args(std::thread::current().name()).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
        false
    }

    #[test]
    fn only_a_disk_that_is_given_up_is_deleted_and_a_map_without_paths_is_still_in_use() {
        if !crate::test_root::has_root() {
            return;
        }
        if !has_own_sys_block() {
            return;
        }
        let (device, _open) = loop_device("map");
        let (_mounted, path) = (mount(&device).unwrap(), Path::new("/sys/block/fake/device"));
        let map = Path::new("/sys/block").join(device.file_name().unwrap()).join("dm");
        [&path.join("scsi_disk"), &map].iter().for_each(|dir| fs::create_dir_all(dir).unwrap());
        fs::write(path.join("wwid"), "naa.61").unwrap();
        fs::write(map.join("uuid"), "mpath-360").unwrap();
        let is_withdrawn = |name: &str, wwid: &str, cuts_off| {
            let disks = vec![Disk { index: 0, name: name.into(), wwid: wwid.try_into().ok() }];
            let job = Job { request: Request::default(), disks, inherited: Vec::new() };
            withdraw(&job, cuts_off, &mut Vec::new())[0].1.is_ok()
        };
        assert!(!is_withdrawn("/dev/absent", "wwid:naa.60", false));
        assert!(!is_withdrawn(device.to_str().unwrap(), "wwid:naa.61", false), "the name leads to another disk now");
        assert!(is_withdrawn("/dev/absent", "wwid:naa.61", false) && !path.join("delete").exists());
        assert!(is_withdrawn("/dev/absent", "wwid:naa.61", true) && path.join("delete").exists());
    }
}
