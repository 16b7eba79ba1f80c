//! The sizes that the parts of POSIX locks agree on.

/// A node's requests that are taken from the kernel and neither answered nor queued. Further ones wait in the kernel.
pub const WINDOW: usize = 64;
/// One in this many entries of the pool is kept for the nodes in equal shares, so that none can take all.
pub const SHARES: u32 = 4;
