//! A thread that executes one blocking job at a time for the main loop.
//!
//! The main loop never waits for it. A job that hangs in the kernel only keeps this thread busy.

use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use crate::drv::os::process;
use crate::drv::sys;

/// Stack size in bytes. Decoding needs little; a list of 256 keys needs a few 2 KiB copies.
pub const WORKER_STACK_BYTES: usize = process::stack_bytes(128);
/// Bytes of a worker's stack to prefault.
const TOUCHED_BYTES: usize = 32 * 1024;

/// The main loop's interface to the thread.
pub struct Worker<Job, Done> {
    shared: Arc<Shared<Job, Done>>,
}

struct Shared<Job, Done> {
    slots: Mutex<Slots<Job, Done>>,
    job_there: Condvar,
}

struct Slots<Job, Done> {
    job: Option<Job>,
    done: Option<Done>,
    busy: bool,
    closed: bool,
    waker: Option<Waker>,
}

impl<Job, Done> Shared<Job, Done> {
    fn slots(&self) -> MutexGuard<'_, Slots<Job, Done>> {
        // Panics abort the process, so the lock is never poisoned.
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<Job: Send + 'static, Done: Send + 'static> Worker<Job, Done> {
    /// Starts a thread with real-time priority, like the main loop.
    pub fn start(name: &str, work: impl FnMut(Job) -> Done + Send + 'static) -> io::Result<Worker<Job, Done>> {
        Worker::spawn(name, true, work)
    }

    /// Starts a thread with normal priority.
    pub fn start_ordinary(name: &str, work: impl FnMut(Job) -> Done + Send + 'static) -> io::Result<Worker<Job, Done>> {
        Worker::spawn(name, false, work)
    }

    fn spawn(
        name: &str,
        urgent: bool,
        mut work: impl FnMut(Job) -> Done + Send + 'static,
    ) -> io::Result<Worker<Job, Done>> {
        let slots = Slots { job: None, done: None, busy: false, closed: false, waker: None };
        let shared = Arc::new(Shared { slots: Mutex::new(slots), job_there: Condvar::new() });
        let theirs = Arc::clone(&shared);
        std::thread::Builder::new().name(name.into()).stack_size(WORKER_STACK_BYTES).spawn(move || {
            process::touch_stack::<TOUCHED_BYTES>();
            if urgent {
                // If this fails, the main thread has already logged the same error.
                let _ = process::raise_priority();
                // The I/O of a real-time thread would be real-time too. If a path fails under such a write with FUA,
                // mq-deadline of Linux 6.1 counts it as queued for good, and from then on holds every ordinary request
                // to that disk for 10 s (block/mq-deadline.c, dd_dispatch_request). Any thread may choose this class.
                let _ = sys::io_best_effort();
            }
            while let Some(job) = next_job(&theirs) {
                let done = work(job);
                let mut slots = theirs.slots();
                slots.done = Some(done);
                if let Some(waker) = slots.waker.take() {
                    // The loop needs this lock as soon as it wakes.
                    drop(slots);
                    waker.wake();
                }
            }
        })?;
        Ok(Worker { shared })
    }

    /// Submits a job. Returns it if the previous result has not been collected yet.
    pub fn submit(&self, job: Job) -> Result<(), Job> {
        let mut slots = self.shared.slots();
        if slots.busy {
            return Err(job);
        }
        slots.busy = true;
        slots.job = Some(job);
        drop(slots);
        self.shared.job_there.notify_one();
        Ok(())
    }

    /// The result of the job, if it has completed. The thread can take another job then.
    pub fn collect(&self) -> Option<Done> {
        let mut slots = self.shared.slots();
        let done = slots.done.take();
        if done.is_some() {
            slots.busy = false;
        }
        done
    }

    /// Ready when there is a result to collect. Otherwise wakes the task later.
    pub fn poll_done(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut slots = self.shared.slots();
        if slots.done.is_some() {
            return Poll::Ready(());
        }
        match &mut slots.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            none => *none = Some(cx.waker().clone()),
        }
        Poll::Pending
    }
}

impl<Job, Done> Drop for Worker<Job, Done> {
    fn drop(&mut self) {
        self.shared.slots().closed = true;
        self.shared.job_there.notify_one();
    }
}

fn next_job<Job, Done>(shared: &Shared<Job, Done>) -> Option<Job> {
    let mut slots = shared.slots();
    loop {
        if let Some(job) = slots.job.take() {
            return Some(job);
        }
        if slots.closed {
            return None;
        }
        slots = shared.job_there.wait(slots).unwrap_or_else(PoisonError::into_inner);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;

    #[test]
    fn a_hanging_job_does_not_block_and_no_second_one_is_accepted() {
        let (release, gate) = channel::<()>();
        let worker = Worker::start("test", move |job: u32| {
            gate.recv().unwrap();
            job + 1
        })
        .unwrap();
        assert_eq!(worker.submit(1), Ok(()));
        assert_eq!(worker.submit(2), Err(2));
        assert_eq!(worker.collect(), None);
        release.send(()).unwrap();
        smol::block_on(std::future::poll_fn(|cx| worker.poll_done(cx)));
        // The job is done but not collected, so no other one is accepted.
        assert_eq!(worker.submit(3), Err(3));
        assert_eq!(worker.collect(), Some(2));
        assert_eq!(worker.submit(4), Ok(()));
        release.send(()).unwrap();
        smol::block_on(std::future::poll_fn(|cx| worker.poll_done(cx)));
        assert_eq!(worker.collect(), Some(5));
    }
}
