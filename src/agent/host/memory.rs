//! The memory of the process: a fixed arena that is sealed before the first decision.
//!
//! If an allocation fails before that, the process ends with a message, since nothing has been decided yet. Afterwards
//! no caller could handle the failure, so the machine is reset, as after any bug.

use crate::api::Exit;
use crate::drv::arena::{CHUNK_BYTES, Usage};
use crate::drv::os::reset;
use crate::drv::sys::{self, Arena};

/// Size of the arena: 8 MiB in chunks. Unused pages cost no memory. A node reserves about 3 MiB, and 4 KiB more for
/// each path of a multipath device. The C library needs 32 KiB for each directory being read, which several threads may
/// do at the same time.
pub const ARENA_CHUNKS: usize = 4096;
const _: () = assert!(ARENA_CHUNKS * CHUNK_BYTES == 8 << 20);

/// The heap of the process.
pub static HEAP: Arena<ARENA_CHUNKS> = Arena::new();

/// Confines this process to the arena. Commands do not call this, and take more memory from the kernel.
pub fn confine() {
    HEAP.confine(exhausted);
}

/// Marks the end of start-up.
pub fn seal() {
    HEAP.seal();
    sys::release_deep_stack();
}

/// The current usage, for the status.
pub fn usage() -> Usage {
    HEAP.usage()
}

fn exhausted(bytes: usize, usage: Usage) {
    if usage.bytes_at_seal > 0 {
        reset::self_fence(format_args!(
            "out of memory: cannot allocate {bytes} bytes ({} of {} in use)",
            usage.bytes_used, usage.bytes_total
        ));
    }
    // Formats into a fixed buffer, because the heap is full.
    let mut text = heapless::String::<192>::new();
    let _ = core::fmt::write(
        &mut text,
        format_args!(
            "quorate: out of memory: cannot allocate {bytes} bytes ({} of {} in use); rebuild with a larger \
             ARENA_CHUNKS\n",
            usage.bytes_used, usage.bytes_total
        ),
    );
    let _ = rustix::io::write(rustix::stdio::stderr(), text.as_bytes());
    std::process::exit(Exit::Start.into());
}
