//! A list that keeps its items encoded. Each text of a resource has room for its longest value, so the services of a
//! configuration would otherwise take more than a MiB in every copy of it.

use core::marker::PhantomData;

use heapless::Vec;
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// At most `COUNT` items, whose encodings have at most `BYTES` bytes in all.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Packed<T, const COUNT: usize, const BYTES: usize>(Vec<u8, BYTES>, PhantomData<T>);

impl<T: Serialize + DeserializeOwned, const COUNT: usize, const BYTES: usize> Packed<T, COUNT, BYTES> {
    /// The empty list.
    pub const NONE: Self = Packed(Vec::new(), PhantomData);

    /// The list of these items; `None` if they do not fit.
    pub fn of(items: &[T]) -> Option<Self> {
        let mut list = Self::NONE;
        items.iter().all(|item| list.push(item)).then_some(list)
    }

    /// Appends an item. False if there is no room for it.
    pub fn push(&mut self, item: &T) -> bool {
        self.iter().count() < COUNT && self.append(item)
    }

    /// The list of these items; `None` if they do not fit.
    pub(in crate::config) fn collect(mut items: impl Iterator<Item = T>) -> Option<Self> {
        let mut list = Self::NONE;
        let fits = items.by_ref().take(COUNT).all(|item| list.append(&item));
        (fits && items.next().is_none()).then_some(list)
    }

    /// Like `push`, but the caller counts the items.
    pub(in crate::config) fn append(&mut self, item: &T) -> bool {
        let end = self.0.len();
        let length = postcard::serialized_size(item);
        length.is_ok_and(|length: usize| self.0.resize(end + length, 0).is_ok())
            && postcard::to_slice(item, &mut self.0[end..]).is_ok()
    }

    /// True if it has no item.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The items, in their order.
    pub fn iter(&self) -> impl Iterator<Item = T> {
        let mut rest = &self.0[..];
        core::iter::from_fn(move || {
            let (item, behind) = postcard::take_from_bytes(rest).ok()?;
            rest = behind;
            Some(item)
        })
    }

    /// True if `push` could have made these bytes. Decoding does not check that.
    pub(in crate::config) fn is_exact(&self) -> bool {
        let mut again = Self::NONE;
        self.iter().take(COUNT).all(|item| again.append(&item)) && again.0 == self.0
    }
}

impl<T, const COUNT: usize, const BYTES: usize> Default for Packed<T, COUNT, BYTES> {
    fn default() -> Self {
        Packed(Vec::new(), PhantomData)
    }
}

impl<T, const COUNT: usize, const BYTES: usize> Serialize for Packed<T, COUNT, BYTES> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de, T, const COUNT: usize, const BYTES: usize> Deserialize<'de> for Packed<T, COUNT, BYTES> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = Vec::from_slice(<&[u8]>::deserialize(deserializer)?).map_err(|_| D::Error::custom("too long"))?;
        Ok(Packed(bytes, PhantomData))
    }
}
