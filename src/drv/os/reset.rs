//! Resets the machine immediately, without syncing, even if other parts hang.
//!
//! The steps are, each as a fallback for the previous one: shorten the watchdog timeout (the main loop no longer feeds
//! it), write the reason to the kernel log, write `b` to sysrq-trigger through a descriptor opened in advance, and call
//! reboot(2). If this thread gets stuck, a helper thread repeats the last two.
//!
//! On its way the kernel may save the end of its log in pstore. The helper thread does not wait for that, but
//! on a machine with one processor only a hardware watchdog can end a call of the firmware that never returns.

use std::fmt;
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use rustix::system::{RebootCommand, reboot};

use super::watchdog::Watchdog;
use super::{clock, kmsg, process, pstore};
use crate::base::limits::CAUSE_BYTES_MAX;
use crate::base::{PrKey, Text};

/// The effect of a self-fence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// Reset the machine.
    Reset,
    /// End the process with this code. For emulation, where a process represents a machine.
    Exit(i32),
}

/// Maximum length in bytes of the reason in the kernel log.
const REASON_BYTES_MAX: usize = 240;
/// Makes the kernel dump its log at any reboot, and not only after an oops (kernel/printk/printk.c kmsg_dump).
const ALWAYS_DUMP: &str = "/sys/module/printk/parameters/always_kmsg_dump";
/// After this time the helper thread assumes that the calling thread is stuck.
const HELPER_TIMEOUT: Duration = Duration::from_millis(500);
/// The helper thread only waits and makes one system call.
const HELPER_STACK_BYTES: usize = super::process::stack_bytes(16);

struct ResetHandles {
    way: Way,
    sysrq: Option<File>,
    /// Where the reason is written: the kernel log, or standard error if the process represents a machine.
    kernel_log: Option<File>,
    always_dump: Option<File>,
    watchdog: Mutex<Option<Watchdog>>,
    called: AtomicBool,
    bell: (Mutex<bool>, Condvar),
}

impl ResetHandles {
    fn set_always_dump(&self, value: &[u8]) {
        if let Some(file) = &self.always_dump {
            let _ = file.write_at(value, 0);
        }
    }
}

static RESET_HANDLES: OnceLock<ResetHandles> = OnceLock::new();
/// The reservation key that last words in pstore are signed with; 0 if none are to be saved.
static SIGNATURE: AtomicU64 = AtomicU64::new(0);

/// Opens everything that a reset needs. Call this once, at start.
pub fn prepare(way: Way) -> std::io::Result<()> {
    let open = |path| OpenOptions::new().write(true).open(path).ok();
    let machine = way == Way::Reset;
    let handles = ResetHandles {
        way,
        sysrq: if machine { open("/proc/sysrq-trigger") } else { None },
        // Non-blocking, so that an unread pipe cannot prevent the process from ending.
        kernel_log: if machine { open("/dev/kmsg") } else { process::standard_error().ok().map(File::from) },
        always_dump: if machine { open(ALWAYS_DUMP) } else { None },
        watchdog: Mutex::new(None),
        called: AtomicBool::new(false),
        bell: (Mutex::new(false), Condvar::new()),
    };
    if RESET_HANDLES.set(handles).is_ok() && machine {
        std::thread::Builder::new().name("reset".into()).stack_size(HELPER_STACK_BYTES).spawn(helper)?;
    }
    Ok(())
}

/// From now on a reset saves its reason and the end of the kernel's log in pstore, if the machine has that.
pub fn keep_last_words(key: PrKey) {
    SIGNATURE.store(key.0, Ordering::Relaxed);
}

/// Takes over the watchdog, which is then fed through `feed_watchdog`.
pub fn keep_watchdog(watchdog: Watchdog) {
    if let Some(handles) = RESET_HANDLES.get() {
        *handles.watchdog.lock().unwrap_or_else(PoisonError::into_inner) = Some(watchdog);
    }
}

/// Whether this process has a watchdog.
pub fn has_watchdog() -> bool {
    RESET_HANDLES.get().is_some_and(|handles| handles.watchdog.lock().unwrap_or_else(PoisonError::into_inner).is_some())
}

/// Changes the watchdog timeout. Fails if there is no watchdog or its timeout is fixed.
pub fn set_watchdog_timeout(timeout_s: u32, now_ms: u64) -> std::io::Result<()> {
    let handles = RESET_HANDLES.get();
    let mut kept = handles.map(|handles| handles.watchdog.lock().unwrap_or_else(PoisonError::into_inner));
    match kept.as_mut().and_then(|kept| kept.as_mut()) {
        Some(watchdog) => watchdog.set_timeout(timeout_s, now_ms),
        None => Err(std::io::Error::new(std::io::ErrorKind::NotFound, "no watchdog")),
    }
}

/// Feeds the watchdog if there is one, feeding is due, and no self-fence has begun.
pub fn feed_watchdog(now_ms: u64) -> std::io::Result<()> {
    let Some(handles) = RESET_HANDLES.get() else { return Ok(()) };
    if handles.called.load(Ordering::SeqCst) {
        return Ok(());
    }
    match handles.watchdog.lock().unwrap_or_else(PoisonError::into_inner).as_mut() {
        Some(watchdog) => watchdog.feed(now_ms),
        None => Ok(()),
    }
}

