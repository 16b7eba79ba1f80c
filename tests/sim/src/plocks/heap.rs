//! Memory from the heap. It grows on demand, so a large pool costs nothing.

use std::ops::{Deref, DerefMut};

use quorate::base::slab::{Memory, Slab};

/// The source of the arrays.
pub struct Heap;

/// An array that refuses items beyond its capacity.
pub struct Bounded<T> {
    items: Vec<T>,
    capacity: usize,
}

impl Memory for Heap {
    type Slab<T: Copy> = Bounded<T>;

    fn slab<T: Copy>(capacity: usize) -> Option<Bounded<T>> {
        Some(Bounded { items: Vec::new(), capacity })
    }
}

impl<T> Slab<T> for Bounded<T> {
    fn push(&mut self, item: T) -> bool {
        let fits = self.items.len() < self.capacity;
        self.items.extend(fits.then_some(item));
        fits
    }

    fn clear(&mut self) {
        self.items.clear();
    }
}

impl<T> Deref for Bounded<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        &self.items
    }
}

impl<T> DerefMut for Bounded<T> {
    fn deref_mut(&mut self) -> &mut [T] {
        &mut self.items
    }
}
