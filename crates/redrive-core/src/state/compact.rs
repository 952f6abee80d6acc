//! An ordered map for state that exists by the million, such as blocked keys and cases.
//!
//! A `BTreeMap` of structs takes several times the size of their content: each field has its full
//! width, each `Vec` and name its own allocation, and the nodes are half empty. This map keeps its
//! entries [packed](Pack) side by side. The price is that a lookup returns a copy.
//!
//! The packed form exists only in memory, so it can change in any release.

use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;

use chunks::Chunks;
use form::Topics;
pub use form::{Pack, Reader, Unpack, Writer};

mod chunks;
mod form;

/// Its order is that of the packed keys. Numbers from 0 ascend, tuples go by their first part, shorter
/// byte strings precede longer ones, and topics are in the order of their first use.
pub struct CompactMap<K, V> {
    chunks: Chunks,
    topics: Topics,
    entry: PhantomData<fn() -> (K, V)>,
}

impl<K: Pack + Unpack, V: Pack + Unpack> CompactMap<K, V> {
    pub const fn len(&self) -> usize {
        self.chunks.len()
    }

    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Its heap usage, within a quarter. It follows the content, so that it falls with each removal.
    pub const fn bytes(&self) -> usize {
        self.chunks.bytes()
    }

    pub fn contains_key<Q: Pack + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.packed_value(key).is_some()
    }

    pub fn get<Q: Pack + ?Sized>(&self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        Some(self.topics.unpack(self.packed_value(key)?))
    }

    pub fn insert<Q: Pack + ?Sized>(&mut self, key: &Q, value: &V)
    where
        K: Borrow<Q>,
    {
        let key = self.topics.pack(key);
        let value = self.topics.pack(value);
        self.chunks.set(&key, Some(&value));
    }

    pub fn remove<Q: Pack + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let value = self.get(key)?;
        self.chunks.set(&self.topics.pack_for_lookup(key), None);
        Some(value)
    }

    /// Inserts an entry, or removes it if there is no value.
    pub fn set<Q: Pack + ?Sized>(&mut self, key: &Q, value: Option<&V>)
    where
        K: Borrow<Q>,
    {
        match value {
            Some(value) => self.insert(key, value),
            None => drop(self.remove(key)),
        }
    }

    pub fn clear(&mut self) {
        *self = Self::default();
    }

    pub fn retain(&mut self, mut keeps: impl FnMut(&K, &V) -> bool) {
        let topics = &self.topics;
        self.chunks
            .retain(|key, value| keeps(&topics.unpack(key), &topics.unpack(value)));
    }

    pub fn iter(&self) -> impl Iterator<Item = (K, V)> + use<'_, K, V> {
        self.unpack_from(Vec::new())
    }

    /// The entries from this key on.
    pub fn iter_from(&self, first: &K) -> impl Iterator<Item = (K, V)> + use<'_, K, V> {
        self.unpack_from(self.topics.pack_for_lookup(first))
    }

    pub fn keys(&self) -> impl Iterator<Item = K> + use<'_, K, V> {
        let entries = self.chunks.iter_from(Vec::new());
        entries.map(|(key, _)| self.topics.unpack(key))
    }

    pub fn values(&self) -> impl Iterator<Item = V> + use<'_, K, V> {
        let entries = self.chunks.iter_from(Vec::new());
        entries.map(|(_, value)| self.topics.unpack(value))
    }

    /// Frees the memory of the entries as it returns them.
    pub fn into_entries(self) -> impl Iterator<Item = (K, V)> {
        let topics = self.topics;
        self.chunks
            .into_mapped(move |key, value| (topics.unpack(key), topics.unpack(value)))
    }

    fn packed_value<Q: Pack + ?Sized>(&self, key: &Q) -> Option<&[u8]> {
        // Most maps are empty, and are asked for every record.
        if self.is_empty() {
            return None;
        }
        self.chunks.get(&self.topics.pack_for_lookup(key))
    }

    fn unpack_from(&self, first: Vec<u8>) -> impl Iterator<Item = (K, V)> + use<'_, K, V> {
        let entries = self.chunks.iter_from(first);
        entries.map(|(key, value)| (self.topics.unpack(key), self.topics.unpack(value)))
    }
}

