//! Keeps two commands that change a cluster from running at once, on whichever nodes they were typed.

use smol::block_on;

use super::remote::{Dialogue, Machine, quote};
use crate::admin::voice::remark;

/// Only root may open the files, since flock(2) needs no more than a descriptor for reading.
const PREPARE: &str = "mkdir -p -m 755 /run/quorate; (umask 077; cd /run/quorate; touch command.lock step.lock)";
/// The time for which a command waits for a step that an interrupted one has left running.
const STEP_WAIT_S: u64 = 180;
const ANSWER_S: u64 = 60;

/// The lock of one machine. It ends when it is dropped, or when this process or its connection ends.
pub(crate) struct Lock {
    _holder: Dialogue,
}

/// Why a machine was not locked.
pub(crate) enum NoLock {
    /// Sentences that say what has it.
    Held(String),
    /// The machine's complaint.
    Failed(String),
}

impl Lock {
    pub fn take(machine: &Machine) -> Result<Lock, NoLock> {
        // The holder of an interrupted command needs a moment to notice that. Of two commands that begin together,
        // each has its own machine, and the one with the lower host name waits until the other has given up.
        let own = quote(&rustix::system::uname().nodename().to_string_lossy());
        let script = format!(
            "set -e; {PREPARE}; cd /run/quorate; exec 9<command.lock\n\
             wait_s=3; ! expr x$(cat /proc/sys/kernel/hostname) '>' x{own} >/dev/null || wait_s=8\n\
             flock -w $wait_s 9 || {{ echo command; exit; }}\n\
             flock -n step.lock true || {{ echo waiting; flock -w {STEP_WAIT_S} step.lock true; }} ||\n\
             {{ echo step; exit; }}\n\
             echo locked; exec cat"
        );
        let name = machine.name();
        let mut holder = block_on(machine.start(&script)).map_err(NoLock::Failed)?;
        let mut answer = block_on(holder.receive(ANSWER_S)).map_err(NoLock::Failed)?;
        if answer == "waiting" {
            remark(format_args!("Waiting for the last step of an interrupted command on {name}."));
            answer = block_on(holder.receive(STEP_WAIT_S + ANSWER_S)).map_err(NoLock::Failed)?;
        }
        match answer.as_str() {
            "locked" => Ok(Lock { _holder: holder }),
            "step" => Err(NoLock::Held(format!(
                "A step of an interrupted command, such as a check of a file system, still runs on {name}. Wait for it."
            ))),
            _ => Err(NoLock::Held(format!("Another quorate command is changing {name}. Wait for it."))),
        }
    }
}

/// Makes the next command wait for this script, which may outlive the one that has started it. With `finishes` the
/// script ignores an interruption.
pub(crate) fn as_step(script: &str, finishes: bool) -> String {
    // Programs with handlers of their own must not see the terminal's signals: fsck.gfs2 would wait for an answer.
    let (trap, apart) = if finishes { ("trap '' HUP INT PIPE; ", "setsid --wait ") } else { ("", "") };
    // With --close no daemon inherits the lock.
    format!("{trap}{PREPARE}; {apart}flock --close /run/quorate/step.lock sh -c {}", quote(script))
}
