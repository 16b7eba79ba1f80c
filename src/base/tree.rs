//! An ordered set of fixed capacity: an AVL tree in a [`Slab`]. Every operation costs O(log n).
//!
//! Each item has a *weight*, and each slot knows the greatest weight below it, so a search can skip all lighter items.
//! With the start of a range in the key and its end as the weight, this is an interval tree (Cormen et al.,
//! Introduction to Algorithms, 3rd edition, 14.3). With a count or a time as the weight it is a priority queue too.

use core::cmp::Ordering;
use core::ops::{Bound, RangeInclusive};

use super::slab::{Memory, Slab};

/// An item of a tree.
pub trait Item: Copy {
    /// Orders the items. No two items of a tree have the same key.
    type Key: Ord + Copy;

    /// The key.
    fn key(&self) -> Self::Key;

    /// The weight.
    fn weight(&self) -> u64 {
        0
    }

    /// Do both belong to one group? A search can [skip a group](Tree::seek_unlike) without visiting its items.
    fn is_alike(&self, _: &Self) -> bool {
        false
    }
}

/// The index of no slot.
const NONE: u32 = u32::MAX;
const LEFT: usize = 0;
const RIGHT: usize = 1;

#[derive(Clone, Copy)]
struct Slot<T> {
    item: T,
    /// In a free slot, the left one is the next free slot.
    children: [u32; 2],
    /// The greatest weight of this item and all below it.
    weight_max: u64,
    /// All items below it are in the group of this one.
    is_uniform: bool,
    height: u8,
}

/// The tree. Its recursion is at most 46 calls deep, the height of an AVL tree with 2^32 items.
pub struct Tree<T: Item, M: Memory> {
    slots: M::Slab<Slot<T>>,
    root: u32,
    free: u32,
    len: usize,
    overflowed: bool,
}

impl<T: Item, M: Memory> Tree<T, M> {
    /// An empty tree for `capacity` items. `None` if there is not enough memory.
    pub fn new(capacity: usize) -> Option<Self> {
        let slots = M::slab(capacity.min(NONE as usize))?;
        Some(Tree { slots, root: NONE, free: NONE, len: 0, overflowed: false })
    }

    /// The number of items.
    pub fn count(&self) -> usize {
        self.len
    }

    /// Has an item been lost for lack of room since the tree was cleared? Its user must not rely on the tree then.
    pub fn has_overflowed(&self) -> bool {
        self.overflowed
    }

    /// Removes all items, in constant time.
    pub fn clear(&mut self) {
        self.slots.clear();
        (self.root, self.free, self.len, self.overflowed) = (NONE, NONE, 0, false);
    }

    /// The item with this key.
    pub fn get(&self, key: T::Key) -> Option<T> {
        let mut at = self.root;
        loop {
            let slot = self.slot(at)?;
            match key.cmp(&slot.item.key()) {
                Ordering::Equal => return Some(slot.item),
                order => at = slot.children[usize::from(order == Ordering::Greater)],
            }
        }
    }

    /// The first item from this bound on that has at least this weight.
    pub fn seek(&self, from: Bound<T::Key>, weight_min: u64) -> Option<T> {
        self.seek_below(self.root, &from, weight_min, None).copied()
    }

    /// Like [`seek`](Self::seek), for an item that is not in the group of `other`.
    pub fn seek_unlike(&self, from: Bound<T::Key>, weight_min: u64, other: &T) -> Option<T> {
        self.seek_below(self.root, &from, weight_min, Some(other)).copied()
    }

    /// The items with these keys that have at least this weight, in order.
    pub fn range(&self, keys: RangeInclusive<T::Key>, weight_min: u64) -> impl Iterator<Item = T> {
        let mut from = Bound::Included(*keys.start());
        core::iter::from_fn(move || {
            let item = self.seek(from, weight_min).filter(|item| item.key() <= *keys.end())?;
            from = Bound::Excluded(item.key());
            Some(item)
        })
    }

    /// All items, in order.
    pub fn iter(&self) -> impl Iterator<Item = T> {
        core::iter::successors(self.seek(Bound::Unbounded, 0), |item| self.seek(Bound::Excluded(item.key()), 0))
    }

    /// The first of the heaviest items.
    pub fn heaviest(&self) -> Option<T> {
        self.seek(Bound::Unbounded, self.slot(self.root)?.weight_max)
    }

