//! Keeps two commands that change a cluster from running at once, on whichever nodes they were typed.

use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use smol::block_on;

use super::remote::{Dialogue, Machine, quote};
use crate::admin::voice::remark;
use crate::api::Exit;

/// Only root may open the files, since flock(2) needs no more than a descriptor for reading.
const PREPARE: &str = "mkdir -p -m 755 /run/quorate; (umask 077; cd /run/quorate; touch command.lock step.lock)";
/// The time for which a command waits for a step that an interrupted one has left running.
const STEP_WAIT_S: u64 = 180;
const ANSWER_S: u64 = 60;
/// A lock ends after this long without a word from its command. If that machine dies, sshd notices it only after hours.
const LEASE_S: u64 = 60;
const RENEW_EVERY: Duration = Duration::from_secs(5);

/// The lock of one machine. It ends when it is dropped, or when this process or its connection ends or falls silent.
pub(crate) struct Lock {
    /// The thread that has the holder ends with this.
    _alive: Sender<()>,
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
             echo locked; {}",
            hold(LEASE_S)
        );
        let name = machine.name();
        let mut holder = block_on(machine.start(&script)).map_err(NoLock::Failed)?;
        let mut answer = block_on(holder.receive(ANSWER_S)).map_err(NoLock::Failed)?;
        if answer == "waiting" {
            remark(format_args!("Waiting for the last step of an interrupted command on {name}."));
            answer = block_on(holder.receive(STEP_WAIT_S + ANSWER_S)).map_err(NoLock::Failed)?;
        }
        match answer.as_str() {
            "locked" => Ok(Lock::renewed(holder)),
            "step" => Err(NoLock::Held(format!(
                "A step of an interrupted command, such as a check of a file system, still runs on {name}. Wait for it."
            ))),
            _ => Err(NoLock::Held(format!(
                "Another quorate command is changing {name}. Wait for it, or for a minute if its machine has failed."
            ))),
        }
    }

    fn renewed(mut holder: Dialogue) -> Lock {
        let (alive, dropped) = channel();
        std::thread::spawn(move || {
            loop {
                let renewed = Instant::now();
                if dropped.recv_timeout(RENEW_EVERY) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
                if renewed.elapsed() + RENEW_EVERY > Duration::from_secs(LEASE_S) {
                    remark(format_args!("This command was suspended, and has lost its lock. Run it again."));
                    std::process::exit(Exit::No.code().into());
                }
                // The holder may be gone, as after a reboot of its machine.
                let _ = block_on(holder.send("renew", ANSWER_S));
            }
        });
        Lock { _alive: alive }
    }
}

/// The script that runs until its input ends, or has no line for this long.
fn hold(lease_s: u64) -> String {
    format!("while [ -n \"$(exec timeout --foreground {lease_s} head -n 1 9<&-)\" ]; do :; done")
}

/// Makes the next command wait for this script, which may outlive the one that has started it. With `finishes` the
/// script ignores an interruption.
pub(crate) fn as_step(script: &str, finishes: bool) -> String {
    // Programs with handlers of their own must not see the terminal's signals: fsck.gfs2 would wait for an answer.
    let (trap, apart) = if finishes { ("trap '' HUP INT PIPE; ", "setsid --wait ") } else { ("", "") };
    // With --close no daemon inherits the lock.
    format!("{trap}{PREPARE}; {apart}flock --close /run/quorate/step.lock sh -c {}", quote(script))
}

/// Runs a script only after all its input has arrived. The input of an interrupted command just ends, and the first
/// part of a configuration may be a valid one.
pub(crate) fn with_whole_input(script: String, bytes: usize) -> String {
    if bytes == 0 {
        return script;
    }
    // The file is in memory and has no name, since it may hold the cluster's secret.
    format!(
        "mkdir -p -m 755 /run/quorate; file=$(mktemp -p /run/quorate) || exit\n\
         exec 8<$file 9>$file; rm $file; cat >&9\n\
         [ $(stat -Lc %s /proc/self/fd/9) = {bytes} ] || {{ echo 'The input is not complete.' >&2; exit 1; }}\n\
         cat <&8 | {{ {script}; }} 8<&- 9>&-"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_holder_outlasts_a_renewal_and_ends_in_a_silence() {
        let script = format!("{}; echo ended; cat", hold(5).replace("do :", "do echo renewed"));
        block_on(async {
            let mut holder = Machine::local().start(&format!("read -r _; {script}")).await.unwrap();
            holder.send("begin\nrenew", ANSWER_S).await.unwrap();
            for line in ["renewed", "ended"] {
                assert_eq!(holder.receive(ANSWER_S).await.unwrap(), line);
            }
        });
    }
}
