//! Bookkeeping of the fixed heap: which granules of one static block are allocated. The pointers are made in `sys.rs`.
//!
//! The process reserves all its memory before its first decision (invariant I7) and never calls `brk` or `mmap`
//! afterwards. The bookkeeping is separate from the allocated blocks, so an overrun there cannot corrupt it. First fit
//! is enough, because in the steady state each turn allocates a few small blocks and returns them.

/// Allocation unit in bytes.
pub const GRANULE_BYTES: usize = 32;
/// Bytes covered by one word of the bitmap.
pub const CHUNK_BYTES: usize = GRANULE_BYTES * 64;
/// Alignment of the arena, and the largest supported alignment. O_DIRECT needs whole pages.
pub const ALIGN_BYTES_MAX: usize = 4096;

/// Memory usage of the arena.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// Size of the arena.
    pub bytes_total: usize,
    /// Bytes allocated now.
    pub bytes_used: usize,
    /// Peak bytes allocated.
    pub bytes_used_max: usize,
    /// Bytes allocated when the arena was sealed; 0 before that.
    pub bytes_at_seal: usize,
    /// Number of failed allocations.
    pub refused: u32,
}

/// The allocation bitmap.
#[derive(Debug)]
pub struct Book<const CHUNKS: usize> {
    taken: [u64; CHUNKS],
    used: usize,
    used_max: usize,
    at_seal: usize,
    refused: u32,
    /// No granule below this word is free.
    full_below: usize,
}

impl<const CHUNKS: usize> Book<CHUNKS> {
    /// An empty arena.
    pub const fn new() -> Book<CHUNKS> {
        Book { taken: [0; CHUNKS], used: 0, used_max: 0, at_seal: 0, refused: 0, full_below: 0 }
    }

    /// Granules needed for a block of this size.
    pub const fn granules(bytes: usize) -> usize {
        if bytes == 0 { 1 } else { bytes.div_ceil(GRANULE_BYTES) }
    }

    /// Allocates a block and returns its offset in the arena. `None` if there is no room or the alignment exceeds
    /// `ALIGN_BYTES_MAX`.
    pub fn take(&mut self, bytes: usize, align: usize) -> Option<usize> {
        let found = self.find(Self::granules(bytes), align);
        let Some(first) = found else {
            self.refused = self.refused.saturating_add(1);
            return None;
        };
        let count = Self::granules(bytes);
        self.mark(first, count, true);
        self.used += count;
        self.used_max = self.used_max.max(self.used);
        while self.full_below < CHUNKS && self.taken[self.full_below] == u64::MAX {
            self.full_below += 1;
        }
        Some(first * GRANULE_BYTES)
    }

    /// Frees a block, given its offset and its size as allocated.
    pub fn give_back(&mut self, offset: usize, bytes: usize) {
        assert!(offset.is_multiple_of(GRANULE_BYTES), "freed a block that was not allocated from this arena");
        let (first, count) = (offset / GRANULE_BYTES, Self::granules(bytes));
        self.mark(first, count, false);
        self.used -= count;
        self.full_below = self.full_below.min(first / 64);
    }

    /// Marks the end of start-up and records the current usage.
    pub fn seal(&mut self) {
        self.at_seal = self.used;
    }

    /// The current usage.
    pub fn usage(&self) -> Usage {
        Usage {
            bytes_total: CHUNKS * CHUNK_BYTES,
            bytes_used: self.used * GRANULE_BYTES,
            bytes_used_max: self.used_max * GRANULE_BYTES,
            bytes_at_seal: self.at_seal * GRANULE_BYTES,
            refused: self.refused,
        }
    }

