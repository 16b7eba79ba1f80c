//! Tells whether a descriptor is ready, and otherwise has smol's reactor wake the task when it is.
//!
//! The answer comes from the kernel. The reactor ignores an event from the round in which it was asked, and a task that
//! does not drive the reactor itself can meet that case again and again, at full speed.

use std::os::fd::AsFd;
use std::task::Context;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use smol::Async;

/// True if a read would not block.
pub fn to_read(io: &Async<impl AsFd>, cx: &mut Context<'_>) -> bool {
    is_ready(io, PollFlags::IN) || io.poll_readable(cx).is_ready()
}

/// True if a write would not block.
pub fn to_write(io: &Async<impl AsFd>, cx: &mut Context<'_>) -> bool {
    is_ready(io, PollFlags::OUT) || io.poll_writable(cx).is_ready()
}

fn is_ready(io: &impl AsFd, events: PollFlags) -> bool {
    poll(&mut [PollFd::new(io, events)], Some(&Timespec::default())) == Ok(1)
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::net::UnixStream;
    use std::task::Waker;

    use super::*;

    #[test]
    fn readiness_does_not_wait_for_the_reactor() {
        let (ours, mut theirs) = UnixStream::pair().unwrap();
        let (ours, cx) = (Async::new(ours).unwrap(), &mut Context::from_waker(Waker::noop()));
        theirs.write_all(b"x").unwrap();
        assert!(to_read(&ours, cx) && to_write(&ours, cx));
    }
}