impl<K, V> Default for CompactMap<K, V> {
    fn default() -> Self {
        Self {
            chunks: Chunks::default(),
            topics: Topics::default(),
            entry: PhantomData,
        }
    }
}

impl<K, V> Clone for CompactMap<K, V> {
    fn clone(&self) -> Self {
        Self {
            chunks: self.chunks.clone(),
            topics: self.topics.clone(),
            entry: PhantomData,
        }
    }
}

impl<K: Pack + Unpack, V: Pack + Unpack> FromIterator<(K, V)> for CompactMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::default();
        for (key, value) in entries {
            map.insert(&key, &value);
        }
        map
    }
}

impl<K: Pack + Unpack, V: Pack + Unpack + PartialEq> PartialEq for CompactMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        let is_shared = |(key, value): (K, V)| other.get(&key) == Some(value);
        self.len() == other.len() && self.iter().all(is_shared)
    }
}

impl<K: Pack + Unpack, V: Pack + Unpack + Eq> Eq for CompactMap<K, V> {}

impl<K: Pack + Unpack + fmt::Debug, V: Pack + Unpack + fmt::Debug> fmt::Debug for CompactMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::record::position::Origin;

    /// Most values fill a chunk by the dozen. A few exceed one.
    fn value() -> impl Strategy<Value = Option<Vec<u8>>> {
        let length = prop_oneof![30 => 0..300usize, 1 => 0..5_000usize];
        proptest::option::weighted(0.6, (any::<u8>(), length))
            .prop_map(|value| value.map(|(byte, length)| vec![byte; length]))
    }

    proptest! {
        #[test]
        fn it_behaves_like_a_btree_map(changes in vec((0..400u64, value()), 0..600), from in 0..400u64) {
            let mut map = CompactMap::<u64, Vec<u8>>::default();
            let mut model = BTreeMap::new();
            for (key, value) in changes {
                prop_assert_eq!(map.get(&key), model.remove(&key));
                map.set(&key, value.as_ref());
                model.extend(value.map(|value| (key, value)));
            }
            prop_assert!(map.iter_from(&from).eq(model.clone().split_off(&from)));
            map.retain(|key, _| key % 3 > 0);
            model.retain(|key, _| key % 3 > 0);
            prop_assert_eq!(map.len(), model.len());
            prop_assert!(map.clone().into_entries().eq(model.clone()));
            for (key, value) in model {
                prop_assert_eq!(map.remove(&key), Some(value));
            }
            prop_assert_eq!((map.len(), map.bytes()), (0, 0));
        }

        #[test]
        fn numbers_of_any_width_keep_their_values_and_their_order(numbers in vec((any::<u64>(), 0..64u32, any::<i64>()), 0..50)) {
            let entries = numbers.iter().map(|(key, shift, value)| (key >> shift, value >> shift));
            let map: CompactMap<u64, i64> = entries.clone().collect();
            prop_assert!(map.iter().eq(BTreeMap::from_iter(entries)));
        }
    }

    #[test]
    fn maps_are_equal_in_whatever_order_they_met_their_topics() {
        let [a, b, c] = ["a/0/1", "b/0/1", "c/0/1"].map(|text| Origin::read(text).unwrap());
        let one = CompactMap::from_iter([(a.clone(), b.clone()), (b.clone(), a.clone())]);
        let other = CompactMap::from_iter([(b.clone(), a.clone()), (a.clone(), b.clone())]);
        assert_eq!(one, other);
        assert_ne!(one, CompactMap::from_iter([(a.clone(), a.clone()), (b, a)]));
        assert_eq!(one.get(&c), None);
    }
}
