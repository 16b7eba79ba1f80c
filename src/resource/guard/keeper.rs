//! The process that holds the guards. It lives as long as its agent, which starts another one if it dies. Each request
//! and each service has a thread, so a disk that hangs holds up only the services that have it.

use std::collections::HashMap;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use rustix::net::{RecvFlags, SocketFlags};
use rustix::stdio::stdin;

use super::client::{self, SOCKET};
use super::devices::Disks;
use super::directories;
use super::requests::{self, Request, Verdict};
use super::service::{Guards, Service, digest};
use super::table::{INHERITED, Table};
use super::wishes::{Claims, Status, Wishes};
use crate::base::ServiceId;
use crate::drv::os::root;
use crate::drv::sys;
use crate::resource::context::wait_readable;
use crate::resource::immutable::Records;
use crate::resource::users;

/// A round ends after this time without the services whose disks hang.
const ROUND_WITHIN: Duration = Duration::from_secs(5);
/// Exists in the keeper's directory while a device is missing. udev then tells the keeper of each new one.
const AWAITED: &str = "awaited";
/// Exists while udev has events left to process (udevadm(8), `settle`).
const UDEV_QUEUE: &str = "/run/udev/queue";

struct Keeper {
    directory: PathBuf,
    guards: Guards,
    wishes: Mutex<Arc<Wishes>>,
    services: Mutex<HashMap<ServiceId, Arc<Service>>>,
    /// The commands that have borrowed the claims.
    borrowers: AtomicU32,
    /// The last report to the agent.
    status: Mutex<Status>,
}

/// Serves the agent at standard input, until that is gone or has left.
pub fn serve(directory: &Path) -> io::Result<()> {
    let _ = sys::sched_normal();
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let _ = fs::remove_file(directory.join(SOCKET));
    let listener = client::with_address(directory, |socket, address| rustix::net::bind(socket, address))?;
    rustix::net::listen(&listener, 128)?;
    let (wishes, services, borrowers, status) = Default::default();
    let guards = Guards::load(directory);
    let keeper: &Keeper =
        Box::leak(Box::new(Keeper { directory: directory.into(), guards, wishes, services, borrowers, status }));
    // A round by the empty wishes of a new keeper would lift all that it has inherited.
    while keeper.wishes().number == 0 {
        wait_readable(&[stdin()], None);
    }
    thread::Builder::new().spawn(move || {
        loop {
            if let Ok(connection) = rustix::net::accept_with(&listener, SocketFlags::CLOEXEC) {
                in_thread(move || keeper.answer(&connection));
            }
        }
    })?;
    loop {
        wait_readable(&[stdin()], None);
        keeper.wishes();
    }
}

/// Makes all devices and mount points writable that a keeper has left guarded. The node must have no agent.
pub fn clear_all(directory: &Path, records: &Path) -> io::Result<()> {
    let lifted: Vec<_> = Table::load(directory).entries().iter().map(|entry| entry.lift()).collect();
    Records::of_services(records).clear_all_but(&[])?;
    lifted.into_iter().collect()
}

/// Without a thread the work is dropped: a client asks again, and so does the next round.
fn in_thread(work: impl FnOnce() + Send + 'static) {
    let _ = thread::Builder::new().spawn(work);
}

impl Keeper {
    /// The agent's latest wishes. It sends them before it starts an operation, so no request finds older ones.
    fn wishes(&'static self) -> Arc<Wishes> {
        let mut wishes = self.wishes.lock().unwrap();
        let before = wishes.number;
        loop {
            match requests::receive(stdin(), RecvFlags::DONTWAIT) {
                Ok(Some(next)) => *wishes = Arc::new(next),
                Ok(None) => break,
                // The flags stay, since the key of an agent that has died may still be on the disks.
                Err(_) => std::process::exit(0),
            }
        }
        if wishes.number != before {
            in_thread(|| self.round());
        }
        let mut wishes = Arc::clone(&wishes);
        if wishes.phase.claims == Claims::Kept && self.borrowers.load(Ordering::SeqCst) > 0 {
            Arc::make_mut(&mut wishes).phase.claims = Claims::Dropped;
        }
        wishes
    }

    fn service(&self, id: ServiceId) -> Arc<Service> {
        Arc::clone(self.services.lock().unwrap().entry(id).or_default())
    }

    fn answer(&'static self, connection: &OwnedFd) {
        let Ok(Some(request)) = requests::receive(connection.as_fd(), RecvFlags::empty()) else { return };
        let _ = root::follow();
        let verdict = match request {
            Request::Verify(id, _)
            | Request::Release(id, _)
            | Request::Restore { service: id, .. }
            | Request::RestoreRest(id, _) => {
                // A request of an operation that was killed must not undo that of a later one.
                let is_wanted = || requests::receive::<()>(connection.as_fd(), RecvFlags::DONTWAIT).is_ok();
                let Some(verdict) = self.service(id).serve(id, request, &self.guards, || self.wishes(), is_wanted)
                else {
                    return;
                };
                self.report(None);
                verdict
            }
            Request::HasClaim(id) if self.guards.table.find(id).is_some_and(|entry| entry.has_claim()) => Verdict::Done,
            Request::HasClaim(_) => Verdict::Held(String::new()),
            Request::WasRefused(id, position) => {
                self.service(id).refusal(position).map_or(Verdict::Done, Verdict::Overlaps)
            }
            Request::Look => {
                self.round();
                Verdict::Done
            }
            Request::LendClaims => return self.lend_claims(connection),
        };
        let _ = requests::send(connection.as_fd(), &verdict);
    }

