//! The consoles of the machine: sends log lines to all of them and reads commands from each. `ui::console` implements
//! the console itself; this module connects it to its device.

use core::task::Context;
use std::io;

use rustix::event::PollFd;

use super::logger;
use super::login::Logins;
use super::system_shell::{self, SystemShell};
use crate::config::Login;
use crate::drv::os::serial::Serial;
use crate::drv::os::{kmsg, process};
use crate::ui::console::Console;
use crate::ui::input::query::Query;

/// Consoles per machine.
const CONSOLES_MAX: usize = 4;
/// Each may wait for its port, and for the terminal and the end of a system shell.
pub const DESCRIPTORS_MAX: usize = 3 * CONSOLES_MAX;

/// A console on a tty.
struct Shell {
    /// Path of the device.
    port: String,
    serial: Serial,
    console: Box<Console>,
    system_shell: Option<SystemShell>,
}

impl Shell {
    /// Starts, serves and ends the system shell, as the console wants it.
    fn follow_console(&mut self) {
        if !self.console.has_shell() {
            self.system_shell = None;
        }
        if !self.console.is_in_shell() {
            return;
        }
        if self.system_shell.is_none() {
            let line = self.console.handed_to();
            log::info!("{}: {}", self.port, if line == "shell" { "root shell opened" } else { "test started" });
            self.system_shell =
                SystemShell::start(line).inspect_err(|why| log::error!("cannot start `{line}`: {why}")).ok();
        }
        if !self.system_shell.as_mut().is_some_and(|shell| shell.relay(&mut self.console)) {
            self.system_shell = None;
            self.console.end_shell();
        }
    }

    fn descriptors(&self) -> impl Iterator<Item = PollFd<'_>> {
        // A console with output is served again after a time.
        let is_ready = self.console.is_in_shell() && self.console.pending().is_empty();
        let system_shell = if is_ready { self.system_shell.as_ref() } else { None };
        self.serial.input().into_iter().chain(system_shell.into_iter().flat_map(SystemShell::descriptors))
    }
}

/// All consoles.
pub struct Consoles {
    shells: heapless::Vec<Shell, CONSOLES_MAX>,
    /// Devices that accept log lines but no input, such as pipes and files.
    plain: heapless::Vec<Serial, CONSOLES_MAX>,
    /// The kernel log, if log lines go there too.
    kernel_log: Option<kmsg::Lines>,
    /// Verifies passwords, if one is configured.
    logins: Option<Logins>,
}

impl Consoles {
    /// Opens the consoles. Failures are logged to the consoles that did open. Uses standard error if none can be
    /// opened.
    pub fn open(paths: &[String], name: &str) -> Consoles {
        let mut consoles = Consoles::none();
        consoles.add_all(paths, name);
        if consoles.is_empty()
            && let Ok(serial) = Serial::standard_error()
        {
            consoles.add("standard error", serial, name);
        }
        consoles
    }

    /// Opens further consoles.
    pub fn add_all(&mut self, paths: &[String], name: &str) {
        for path in paths {
            match Serial::open(path) {
                Ok(serial) => {
                    if !self.add(path, serial, name) {
                        log::warn!("console {path} ignored; at most {CONSOLES_MAX} are supported");
                    }
                }
                Err(error) => log::warn!("cannot open console {path}: {error}"),
            }
        }
    }

    /// Sends log lines to the kernel log too.
    pub fn add_kernel_log(&mut self) {
        match kmsg::Lines::open() {
            Ok(lines) => self.kernel_log = Some(lines),
            Err(error) => log::warn!("cannot open the kernel log: {error}; logging to standard error"),
        }
    }

    /// An empty set: a placeholder while the consoles are owned elsewhere.
    pub const fn none() -> Consoles {
        Consoles { shells: heapless::Vec::new(), plain: heapless::Vec::new(), kernel_log: None, logins: None }
    }

    /// True if there are no consoles.
    pub fn is_empty(&self) -> bool {
        self.shells.is_empty() && self.plain.is_empty() && self.kernel_log.is_none()
    }

    /// Changes the name in the prompt of all consoles.
    pub fn rename(&mut self, name: &str) {
        for shell in &mut self.shells {
            *shell.console = new_console(name);
        }
    }

