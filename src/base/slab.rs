//! Arrays whose capacity is chosen at run time. The core has no heap, so its caller provides them.

use core::ops::DerefMut;

/// An array that grows up to a fixed capacity. Memory beyond the greatest length that it has had is never touched.
pub trait Slab<T>: DerefMut<Target = [T]> {
    /// Appends an item. False if the array is full.
    fn push(&mut self, item: T) -> bool;

    /// Removes all items.
    fn clear(&mut self);
}

/// A source of such arrays. It is asked only while a state machine is created.
pub trait Memory {
    /// The arrays.
    type Slab<T: Copy>: Slab<T>;

    /// An empty array for `capacity` items. `None` if there is not enough memory.
    fn slab<T: Copy>(capacity: usize) -> Option<Self::Slab<T>>;
}
