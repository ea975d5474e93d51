//! An ordered map whose clones share their values.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Borrow;
use std::collections::{BTreeMap, btree_map};
use std::ops::Index;
use std::sync::Arc;

/// A copy-on-write `BTreeMap`, with the same JSON form. A clone is O(1). The first change after it copies the keys and the changed value.
#[derive(Debug)]
pub struct SharedMap<K, V>(Arc<BTreeMap<K, Arc<V>>>);

/// The entries of a [`SharedMap`], in the order of their keys.
pub type Entries<'a, K, V> = std::iter::Map<btree_map::Iter<'a, K, Arc<V>>, Unshare<'a, K, V>>;
type Unshare<'a, K, V> = fn((&'a K, &'a Arc<V>)) -> (&'a K, &'a V);

impl<K, V> SharedMap<K, V> {
    /// Returns the number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether there is no entry.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the entries.
    pub fn iter(&self) -> Entries<'_, K, V> {
        self.into_iter()
    }

    /// Returns the keys.
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &K> + ExactSizeIterator + Clone {
        self.0.keys()
    }

    /// Returns the values.
    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> + ExactSizeIterator + Clone {
        self.0.values().map(Arc::as_ref)
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        *self = Self::default();
    }

    /// Returns the value of `key`.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q> + Ord,
    {
        self.0.get(key).map(Arc::as_ref)
    }

    /// Returns whether `key` has a value.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q> + Ord,
    {
        self.0.contains_key(key)
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    /// Returns the value of `key`, which is copied first if another map shares it.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        Arc::make_mut(&mut self.0).get_mut(key).map(Arc::make_mut)
    }

    /// Returns the values, and copies every shared one. Frequent commands use [`Self::update_all`] instead.
    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        Arc::make_mut(&mut self.0).values_mut().map(Arc::make_mut)
    }

    /// Sets the value of `key`.
    pub fn insert(&mut self, key: K, value: V) {
        Arc::make_mut(&mut self.0).insert(key, Arc::new(value));
    }

    /// Removes `key` and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        Arc::make_mut(&mut self.0).remove(key).map(Arc::unwrap_or_clone)
    }

    /// Removes the entries for which `is_kept` returns false.
    pub fn retain(&mut self, mut is_kept: impl FnMut(&K, &V) -> bool) {
        let removed: Vec<K> = self.iter().filter(|(key, value)| !is_kept(key, value)).map(|(key, _)| key.clone()).collect();
        for key in &removed {
            Arc::make_mut(&mut self.0).remove(key);
        }
    }
}

impl<K: Ord + Clone, V: Clone + PartialEq> SharedMap<K, V> {
    /// Calls `update` on a copy of each value. The values that it leaves unchanged stay shared.
    pub fn update_all(&mut self, mut update: impl FnMut(&mut V)) {
        let mut changed = Vec::new();
        for (key, value) in self.iter() {
            let mut copy = value.clone();
            update(&mut copy);
            if copy != *value {
                changed.push((key.clone(), copy));
            }
        }
        changed.into_iter().for_each(|(key, value)| self.insert(key, value));
    }

    /// Returns the entries that differ from those of `before`, with `None` for a removed one. Shared values are not compared.
    #[must_use]
    pub fn changes_since<'a>(&'a self, before: &'a Self) -> Vec<(&'a K, Option<&'a V>)> {
        if Arc::ptr_eq(&self.0, &before.0) {
            return Vec::new();
        }
        let is_unchanged = |key: &K, value: &Arc<V>| before.0.get(key).is_some_and(|old| Arc::ptr_eq(old, value) || old == value);
        let set = self.0.iter().filter(|(key, value)| !is_unchanged(key, value)).map(|(key, value)| (key, Some(value.as_ref())));
        set.chain(before.0.keys().filter(|key| !self.0.contains_key(*key)).map(|key| (key, None))).collect()
    }
}

impl<K, V> Clone for SharedMap<K, V> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl<K: Borrow<Q> + Ord, Q: Ord + ?Sized, V> Index<&Q> for SharedMap<K, V> {
    type Output = V;

    fn index(&self, key: &Q) -> &V {
        &self.0[key]
    }
}

impl<'a, K, V> IntoIterator for &'a SharedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Entries<'a, K, V>;

    fn into_iter(self) -> Self::IntoIter {
        let unshare: Unshare<'a, K, V> = |(key, value)| (key, value.as_ref());
        self.0.iter().map(unshare)
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for SharedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        Self(Arc::new(entries.into_iter().map(|(key, value)| (key, Arc::new(value))).collect()))
    }
}

impl<K: Serialize, V: Serialize> Serialize for SharedMap<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self)
    }
}

impl<'de, K: Deserialize<'de> + Ord, V: Deserialize<'de>> Deserialize<'de> for SharedMap<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::<K, V>::deserialize(deserializer).map(Self::from_iter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_copies_only_its_value_and_leaves_clones_alone() {
        let before: SharedMap<u64, String> = [(1, "a"), (2, "b"), (3, "c"), (4, "d")].into_iter().map(|(k, v)| (k, v.to_owned())).collect();
        let mut after = before.clone();
        after.get_mut(&1).unwrap().push('x');
        after.update_all(|value| *value = value.replace('b', "y"));
        after.retain(|key, _| *key != 3);
        after.insert(5, "e".to_owned());
        assert_eq!(serde_json::to_string(&before).unwrap(), r#"{"1":"a","2":"b","3":"c","4":"d"}"#);
        assert!(std::ptr::eq(&before[&4], &after[&4]));
        let changes = serde_json::to_string(&after.changes_since(&before)).unwrap();
        assert_eq!(changes, r#"[[1,"ax"],[2,"y"],[5,"e"],[3,null]]"#);
    }
}
