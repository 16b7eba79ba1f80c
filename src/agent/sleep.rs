//! Puts the main loop to sleep until a frame arrives, another thread has news, or a deadline has passed.
//!
//! Frames and deadlines wake the loop directly. Through smol's reactor thread each would cost a second context switch.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::task::Wake;
use std::time::Duration;

use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};

use crate::base::limits::NETWORKS_MAX;
use crate::drv::udp::Socket;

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
    pub fn sleep(&self, sockets: &[Socket], time: Duration) {
        let own = [PollFd::new(&self.0, PollFlags::IN)].into_iter();
        let mut all: heapless::Vec<PollFd<'_>, { NETWORKS_MAX + 1 }> =
            own.chain(sockets.iter().map(|socket| PollFd::new(socket, PollFlags::IN))).collect();
        let time = Timespec { tv_sec: time.as_secs() as _, tv_nsec: time.subsec_nanos().into() };
        if poll(&mut all, Some(&time)).is_ok() && !all[0].revents().is_empty() {
            let _ = rustix::io::read(&self.0, &mut [0; 8]);
        }
    }
}
