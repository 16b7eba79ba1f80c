//! Puts the main loop to sleep until a descriptor is ready, another thread has news, or a deadline has passed.
//!
//! This is one poll(2), without a reactor in between: its thread would need real-time priority, and would cost each
//! heartbeat a second context switch.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::task::Wake;
use std::time::Duration;

use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};

use crate::agent::operator::consoles;
use crate::agent::operator::server;
use crate::base::limits::{NETWORKS_MAX, SERVICES_MAX};

/// The eventfd, the keeper of the guards, the networks, the consoles, one operation of each service, and the agent's
/// socket with its clients.
const DESCRIPTORS_MAX: usize = 2 + NETWORKS_MAX + consoles::DESCRIPTORS_MAX + SERVICES_MAX + server::DESCRIPTORS_MAX;

/// As a `Waker` it ends the present sleep, or the next one.
pub struct Sleeper(OwnedFd);

impl Wake for Sleeper {
    fn wake(self: Arc<Self>) {
        // Fails only if the counter is full, and then the loop wakes anyway.
        let _ = rustix::io::write(&self.0, &1u64.to_ne_bytes());
    }
}

impl Sleeper {
    /// Opens an eventfd.
    pub fn new() -> io::Result<Arc<Sleeper>> {
        Ok(Arc::new(Sleeper(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?)))
    }

    /// Sleeps for at most this time. It may return early without a reason.
    pub fn sleep<'a>(&'a self, descriptors: impl Iterator<Item = PollFd<'a>>, time: Duration) {
        let own = [PollFd::new(&self.0, PollFlags::IN)].into_iter();
        let mut all: heapless::Vec<PollFd<'_>, DESCRIPTORS_MAX> =
            own.chain(descriptors).take(DESCRIPTORS_MAX).collect();
        let time = Timespec { tv_sec: time.as_secs() as _, tv_nsec: time.subsec_nanos().into() };
        if poll(&mut all, Some(&time)).is_ok() && !all[0].revents().is_empty() {
            let _ = rustix::io::read(&self.0, &mut [0; 8]);
        }
    }
}