    fn lend_claims(&'static self, connection: &OwnedFd) {
        self.borrowers.fetch_add(1, Ordering::SeqCst);
        self.round();
        let _ = requests::send(connection.as_fd(), &Verdict::Done);
        while requests::receive::<()>(connection.as_fd(), RecvFlags::empty()).is_ok() {}
        self.borrowers.fetch_sub(1, Ordering::SeqCst);
        self.round();
    }

    /// Raises all guards that are wanted, and then lifts those that are not. A device that changes its service or its
    /// name is so never without one.
    fn round(&'static self) {
        let _ = root::follow();
        let wishes = self.wishes();
        if wishes.phase.has_left {
            self.end();
        }
        // Without /sys every device would seem to be gone.
        if root::is_being_left() {
            return;
        }
        let until = Instant::now() + ROUND_WITHIN;
        let ids = wishes.services.iter().map(|service| service.id);
        let is_in_time = side_by_side(ids, until, move |id| {
            self.service(id).refresh(id, &self.guards, || self.wishes(), || Instant::now() < until);
            self.report(None);
        });
        self.tidy(is_in_time && Instant::now() < until && wishes.number == self.wishes().number, until);
        self.report(Some(wishes.number));
        if wishes.phase.is_up {
            directories::clear_former(&self.wishes());
            self.end_if_idle(wishes.number);
        }
    }

    /// Lifts the guards that no service wants. `knows_all`: each service has just claimed those that it does.
    fn tidy(&'static self, knows_all: bool, until: Instant) {
        let wishes = self.wishes();
        let knows_all = knows_all && !wishes.phase.keeps_former;
        self.services.lock().unwrap().retain(|id, _| wishes.services.iter().any(|service| service.id == *id));
        let sources = || wishes.services.iter().flat_map(|service| &service.sources);
        // An inherited flag may be that of a device whose name is missing.
        let keeps_inherited = self.is_device_missing(&wishes) || !knows_all;
        let is_wanted = |source| match source {
            INHERITED => keeps_inherited,
            _ => !knows_all || sources().any(|(_, wanted)| digest(wanted) == source),
        };
        let (disks, claims) = (Disks::of(&wishes), wishes.phase.claims);
        let work = self.guards.table.entries().into_iter().filter_map(|entry| {
            let source = entry.source()?;
            let lifts = !is_wanted(source) || disks.withdraw(&entry.device.path);
            let has_work = lifts || source == INHERITED || (claims != Claims::Kept && entry.has_claim());
            has_work.then_some((entry, source, lifts))
        });
        side_by_side(work, until, move |(entry, source, lifts)| {
            if !lifts {
                return entry.keep_for(source, claims);
            }
            entry.lift_for(source);
            // A flag that cannot be cleared must not keep the agent from its own claim.
            if entry.source() == Some(source) {
                entry.drop_claim();
            }
        });
        self.guards.table.drop_removed();
        self.guards.finder.labels.drop_removed();
    }

    fn is_device_missing(&self, wishes: &Wishes) -> bool {
        let mut guarded = wishes.services.iter().filter(|service| !wishes.released.contains(&service.id));
        guarded.any(|service| self.service(service.id).lacks_a_device())
    }

    /// Tells the agent and udev what has changed. `number`: the wishes for which a round has ended.
    fn report(&'static self, number: Option<u32>) {
        let mut last = self.status.lock().unwrap();
        let wishes = self.wishes();
        let is_missing = self.is_device_missing(&wishes);
        let awaited = self.directory.join(AWAITED);
        let _ = if is_missing { File::create(awaited).map(drop) } else { fs::remove_file(awaited) };
        let status = Status {
            number: number.map_or(last.number, |number| number.max(last.number)),
            awaits_udev: is_missing && Path::new(UDEV_QUEUE).exists(),
            services: wishes.services.iter().map(|service| (service.id, self.service(service.id).flaws())).collect(),
        };
        if status != *last && requests::send(stdin(), &status).is_ok() {
            *last = status;
        }
    }

    /// A keeper without services has only been started to clean up.
    fn end_if_idle(&'static self, number: u32) {
        let wishes = self.wishes();
        let has_guards = self.guards.table.entries().iter().any(|entry| entry.source().is_some());
        if wishes.number == number && wishes.services.is_empty() && !has_guards {
            std::process::exit(0);
        }
    }

    /// Rule X8: the next agent may be one that knows no guards. A program that has waited at its flag must not get
    /// through in the moment for which the key may still be there.
    fn end(&self) -> ! {
        let services: Vec<_> = self.services.lock().unwrap().values().cloned().collect();
        services.iter().for_each(|service| service.close());
        side_by_side(self.guards.table.entries().into_iter(), Instant::now() + ROUND_WITHIN, |entry| {
            if users::writer_of(std::slice::from_ref(&entry.device.path)).is_none() {
                let _ = entry.lift();
            }
        });
        let _ = fs::remove_file(self.directory.join(AWAITED));
        std::process::exit(0);
    }
}

/// Does the work for each item on a thread of its own. False if some of it has not ended by `until`, and goes on.
fn side_by_side<T: Send + 'static>(
    items: impl Iterator<Item = T>,
    until: Instant,
    work: impl Fn(T) + Copy + Send + 'static,
) -> bool {
    let (emit, ended) = mpsc::channel();
    let mut count = 0;
    for item in items {
        let emit = emit.clone();
        count += 1;
        in_thread(move || {
            work(item);
            let _ = emit.send(());
        });
    }
    drop(emit);
    (0..count).all(|_| ended.recv_timeout(until.saturating_duration_since(Instant::now())).is_ok())
}
