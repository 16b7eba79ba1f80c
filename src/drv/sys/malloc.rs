//! The C library's allocator, replaced by the arena.
//!
//! glibc calls malloc for thread storage, for reading a directory and for resolving a path. Its own allocator would
//! take that memory from the kernel, outside the arena and without a limit. The glibc manual ("Replacing malloc") names
//! the functions that a program may define in its place; these four are the required ones. Each block carries its size
//! in a header.

use std::alloc::{Layout, alloc, alloc_zeroed, dealloc};
use std::ffi::c_void;
use std::ptr::{copy_nonoverlapping, null_mut};

/// Block header size in bytes. Equal to malloc's alignment, so that the block stays aligned.
const HEADER_BYTES: usize = 16;

fn layout(bytes: usize) -> Option<Layout> {
    Layout::from_size_align(bytes.checked_add(HEADER_BYTES)?, HEADER_BYTES).ok()
}

/// Allocates a block of `bytes`; null with errno set to ENOMEM if the size overflows or the arena is full.
fn take(bytes: Option<usize>, get: unsafe fn(Layout) -> *mut u8) -> *mut c_void {
    // JUSTIFICATION: C's allocator returns pointers, and std cannot set errno.
    // SAFETY: the layout has at least the header's bytes, so it is not empty. The header is written at the start of the
    // block, which is aligned for a usize. __errno_location returns the address of the calling thread's errno.
    unsafe {
        let found = bytes.and_then(|bytes| Some((bytes, get(layout(bytes)?))));
        let Some((bytes, block)) = found.filter(|(_, block)| !block.is_null()) else {
            *libc::__errno_location() = libc::ENOMEM;
            return null_mut();
        };
        block.cast::<usize>().write(bytes);
        block.add(HEADER_BYTES).cast()
    }
}

/// The size that a block was requested with.
///
/// # Safety
/// `block` was returned by `take` and is not freed yet.
unsafe fn size(block: *mut c_void) -> usize {
    // SAFETY: `take` wrote the header there.
    unsafe { block.cast::<u8>().sub(HEADER_BYTES).cast::<usize>().read() }
}

// JUSTIFICATION for the four functions: the linker binds calls to them by name.
// SAFETY: C has no precondition for malloc.
#[unsafe(no_mangle)]
unsafe extern "C" fn malloc(bytes: usize) -> *mut c_void {
    take(Some(bytes), alloc)
}

// SAFETY: C has no precondition for calloc; an overflow of the product is refused.
#[unsafe(no_mangle)]
unsafe extern "C" fn calloc(count: usize, bytes: usize) -> *mut c_void {
    take(count.checked_mul(bytes), alloc_zeroed)
}

// SAFETY: by C's contract `block` is null or was returned by one of these functions and is not freed yet.
#[unsafe(no_mangle)]
unsafe extern "C" fn free(block: *mut c_void) {
    if block.is_null() {
        return;
    }
    // SAFETY: the block has a header, from which its original layout is reconstructed.
    unsafe {
        if let Some(layout) = layout(size(block)) {
            dealloc(block.cast::<u8>().sub(HEADER_BYTES), layout);
        }
    }
}

// SAFETY: the same contract as for `free`.
#[unsafe(no_mangle)]
unsafe extern "C" fn realloc(block: *mut c_void, bytes: usize) -> *mut c_void {
    let moved = take(Some(bytes), alloc);
    if !moved.is_null() && !block.is_null() {
        // SAFETY: the two blocks are disjoint, and each has at least the smaller of the two sizes.
        unsafe {
            copy_nonoverlapping(block.cast::<u8>(), moved.cast(), size(block).min(bytes));
            free(block);
        }
    }
    moved
}
