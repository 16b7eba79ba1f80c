//! Verifies passwords typed on serial consoles. Hashing is deliberately slow, so a separate thread does it, one
//! password at a time for all consoles.

use std::io;
use std::task::Context;

use crate::agent::worker::Worker;
use crate::config::Login;
use crate::ui::console::Console;
use crate::ui::password::{Secret, is_right};

/// A typed password and the number of its console.
struct Job {
    console: usize,
    typed: Box<Secret>,
}

struct Done {
    console: usize,
    right: bool,
    /// The buffer, wiped.
    typed: Box<Secret>,
}

/// The thread that verifies passwords.
pub struct Logins {
    thread: Worker<Job, Done>,
    /// The only buffer for a password; `None` while the thread has it.
    typed: Option<Box<Secret>>,
}

impl Logins {
    /// Starts the thread with normal priority, so that it cannot delay the main loop.
    pub fn start(login: &Login) -> io::Result<Logins> {
        let password = login.password.clone();
        let thread = Worker::start_ordinary("login", move |Job { console, mut typed }| {
            let right = is_right(&typed, &password);
            typed.wipe();
            Done { console, right, typed }
        })?;
        Ok(Logins { thread, typed: Some(Box::new(Secret::new())) })
    }

    /// A result: the number of the console, and whether the password was right.
    pub fn collect(&mut self) -> Option<(usize, bool)> {
        let Done { console, right, typed } = self.thread.collect()?;
        self.typed = Some(typed);
        Some((console, right))
    }

    /// Passes the password typed on this console to the thread. If the thread is busy, the password stays pending in
    /// the console.
    pub fn submit(&mut self, number: usize, console: &mut Console) {
        let Some(mut typed) = self.typed.take() else { return };
        if !console.take_password(&mut typed) {
            self.typed = Some(typed);
            return;
        }
        // The thread is idle: it has returned the buffer.
        if let Err(Job { typed, .. }) = self.thread.submit(Job { console: number, typed }) {
            self.typed = Some(typed);
        }
    }

    /// Wakes the task when there is a result.
    pub fn poll(&self, cx: &mut Context<'_>) -> bool {
        self.thread.poll_done(cx).is_ready()
    }
}
