//! Arrays outside the arena, for the one table whose size the configuration chooses: that of POSIX locks.

use std::ops::{Deref, DerefMut};
use std::ptr::{NonNull, null_mut};

use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap_anonymous, munmap};

use crate::base::slab::{Memory, Slab};

/// Gives each array an anonymous mapping of its own. A page costs memory only once an item has been in it.
pub struct Mappings;

/// An array in a mapping.
pub struct Mapping<T> {
    items: NonNull<T>,
    len: usize,
    capacity: usize,
}

impl<T> Mapping<T> {
    /// The length of the mapping, which must not be 0.
    fn bytes(capacity: usize) -> Option<usize> {
        const { assert!(align_of::<T>() <= 4096) };
        capacity.checked_mul(size_of::<T>()).map(|bytes| bytes.max(1))
    }
}

impl Memory for Mappings {
    type Slab<T: Copy> = Mapping<T>;

    fn slab<T: Copy>(capacity: usize) -> Option<Mapping<T>> {
        let bytes = Mapping::<T>::bytes(capacity)?;
        let (access, flags) = (ProtFlags::READ | ProtFlags::WRITE, MapFlags::PRIVATE | MapFlags::NORESERVE);
        // JUSTIFICATION: a `Vec` would come from the arena, whose size is fixed when the binary is built.
        // SAFETY: the kernel chooses the address, so the mapping replaces nothing. It is aligned to a page.
        let mapped = unsafe { mmap_anonymous(null_mut(), bytes, access, flags) }.ok()?;
        // With huge pages the first item of each array would cost 2 MiB. A kernel without them refuses the advice.
        // SAFETY: this advice changes no content.
        let _ = unsafe { madvise(mapped, bytes, Advice::LinuxNoHugepage) };
        Some(Mapping { items: NonNull::new(mapped.cast())?, len: 0, capacity })
    }
}

impl<T: Copy> Slab<T> for Mapping<T> {
    fn push(&mut self, item: T) -> bool {
        let has_room = self.len < self.capacity;
        if has_room {
            // SAFETY: the mapping has room for `capacity` items, and is aligned for them.
            unsafe { self.items.add(self.len).write(item) };
            self.len += 1;
        }
        has_room
    }

    fn clear(&mut self) {
        self.len = 0;
    }
}

impl<T> Deref for Mapping<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        // SAFETY: `push` has written the first `len` items.
        unsafe { std::slice::from_raw_parts(self.items.as_ptr(), self.len) }
    }
}

impl<T> DerefMut for Mapping<T> {
    fn deref_mut(&mut self) -> &mut [T] {
        // SAFETY: `push` has written the first `len` items, and only this value points to them.
        unsafe { std::slice::from_raw_parts_mut(self.items.as_ptr(), self.len) }
    }
}

impl<T> Drop for Mapping<T> {
    fn drop(&mut self) {
        // SAFETY: this is the whole mapping, and no reference into it outlives `self`.
        let _ = Self::bytes(self.capacity).map(|bytes| unsafe { munmap(self.items.as_ptr().cast(), bytes) });
    }
}

// SAFETY: the array owns its items, as a `Vec` does.
unsafe impl<T: Send> Send for Mapping<T> {}