    /// Inserts an item, or replaces the one with its key. If there is no room, the tree
    /// [has overflowed](Self::has_overflowed).
    pub fn put(&mut self, item: T) {
        self.root = self.put_below(self.root, &item);
    }

    /// Removes the item with this key, and returns it.
    pub fn remove(&mut self, key: T::Key) -> Option<T> {
        let mut removed = NONE;
        self.root = self.remove_below(self.root, &key, &mut removed);
        let slot = self.slots.get_mut(removed as usize)?;
        slot.children[LEFT] = core::mem::replace(&mut self.free, removed);
        self.len -= 1;
        Some(slot.item)
    }

    #[inline(always)]
    fn slot(&self, at: u32) -> Option<&Slot<T>> {
        self.slots.get(at as usize)
    }

    fn seek_below(&self, at: u32, from: &Bound<T::Key>, weight_min: u64, unlike: Option<&T>) -> Option<&T> {
        let Slot { item, children, is_uniform, .. } = self.slot(at).filter(|slot| slot.weight_max >= weight_min)?;
        let is_skipped = unlike.is_some_and(|other| item.is_alike(other));
        if is_skipped && *is_uniform {
            return None;
        }
        let is_within = match from {
            Bound::Included(key) => item.key() >= *key,
            Bound::Excluded(key) => item.key() > *key,
            Bound::Unbounded => true,
        };
        if is_within {
            let found = self.seek_below(children[LEFT], from, weight_min, unlike);
            if let Some(found) = found.or((!is_skipped && item.weight() >= weight_min).then_some(item)) {
                return Some(found);
            }
        }
        self.seek_below(children[RIGHT], from, weight_min, unlike)
    }

    // The functions that change a subtree return its new root.

    fn put_below(&mut self, at: u32, item: &T) -> u32 {
        let Some(slot) = self.slots.get_mut(at as usize) else { return self.allocate(item) };
        match item.key().cmp(&slot.item.key()) {
            Ordering::Equal => slot.item = *item,
            order => {
                let side = usize::from(order == Ordering::Greater);
                let child = slot.children[side];
                self.slots[at as usize].children[side] = self.put_below(child, item);
            }
        }
        self.balance(at)
    }

    fn allocate(&mut self, item: &T) -> u32 {
        let leaf = Slot { item: *item, children: [NONE; 2], weight_max: item.weight(), is_uniform: true, height: 1 };
        let at = if let Some(slot) = self.slots.get_mut(self.free as usize) {
            core::mem::replace(&mut self.free, core::mem::replace(slot, leaf).children[LEFT])
        } else if self.slots.push(leaf) {
            self.slots.len() as u32 - 1
        } else {
            self.overflowed = true;
            return NONE;
        };
        self.len += 1;
        at
    }

    fn remove_below(&mut self, at: u32, key: &T::Key, removed: &mut u32) -> u32 {
        let Some(slot) = self.slot(at) else { return NONE };
        let (order, children) = (key.cmp(&slot.item.key()), slot.children);
        if order != Ordering::Equal {
            let side = usize::from(order == Ordering::Greater);
            self.slots[at as usize].children[side] = self.remove_below(children[side], key, removed);
            return self.balance(at);
        }
        *removed = at;
        if children[RIGHT] == NONE {
            return children[LEFT];
        }
        let mut successor = NONE;
        let right = self.detach_first(children[RIGHT], &mut successor);
        self.slots[successor as usize].children = [children[LEFT], right];
        self.balance(successor)
    }

    fn detach_first(&mut self, at: u32, first: &mut u32) -> u32 {
        let [left, right] = self.slots[at as usize].children;
        if left == NONE {
            *first = at;
            return right;
        }
        self.slots[at as usize].children[LEFT] = self.detach_first(left, first);
        self.balance(at)
    }

    /// The heights of the two subtrees may differ by two before, and differ by at most one afterwards.
    fn balance(&mut self, at: u32) -> u32 {
        let Some((side, 2..)) = self.refresh(at) else { return at };
        let child = self.slots[at as usize].children[side];
        if self.refresh(child).is_some_and(|(higher, _)| higher != side) {
            self.slots[at as usize].children[side] = self.lift(child, 1 - side);
        }
        self.lift(at, side)
    }

