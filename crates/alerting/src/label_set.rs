//! The labels or the annotations of an alert, in one shared allocation.
//!
//! A `BTreeMap<String, String>` takes 544 bytes for its first node and two allocations for each pair, and an alert is held in many places.

use model::Labels;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::Index;
use std::sync::Arc;

/// An offset is written as this many ASCII characters of 7 bits each, so a set has less than 256 MiB.
const OFFSET_BYTES: usize = 4;

/// Names and values, sorted by name, each name once. Unlike in [`Labels`], a value may be empty. Cheap to clone. Serializes as a map.
///
/// The text begins with the offset of each name and value and that of the end. The names and values follow. The empty set has no text.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct LabelSet(Arc<str>);

impl LabelSet {
    /// Builds a set from pairs in any order. The last of equal names wins.
    pub fn from_pairs<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let mut pairs: Vec<(&str, &str)> = pairs.into_iter().collect();
        if pairs.is_empty() {
            return Self::default();
        }
        pairs.reverse();
        pairs.sort_by_key(|(name, _)| *name);
        pairs.dedup_by_key(|(name, _)| *name);
        let pieces = || pairs.iter().flat_map(|(name, value)| [*name, *value]);
        let mut offset = (2 * pairs.len() + 1) * OFFSET_BYTES;
        let mut text = String::with_capacity(offset + pieces().map(str::len).sum::<usize>());
        for piece in pieces().chain([""]) {
            text.extend((0..OFFSET_BYTES).rev().map(|digit| char::from((offset >> (7 * digit)) as u8 & 0x7f)));
            offset += piece.len();
        }
        text.extend(pieces());
        Self(text.into())
    }

    /// The number of pairs.
    #[must_use]
    pub fn len(&self) -> usize {
        self.offset(0) / OFFSET_BYTES / 2
    }

    /// Whether it has no pair.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// What it counts for in a size limit: its names and values, and 8 bytes for each pair.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.len().saturating_sub(OFFSET_BYTES)
    }

    /// Returns the value of a name. O(log n).
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        let mut range = 0..self.len();
        while !range.is_empty() {
            let middle = range.start.midpoint(range.end);
            match self.piece(2 * middle).cmp(name) {
                Ordering::Less => range.start = middle + 1,
                Ordering::Greater => range.end = middle,
                Ordering::Equal => return Some(self.piece(2 * middle + 1)),
            }
        }
        None
    }

    /// Returns the pairs in the order of their names.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        (0..self.len()).map(|index| (self.piece(2 * index), self.piece(2 * index + 1)))
    }

    /// Returns the set without the pairs whose value is empty.
    #[must_use]
    pub fn without_empty(self) -> Self {
        if self.iter().all(|(_, value)| !value.is_empty()) {
            return self;
        }
        Self::from_pairs(self.iter().filter(|(_, value)| !value.is_empty()))
    }

    /// Copies the pairs into a map.
    #[must_use]
    pub fn to_map(&self) -> BTreeMap<String, String> {
        self.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// Whether both use the same memory.
    #[must_use]
    pub fn is_shared_with(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    #[inline]
    fn offset(&self, index: usize) -> usize {
        match self.0.as_bytes().get(index * OFFSET_BYTES..) {
            Some(&[a, b, c, d, ..]) => usize::from(a) << 21 | usize::from(b) << 14 | usize::from(c) << 7 | usize::from(d),
            _ => 0,
        }
    }

    #[inline]
    fn piece(&self, index: usize) -> &str {
        self.0.get(self.offset(index)..self.offset(index + 1)).unwrap_or_default()
    }
}

/// A missing name has the empty value.
impl Index<&str> for LabelSet {
    type Output = str;

    fn index(&self, name: &str) -> &str {
        self.get(name).unwrap_or_default()
    }
}

impl Ord for LabelSet {
    fn cmp(&self, other: &Self) -> Ordering {
        self.iter().cmp(other.iter())
    }
}

impl PartialOrd for LabelSet {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl From<&Labels> for LabelSet {
    fn from(labels: &Labels) -> Self {
        Self::from_pairs(labels)
    }
}

impl From<BTreeMap<String, String>> for LabelSet {
    fn from(pairs: BTreeMap<String, String>) -> Self {
        Self::from_pairs(pairs.iter().map(|(name, value)| (name.as_str(), value.as_str())))
    }
}

impl<const N: usize> From<[(String, String); N]> for LabelSet {
    fn from(pairs: [(String, String); N]) -> Self {
        BTreeMap::from(pairs).into()
    }
}

impl fmt::Debug for LabelSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

impl Serialize for LabelSet {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de> Deserialize<'de> for LabelSet {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::<String, String>::deserialize(deserializer).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alertmanager::alert::labels_bytes;
    use proptest::prelude::*;

    fn pairs() -> impl Strategy<Value = Vec<(String, String)>> {
        prop::collection::vec(("[aé\\x00]{0,2}", prop_oneof!["[aé\"]{0,2}", "x{100,200}", Just("y".repeat(20_000))]), 0..6)
    }

    proptest! {
        #[test]
        fn a_label_set_behaves_and_is_stored_as_a_map(first in pairs(), second in pairs(), name in "[aé\\x00]{0,2}") {
            let build = |pairs: &[(String, String)]| LabelSet::from_pairs(pairs.iter().map(|(name, value)| (name.as_str(), value.as_str())));
            let set = build(&first);
            let other_set = build(&second);
            let map = BTreeMap::from_iter(first);
            prop_assert_eq!(&set.to_map(), &map);
            prop_assert_eq!((set.len(), set.is_empty(), set.bytes()), (map.len(), map.is_empty(), labels_bytes(&map)));
            prop_assert_eq!(set.get(&name), map.get(&name).map(String::as_str));
            prop_assert_eq!(set.cmp(&other_set), map.cmp(&BTreeMap::from_iter(second)));
            let json = serde_json::to_string(&map).unwrap();
            prop_assert_eq!(&serde_json::to_string(&set).unwrap(), &json);
            prop_assert_eq!(serde_json::from_str::<LabelSet>(&json).unwrap(), set);
        }
    }
}
