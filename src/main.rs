//! quorate: the agent as PID 1 of an image, or the command that was asked for.

use std::process::ExitCode;

use quorate::agent::host::memory;
use quorate::agent::init;
use quorate::drv::os::process;
use quorate::drv::sys;

#[global_allocator]
static ALLOCATOR: sys::Heap<{ memory::ARENA_CHUNKS }> = sys::Heap(&memory::HEAP);

/// More than the loop or a command ever uses, and a small part of what the kernel allows.
const STACK_BYTES: usize = 640 * 1024;

fn main() -> ExitCode {
    process::touch_stack::<STACK_BYTES>();
    if std::process::id() == 1 && quorate::cli::is_boot(std::env::args_os()) {
        init::first_process();
    }
    quorate::cli::main(|command| init::agent(&command).into())
}
