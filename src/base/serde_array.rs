//! Serde support for long arrays. The built-in support stops at 32 elements and unrolls the decoder for each. The
//! encoding is the same: a tuple, for which postcard writes no length.

use core::fmt;
use core::marker::PhantomData;
use serde::de::{Error, SeqAccess, Visitor};
use serde::ser::SerializeTuple;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// For `#[serde(with = ...)]`.
pub fn serialize<T: Serialize, S: Serializer, const N: usize>(all: &[T; N], serializer: S) -> Result<S::Ok, S::Error> {
    let mut tuple = serializer.serialize_tuple(N)?;
    for entry in all {
        tuple.serialize_element(entry)?;
    }
    tuple.end()
}

/// For `#[serde(with = ...)]`.
pub fn deserialize<'de, T, D, const N: usize>(deserializer: D) -> Result<[T; N], D::Error>
where
    T: Deserialize<'de> + Copy + Default,
    D: Deserializer<'de>,
{
    struct Entries<T, const N: usize>(PhantomData<T>);
    impl<'de, T: Deserialize<'de> + Copy + Default, const N: usize> Visitor<'de> for Entries<T, N> {
        type Value = [T; N];
        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(f, "{N} entries")
        }
        fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<[T; N], A::Error> {
            let mut all = [T::default(); N];
            for (index, entry) in all.iter_mut().enumerate() {
                *entry = seq.next_element()?.ok_or_else(|| A::Error::invalid_length(index, &self))?;
            }
            Ok(all)
        }
    }
    deserializer.deserialize_tuple(N, Entries(PhantomData))
}

/// For arrays whose last entries are mostly unused: the encoding is a count, and the entries up to the last one that is
/// not the default.
pub mod trimmed {
    use super::*;

    /// For `#[serde(with = ...)]`.
    pub fn serialize<T, S, const N: usize>(all: &[T; N], serializer: S) -> Result<S::Ok, S::Error>
    where
        T: Serialize + Default + PartialEq,
        S: Serializer,
    {
        let used = all.iter().rposition(|entry| *entry != T::default()).map_or(0, |last| last + 1);
        all[..used].serialize(serializer)
    }

    /// For `#[serde(with = ...)]`. Refuses a default at the end, so that each value has one encoding.
    pub fn deserialize<'de, T, D, const N: usize>(deserializer: D) -> Result<[T; N], D::Error>
    where
        T: Deserialize<'de> + Copy + Default + PartialEq,
        D: Deserializer<'de>,
    {
        let used = heapless::Vec::<T, N>::deserialize(deserializer)?;
        if used.last() == Some(&T::default()) {
            return Err(D::Error::custom("the last entry is unused"));
        }
        let mut all = [T::default(); N];
        all[..used.len()].copy_from_slice(&used);
        Ok(all)
    }
}
