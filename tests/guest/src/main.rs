//! `guest /dev/ttyS1`: executes the commands of the harness behind the gate. Each command runs in its own thread or
//! process, so a mount that waits in the kernel does not delay others.
//!
//! `guest --writer` is the workload of clusters without a file system: see [`writer`].

mod commands;
mod kernel_log;
mod wire;
mod worker;

use std::process::ExitCode;
use std::sync::Arc;

use quorate::agent::host::memory;
use quorate::drv::sys::Heap;
use quorate_guest::line::{self, Command};
use quorate_guest::writer;

use crate::commands::Guest;
use crate::wire::Wire;

/// In a static program the library replaces malloc by the global allocator, which therefore must not be malloc.
#[global_allocator]
static ALLOCATOR: Heap<{ memory::ARENA_CHUNKS }> = Heap(&memory::HEAP);

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let done = match args.as_slice() {
        [worker::VERB, rest @ ..] => worker::run(rest),
        [writer::VERB] => writer::run().map_err(|error| error.to_string()),
        [device] => serve(device),
        _ => Err("usage: guest DEVICE (the serial line to the harness)".into()),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("guest: {why}");
            ExitCode::FAILURE
        }
    }
}

fn serve(device: &str) -> Result<(), String> {
    let wire = Arc::new(Wire::open(device).map_err(|error| format!("{device}: {error}"))?);
    // End a line that was cut off by a reset.
    wire.end_line();
    wire.star(line::READY, &commands::boot_id()?);
    let log = Arc::clone(&wire);
    std::thread::spawn(move || {
        if let Err(error) = kernel_log::follow(&log) {
            log.star(line::KERNEL, &format!("cannot read the kernel log: {error}"));
        }
    });
    let guest = Arc::new(Guest::new(Arc::clone(&wire)));
    wire.lines(|text| {
        let (number, text) = text.split_once(' ').unwrap_or((text, ""));
        let (number, command) = (number.to_owned(), Command::parse(text));
        let guest = Arc::clone(&guest);
        let wire = Arc::clone(&wire);
        std::thread::spawn(move || {
            let answer = command.and_then(|command| guest.execute(command));
            wire.answer(&number, answer);
        });
    })
    .map_err(|error| format!("{device}: {error}"))
}