    fn find(&self, count: usize, align: usize) -> Option<usize> {
        if align > ALIGN_BYTES_MAX || count > CHUNKS * 64 {
            return None;
        }
        let step = align.div_ceil(GRANULE_BYTES).max(1);
        let mut start = (self.full_below * 64).next_multiple_of(step);
        'candidate: while start + count <= CHUNKS * 64 {
            let mut at = start;
            while at < start + count {
                let word = self.taken[at / 64] >> (at % 64);
                if word == 0 {
                    at = (at / 64 + 1) * 64; // the rest of this word is free
                } else if word & 1 == 0 {
                    at += word.trailing_zeros() as usize;
                } else {
                    let taken_run = (!word).trailing_zeros() as usize;
                    start = (at + taken_run.min(64 - at % 64)).next_multiple_of(step);
                    continue 'candidate;
                }
            }
            return Some(start);
        }
        None
    }

    fn mark(&mut self, first: usize, count: usize, taken: bool) {
        let mut at = first;
        while at < first + count {
            let bit = at % 64;
            let here = (64 - bit).min(first + count - at);
            let mask = (u64::MAX >> (64 - here)) << bit;
            let word = &mut self.taken[at / 64];
            // A bug here or a double free. Continuing would give one block to two owners.
            assert!(
                *word & mask == if taken { 0 } else { mask },
                "heap corruption: double free or overlapping allocation"
            );
            *word ^= mask;
            at += here;
        }
    }
}

impl<const CHUNKS: usize> Default for Book<CHUNKS> {
    fn default() -> Book<CHUNKS> {
        Book::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oversized_requests_are_refused_and_the_high_water_mark_is_kept() {
        let mut book = Book::<2>::new();
        let first = book.take(CHUNK_BYTES, 8).unwrap();
        assert_eq!(book.take(CHUNK_BYTES, 8), Some(CHUNK_BYTES));
        assert_eq!(book.take(1, 1), None);
        book.give_back(first, CHUNK_BYTES);
        assert_eq!(
            book.usage(),
            Usage {
                bytes_total: 2 * CHUNK_BYTES,
                bytes_used: CHUNK_BYTES,
                bytes_used_max: 2 * CHUNK_BYTES,
                bytes_at_seal: 0,
                refused: 1
            }
        );
        assert_eq!(book.take(1, 1), Some(0));
    }

    #[test]
    fn a_sealed_arena_still_allocates_what_fits() {
        let mut book = Book::<1>::new();
        let kept = book.take(64, 8).unwrap();
        book.seal();
        let passing = book.take(33, 8).unwrap();
        assert_ne!(kept, passing);
        book.give_back(passing, 33);
        assert_eq!(book.usage().bytes_used, book.usage().bytes_at_seal);
        assert_eq!(book.take(CHUNK_BYTES, 8), None);
    }

    #[test]
    fn blocks_are_aligned_up_to_the_limit() {
        let mut book = Book::<8>::new();
        book.take(1, 1).unwrap();
        assert_eq!(book.take(512, 4096), Some(4096));
        assert_eq!(book.take(1, 2 * ALIGN_BYTES_MAX), None);
    }

    #[test]
    #[should_panic(expected = "double free")]
    fn a_double_free_panics() {
        let mut book = Book::<1>::new();
        let block = book.take(32, 8).unwrap();
        book.give_back(block, 32);
        book.give_back(block, 32);
    }

    /// Allocates and frees at random, and compares with a plain list: no two blocks overlap, and nothing leaks.
    #[test]
    fn blocks_never_overlap() {
        let mut book = Book::<16>::new();
        let mut out: Vec<(usize, usize)> = Vec::new();
        let mut seed = 0x2545_f491_4f6c_dd1d_u64;
        for _ in 0..20_000 {
            seed ^= seed << 13;
            seed ^= seed >> 7;
            seed ^= seed << 17;
            if seed & 1 == 0 || out.is_empty() {
                let (bytes, align) = ((seed >> 8) as usize % 3000 + 1, 1usize << ((seed >> 40) % 13));
                if let Some(offset) = book.take(bytes, align) {
                    assert!(offset.is_multiple_of(align));
                    assert!(offset + bytes <= 16 * CHUNK_BYTES);
                    assert!(out.iter().all(|&(o, b)| offset + bytes <= o || o + b <= offset));
                    out.push((offset, bytes));
                }
            } else {
                let (offset, bytes) = out.swap_remove((seed >> 8) as usize % out.len());
                book.give_back(offset, bytes);
            }
        }
        for (offset, bytes) in out {
            book.give_back(offset, bytes);
        }
        assert_eq!(book.usage().bytes_used, 0);
    }
}