/// Disarms the watchdog before an orderly exit.
pub fn disarm_watchdog() {
    if let Some(handles) = RESET_HANDLES.get()
        && let Some(watchdog) = handles.watchdog.lock().unwrap_or_else(PoisonError::into_inner).take()
    {
        watchdog.disarm();
    }
}

/// Ends the process after the node has left. PID 1 cannot exit: it restarts the machine, or switches it off.
pub fn shut_down(power_off: bool) -> ! {
    if process::is_init() {
        let _ = reboot(if power_off { RebootCommand::PowerOff } else { RebootCommand::Restart });
        self_fence(format_args!("the kernel refused to shut down"));
    }
    std::process::exit(0)
}

/// Resets the machine, or ends the process if set up that way. Does not allocate and does not return.
pub fn self_fence(reason: fmt::Arguments<'_>) -> ! {
    end(None, reason, &mut || ())
}

/// Like `self_fence`, and calls `tell` once nothing that it does can prevent the reset.
pub fn self_fence_telling(reason: fmt::Arguments<'_>, tell: &mut dyn FnMut()) -> ! {
    end(None, reason, tell)
}

/// Like `self_fence`, but uses exit code `code` if configured to exit instead of resetting.
pub fn self_fence_with(code: i32, reason: fmt::Arguments<'_>) -> ! {
    end(Some(code), reason, &mut || ())
}

fn end(other_code: Option<i32>, reason: fmt::Arguments<'_>, tell: &mut dyn FnMut()) -> ! {
    let Some(handles) = RESET_HANDLES.get() else {
        // `prepare` was not called, so the gate cannot have been opened.
        eprintln!("quorate: {reason}");
        std::process::exit(1);
    };
    if handles.called.swap(true, Ordering::SeqCst) {
        loop {
            std::thread::park();
        }
    }
    let mut text = heapless::String::<REASON_BYTES_MAX>::new();
    // A reason that is too long is truncated.
    let _ = fmt::write(&mut text, format_args!("<0>quorate: self-fence: {reason}\n"));
    if let Way::Exit(code) = handles.way {
        tell();
        if let Some(mut log) = handles.kernel_log.as_ref() {
            let _ = log.write_all(&text.as_bytes()["<0>".len()..]);
        }
        std::process::exit(other_code.unwrap_or(code));
    }
    *handles.bell.0.lock().unwrap_or_else(PoisonError::into_inner) = true;
    handles.bell.1.notify_all();
    // Use try_lock, because the owner of the lock may be stuck in the driver.
    if let Ok(guard) = handles.watchdog.try_lock()
        && let Some(watchdog) = guard.as_ref()
    {
        watchdog.hasten();
    }
    tell();
    if let Some(mut log) = handles.kernel_log.as_ref() {
        let _ = log.write_all(text.as_bytes());
        if let key @ 1.. = SIGNATURE.load(Ordering::Relaxed) {
            let mut record = heapless::String::<{ CAUSE_BYTES_MAX + 64 }>::new();
            let words = pstore::record(PrKey(key), clock::wall_clock_s(), Text::<CAUSE_BYTES_MAX>::written(reason));
            let _ = fmt::write(&mut record, format_args!("{words}"));
            let _ = log.write_all(record.as_bytes());
            kmsg::write_backlog(log);
            // Only now, so that the ordinary reboots of the machine leave no dumps.
            handles.set_always_dump(b"Y");
        }
    }
    if let Some(mut sysrq) = handles.sysrq.as_ref() {
        let _ = sysrq.write_all(b"b");
    }
    let _ = reboot(RebootCommand::Restart);
    // The reset was denied or failed. The watchdog is not fed any more, and the process must not continue.
    std::process::abort();
}

fn helper() {
    let Some(handles) = RESET_HANDLES.get() else { return };
    let mut rung = handles.bell.0.lock().unwrap_or_else(PoisonError::into_inner);
    while !*rung {
        rung = handles.bell.1.wait(rung).unwrap_or_else(PoisonError::into_inner);
    }
    drop(rung);
    std::thread::sleep(HELPER_TIMEOUT);
    force(handles, || _ = reboot(RebootCommand::Restart));
}

fn force(handles: &ResetHandles, reboot: impl FnOnce()) {
    // The dump may be what hangs.
    handles.set_always_dump(b"N");
    // reboot(2) comes last, since it stops the watchdog and then waits for the disks. A write without an offset would
    // wait for the one that hangs.
    if let Some(sysrq) = &handles.sysrq {
        let _ = sysrq.write_at(b"b", 0);
    }
    reboot();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_helper_ends_the_dump_and_uses_sysrq_before_the_call_that_may_hang() {
        let path = |name: &str| std::env::temp_dir().join(format!("quorate-reset-{name}-{}", std::process::id()));
        let handles = ResetHandles {
            way: Way::Reset,
            sysrq: File::create(path("sysrq")).ok(),
            kernel_log: None,
            always_dump: File::create(path("dump")).ok(),
            watchdog: Mutex::new(None),
            called: AtomicBool::new(true),
            bell: Default::default(),
        };
        let (names, mut written) = (["dump", "sysrq"], None);
        force(&handles, || written = Some(names.map(|name| std::fs::read_to_string(path(name)).unwrap())));
        assert_eq!(written.unwrap(), ["N", "b"]);
        names.into_iter().for_each(|name| std::fs::remove_file(path(name)).unwrap());
    }
}