    /// Rotates a subtree so that the child on this side becomes its root.
    fn lift(&mut self, at: u32, side: usize) -> u32 {
        let child = self.slots[at as usize].children[side];
        let inner = core::mem::replace(&mut self.slots[child as usize].children[1 - side], at);
        self.slots[at as usize].children[side] = inner;
        self.refresh(at);
        self.refresh(child);
        child
    }

    /// Computes what a slot knows of its subtree. Returns the side of the higher child, and by how much it is higher.
    fn refresh(&mut self, at: u32) -> Option<(usize, u8)> {
        let slots = &mut *self.slots;
        let Slot { item, children, .. } = &slots[at as usize];
        let (mut heights, mut weight_max, mut is_uniform) = ([0; 2], item.weight(), true);
        for side in [LEFT, RIGHT] {
            let Some(child) = slots.get(children[side] as usize) else { continue };
            (heights[side], weight_max) = (child.height, weight_max.max(child.weight_max));
            is_uniform = is_uniform && child.is_uniform && child.item.is_alike(item);
        }
        let ([left, right], slot) = (heights, &mut slots[at as usize]);
        (slot.height, slot.weight_max, slot.is_uniform) = (1 + left.max(right), weight_max, is_uniform);
        (left != right).then(|| (usize::from(right > left), left.abs_diff(right)))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    const CAPACITY: usize = 200;

    impl<T> Slab<T> for heapless::Vec<T, CAPACITY> {
        fn push(&mut self, item: T) -> bool {
            heapless::Vec::push(self, item).is_ok()
        }
        fn clear(&mut self) {
            self.truncate(0);
        }
    }

    struct Fixed;

    impl Memory for Fixed {
        type Slab<T: Copy> = heapless::Vec<T, CAPACITY>;
        fn slab<T: Copy>(_: usize) -> Option<Self::Slab<T>> {
            Some(heapless::Vec::new())
        }
    }

    impl Item for (u64, u64) {
        type Key = u64;
        fn key(&self) -> u64 {
            self.0
        }
        fn weight(&self) -> u64 {
            self.1
        }
        fn is_alike(&self, other: &Self) -> bool {
            (self.1 < 45) == (other.1 < 45)
        }
    }

    type Pairs = Tree<(u64, u64), Fixed>;

    /// The height of a subtree, which must be balanced.
    fn height(tree: &Pairs, at: u32) -> u8 {
        let Some(slot) = tree.slot(at) else { return 0 };
        let [left, right] = slot.children.map(|child| height(tree, child));
        assert!(left.abs_diff(right) <= 1);
        1 + left.max(right)
    }

    #[test]
    fn random_changes_match_a_map() {
        let (mut tree, mut map, mut seed) = (Pairs::new(CAPACITY).unwrap(), BTreeMap::new(), 1u64);
        let mut draw = |below: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (seed >> 33) % below
        };
        let pair = |(key, weight): (&u64, &u64)| (*key, *weight);
        for _ in 0..20_000 {
            let (key, weight) = (draw(200), draw(50));
            if draw(2) == 0 {
                tree.put((key, weight));
                map.insert(key, weight);
            } else {
                assert_eq!(tree.remove(key), map.remove_entry(&key));
            }
            height(&tree, tree.root);
            let (key, weight) = (draw(200), draw(50));
            assert_eq!((tree.count(), tree.get(key)), (map.len(), map.get_key_value(&key).map(pair)));
            assert_eq!(tree.heaviest(), map.iter().rev().max_by_key(|(_, weight)| **weight).map(pair));
            let unlike = map.range(key..).map(pair).find(|item| item.1 >= weight.max(45));
            assert_eq!(tree.seek_unlike(Bound::Included(key), weight, &(0, 0)), unlike);
            let heavy = map.range(key..=key + 30).map(pair).filter(|item| item.1 >= weight);
            assert!(tree.range(key..=key + 30, weight).eq(heavy));
        }
        assert!(!tree.has_overflowed() && tree.iter().eq(map.iter().map(pair)));
    }

    #[test]
    fn a_full_tree_tells_that_it_has_lost_an_item() {
        let (mut tree, full) = (Pairs::new(CAPACITY).unwrap(), (0..CAPACITY as u64).map(|key| (key, 5)));
        full.clone().chain([(2, 5)]).for_each(|item| tree.put(item));
        assert!(!tree.has_overflowed());
        tree.put((u64::MAX, 0));
        assert!(tree.has_overflowed() && tree.iter().eq(full));
        tree.clear();
        assert!(!tree.has_overflowed() && tree.count() == 0);
    }
}
