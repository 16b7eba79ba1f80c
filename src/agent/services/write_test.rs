//! The test write of a mount (rule S11). The process of a check makes it after its report, so no operation waits for
//! it, and the next check tells the result.

use std::os::fd::{AsFd, OwnedFd};

use rustix::net::RecvFlags;

use crate::base::service::{Fault, Outcome};
use crate::resource::task::{self, Report};

/// A write that has been under way for this long hangs.
const HANGS_MS: u64 = 2_000;

/// The test writes of one mount. At most one is under way.
#[derive(Default)]
pub struct WriteTest {
    /// The socket of the process that writes, and when it began. The stop of the mount ends it like any other user.
    under_way: Option<(OwnedFd, u64)>,
    /// The fault that the last test write has shown, if any.
    fault: Option<Fault>,
}

impl WriteTest {
    /// Follows the process at the other end of this socket.
    pub fn begin(&mut self, socket: OwnedFd, now_ms: u64) {
        self.under_way = Some((socket, now_ms));
    }

    /// Takes the result of the write, if there is one. True if the next one may begin.
    pub fn poll(&mut self, now_ms: u64) -> bool {
        let Some((socket, begun_ms)) = &self.under_way else { return true };
        match task::receive::<Report>(socket.as_fd(), RecvFlags::DONTWAIT) {
            Ok(None) => {
                if now_ms >= begun_ms + HANGS_MS {
                    self.fault = Some(Fault::WriteHangs);
                }
                return false;
            }
            Ok(Some(Report { outcome: Some(Outcome::Warning(fault)), .. })) => self.fault = Some(fault),
            Ok(Some(_)) => self.fault = None,
            // A process that was killed has shown nothing.
            Err(_) => {}
        }
        self.under_way = None;
        true
    }

    /// The outcome of a check that has passed with this one.
    pub fn amend(&self, passed: Outcome) -> Outcome {
        self.fault.map_or(passed, Outcome::Warning)
    }
}
