//! `quorate child witness`: this node's part in `quorate cluster test`.
//!
//! Standard input has the examiner's calls, and standard output is the agent's UDP socket. One thread reports, and
//! another one works on the file system, where it may be blocked for a long time.

mod fenced_write;
mod ledger;

use std::fmt::Display;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{io, thread};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::{SendFlags, sendto};
use rustix::stdio::{stdin, stdout};

use crate::admin::operations::cluster_test::site::{LEASE, Site};
use crate::api::Exit;
use crate::base::limits::FRAME_BYTES_MAX;
use crate::drv::os::{clock, process};
use crate::trial::call::{Call, Datagram, Ledger, Outcome, Report, Task, note};

const REPORT_EVERY: Duration = Duration::from_millis(100);
/// The time for a few reports, before the machine resets.
const LAST_REPORTS: Duration = Duration::from_millis(500);

/// The state that both threads share.
struct Desk {
    report: Report,
    /// The last call that was meant for this witness.
    call: Option<Call>,
    is_in_task: bool,
    /// The worker has had `Task::Stop`.
    has_ended: bool,
}

struct Witness {
    site: Site,
    desk: Mutex<Desk>,
}

/// Serves until the calls end.
pub fn serve() -> Exit {
    process::favour_thread();
    let Ok(site) = Site::learn() else { return Exit::No };
    let ledger = Ledger { id: clock::random_u64() as u32, confirmed: 0 };
    let report =
        Report { run: 0, node: site.me, place: site.place.checksum(), serial: 0, ledger, trouble: None, done: None };
    // The worker cannot be joined while the file system is blocked.
    let witness = &*Box::leak(Box::new(Witness {
        site,
        desk: Mutex::new(Desk { report, call: None, is_in_task: false, has_ended: false }),
    }));
    if thread::Builder::new().spawn(|| witness.work()).is_err() {
        return Exit::No;
    }
    witness.talk();
    Exit::Ok
}

fn failed(why: impl Display) -> Outcome {
    Outcome::Failed(note(&why.to_string()))
}

impl Witness {
    fn desk(&self) -> MutexGuard<'_, Desk> {
        self.desk.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn talk(&self) {
        let mut called = Instant::now();
        loop {
            let Ok(heard) = self.next_call() else { return };
            let mut desk = self.desk();
            if let Some(call) = &heard {
                let is_other_test = desk.call.as_ref().is_some_and(|own| own.run != call.run);
                if is_other_test && desk.has_ended {
                    return;
                }
                if !is_other_test && call.witness == Some(desk.report.ledger.id) {
                    called = Instant::now();
                    desk.call = Some(call.clone());
                }
            }
            // No call comes through a frozen agent.
            if desk.is_in_task {
                called = Instant::now();
            }
            if called.elapsed() > LEASE {
                return;
            }
            if let Some((run, examiner)) = desk.call.as_ref().or(heard.as_ref()).map(|call| (call.run, call.examiner)) {
                desk.report.run = run;
                desk.report.serial += 1;
                // The next report follows a lost one.
                let _ = sendto(stdout(), desk.report.seal(&self.site.key, &mut [0; _]), SendFlags::DONTWAIT, &examiner);
            }
        }
    }

    /// Waits for a call until the next report is due. Fails once the agent is gone.
    fn next_call(&self) -> io::Result<Option<Call>> {
        let timeout = Timespec::try_from(REPORT_EVERY).ok();
        if !poll(&mut [PollFd::new(&stdin(), PollFlags::IN)], timeout.as_ref()).is_ok_and(|ready| ready > 0) {
            return Ok(None);
        }
        let mut datagram = [0; FRAME_BYTES_MAX];
        match rustix::io::read(stdin(), &mut datagram)? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            length => Ok(Call::open(&self.site.key, &datagram[..length])),
        }
    }

    fn work(&self) {
        let mut taken = 0;
        let mut written = Instant::now();
        loop {
            let call = self.desk().call.clone();
            match call {
                Some(Call { run, task: Some((number, task)), .. }) if number > taken => {
                    taken = number;
                    self.desk().is_in_task = true;
                    let tell = |outcome| self.desk().report.done = Some((number, outcome));
                    self.carry_out(run, &task, tell).unwrap_or_else(|why| tell(failed(why)));
                    self.desk().is_in_task = false;
                }
                Some(call) if !self.desk().has_ended && written.elapsed().as_millis() >= call.interval_ms.into() => {
                    self.write(call.run);
                    written = Instant::now();
                }
                _ => thread::sleep(REPORT_EVERY / 2),
            }
        }
    }

    fn write(&self, run: u32) {
        let own = self.desk().report.ledger;
        let written = self.site.place.open().and_then(|top| ledger::append(&top.ok_or_else(not_mounted)?, run, own));
        let report = &mut self.desk().report;
        report.ledger.confirmed += u32::from(written.is_ok());
        report.trouble = written.err().map(|why| note(&why.to_string()));
    }

    fn carry_out(&self, run: u32, task: &Task, tell: impl Fn(Outcome)) -> Result<(), Box<dyn std::error::Error>> {
        match (task, self.site.place.open()?) {
            (Task::Stop, _) => {
                self.desk().has_ended = true;
                tell(Outcome::Done);
            }
            (Task::Check(ledgers), Some(top)) => tell(Outcome::Lost(ledger::count_lost(&top, run, ledgers)?)),
            (Task::FencedWrite, Some(top)) => fenced_write::attempt(&self.site, &top, |outcome| {
                tell(outcome);
                thread::sleep(LAST_REPORTS);
            })?,
            (Task::Remove, Some(top)) => {
                ledger::remove(&top, run)?;
                tell(Outcome::Done);
            }
            (_, None) => tell(Outcome::Absent),
        }
        Ok(())
    }
}

fn not_mounted() -> io::Error {
    io::Error::other("the file system is not mounted")
}