    /// Requires this password on all consoles from now on.
    pub fn lock(&mut self, login: &Login) -> io::Result<()> {
        for shell in &mut self.shells {
            shell.console.lock(u64::from(login.idle_s) * 1000);
        }
        self.logins = Some(Logins::start(login)?);
        Ok(())
    }

    fn add(&mut self, port: &str, serial: Serial, name: &str) -> bool {
        if !serial.is_interactive() {
            return self.plain.push(serial).is_ok();
        }
        let mut console = Box::new(new_console(name));
        console.greet(env!("CARGO_PKG_VERSION"));
        self.shells.push(Shell { port: port.into(), serial, console, system_shell: None }).is_ok()
    }

    /// Sends the queued log lines to all consoles.
    pub fn put_lines(&mut self) {
        if self.is_empty() {
            logger::to_standard_error();
            return;
        }
        let Consoles { shells, plain, kernel_log, .. } = self;
        logger::take(&mut |level, line| {
            plain.iter_mut().for_each(|serial| serial.put(line.as_bytes()));
            let line = line.trim_end_matches('\n');
            if let Some(log) = kernel_log {
                log.put(level, line);
            }
            shells.iter_mut().for_each(|shell| shell.console.note(format_args!("{line}")));
        });
    }

    /// Transfers input and output as far as possible without blocking, and answers complete commands.
    pub fn serve(&mut self, now_ms: u64, answer: &mut dyn FnMut(&mut Console, Query)) {
        for Shell { port, serial, console, .. } in &mut self.shells {
            // One that is left from the last turn was refused, and must not pass for another console's.
            console.take_paste(|_| ());
            let inside = !console.is_locked();
            let Ok(()) = console.pump(now_ms, serial, |console, query| answer(console, query));
            if inside && console.is_locked() {
                log::info!("{port}: logged out");
            }
        }
        self.shells.iter_mut().for_each(Shell::follow_console);
        self.verify_passwords();
    }

    /// Lends the configuration that was pasted and confirmed on a console to `take`. False if there is none.
    pub fn take_paste(&mut self, take: &mut dyn FnMut(&[u8])) -> bool {
        self.shells.iter_mut().any(|shell| shell.console.take_paste(&mut *take))
    }

    fn verify_passwords(&mut self) {
        let Consoles { shells, logins: Some(logins), .. } = self else { return };
        if let Some((number, right)) = logins.collect()
            && let Some(Shell { port, console, .. }) = shells.get_mut(number)
        {
            console.judge(right);
            match right {
                true => log::info!("{port}: logged in"),
                false => log::warn!("{port}: wrong password"),
            }
        }
        for (number, shell) in shells.iter_mut().enumerate() {
            logins.submit(number, &mut shell.console);
        }
    }

    /// When a console needs to be served even without input.
    pub fn deadline_ms(&self) -> Option<u64> {
        self.shells.iter().filter_map(|shell| shell.console.deadline_ms()).min()
    }

    /// Writes as much as the devices accept. True if output remains.
    pub fn flush(&mut self) -> bool {
        let mut left = false;
        for shell in &mut self.shells {
            shell.serial.write_again();
            while !shell.console.pending().is_empty() {
                let count = shell.serial.write_some(shell.console.pending());
                if count == 0 {
                    break;
                }
                shell.console.sent(count);
            }
            left |= !shell.console.pending().is_empty();
        }
        self.plain.iter_mut().fold(left, |left, serial| serial.flush() | left)
    }

    /// Wakes the task when a password is verified.
    pub fn poll(&self, cx: &mut Context<'_>) -> bool {
        self.logins.as_ref().is_some_and(|logins| logins.poll(cx))
    }

    /// The conditions of poll(2) for input.
    pub fn descriptors(&self) -> impl Iterator<Item = PollFd<'_>> {
        self.shells.iter().flat_map(Shell::descriptors)
    }
}

fn new_console(name: &str) -> Console {
    let mut console = Console::new(name);
    console.accept_pastes();
    if process::is_init() {
        console.offer_test();
    }
    if system_shell::is_offered() {
        console.offer_shell();
    }
    console
}
