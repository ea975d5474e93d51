//! A label set: names and values, sorted by name, each name once.

use std::cell::Cell;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// The label that holds the metric name.
pub const METRIC_NAME: &str = "__name__";

/// The largest buffer that a thread keeps for building label sets.
const SPARE_BYTES_MAX: usize = 4096;

/// A sorted, unique label set; cheap to clone. Values are never empty: an empty value is an absent label.
///
/// One text holds `name value name value …`; `ends[i]` is where the i-th piece ends.
#[derive(Clone)]
pub struct Labels {
    text: Arc<str>,
    ends: Arc<[u32]>,
}

impl Labels {
    /// The empty set.
    #[must_use]
    pub fn empty() -> Self {
        Self { text: Arc::from(""), ends: Arc::from([]) }
    }

    /// Builds a set from pairs in any order; an empty value removes the name, the last of equal names wins.
    pub fn from_pairs<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let mut builder = LabelsBuilder::default();
        for (name, value) in pairs {
            builder.set(name, value);
        }
        builder.build()
    }

    /// Builds a set from pairs that are sorted by name, without duplicates or empty values.
    pub fn from_sorted<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        thread_local!(static SPARE: Cell<LabelsBuffer> = Cell::default());
        let mut buffer = SPARE.take();
        buffer.fill(pairs);
        let labels = buffer.to_labels();
        if buffer.text.capacity() <= SPARE_BYTES_MAX {
            SPARE.set(buffer);
        }
        labels
    }

    /// Number of labels.
    #[must_use]
    pub fn len(&self) -> usize {
        self.ends.len() / 2
    }

    /// Whether there is no label.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// The value of `name`, if present. O(number of labels).
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.iter().find(|(n, _)| *n == name).map(|(_, v)| v)
    }

    /// The metric name, or the empty text.
    #[must_use]
    pub fn metric_name(&self) -> &str {
        self.get(METRIC_NAME).unwrap_or("")
    }

    /// The labels in name order.
    #[inline]
    #[must_use]
    pub fn iter(&self) -> Iter<'_> {
        Iter { text: &self.text, ends: &self.ends, offset: 0 }
    }

    /// This set without the labels for which `keep` is false.
    #[must_use]
    pub fn filtered(&self, mut keep: impl FnMut(&str) -> bool) -> Self {
        Self::from_sorted(self.iter().filter(|(name, _)| keep(name)))
    }

    /// Returns bytes that sort as the label sets do. Many sets are sorted in half the time by these.
    #[must_use]
    pub fn sort_key(&self) -> Vec<u8> {
        let mut key = Vec::with_capacity(self.text.len() + self.ends.len());
        for index in 0..self.ends.len() {
            // UTF-8 has no byte 255, so this leaves zero free to end a piece.
            key.extend(self.piece(index).bytes().map(|byte| byte.wrapping_add(1)));
            key.push(0);
        }
        key
    }

    /// Bytes this set holds, for memory accounting.
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        self.text.len() + self.ends.len() * 4 + 32
    }

    #[inline]
    fn piece(&self, index: usize) -> &str {
        let begin = if index == 0 { 0 } else { self.ends[index - 1] as usize };
        &self.text[begin..self.ends[index] as usize]
    }
}

/// A label set that is overwritten again and again without allocating. It has the same hash as equal [`Labels`].
#[derive(Debug, Default, Hash)]
pub struct LabelsBuffer {
    ends: Vec<u32>,
    text: String,
}

impl LabelsBuffer {
    /// Replaces its labels. See [`Labels::from_sorted`].
    #[inline]
    pub fn fill<'a>(&mut self, pairs: impl IntoIterator<Item = (&'a str, &'a str)>) {
        self.text.clear();
        self.ends.clear();
        for (name, value) in pairs {
            self.text.push_str(name);
            self.ends.push(self.text.len() as u32);
            self.text.push_str(value);
            self.ends.push(self.text.len() as u32);
        }
    }

    /// Returns a copy of its labels.
    #[must_use]
    pub fn to_labels(&self) -> Labels {
        Labels { text: Arc::from(self.text.as_str()), ends: Arc::from(self.ends.as_slice()) }
    }
}

impl PartialEq<Labels> for LabelsBuffer {
    #[inline]
    fn eq(&self, other: &Labels) -> bool {
        self.ends.len() == other.ends.len() && (self.ends.is_empty() || (*self.ends == *other.ends && *self.text == *other.text))
    }
}

/// Iterates over (name, value) in name order.
#[derive(Clone, Debug)]
pub struct Iter<'a> {
    /// The text from `offset` on, and the ends of its pieces.
    text: &'a str,
    ends: &'a [u32],
    offset: u32,
}

impl<'a> Iterator for Iter<'a> {
    type Item = (&'a str, &'a str);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let ([name_end, end], ends) = self.ends.split_first_chunk()?;
        let (pair, text) = self.text.split_at_checked((end - self.offset) as usize)?;
        let pair = pair.split_at_checked((name_end - self.offset) as usize);
        *self = Self { text, ends, offset: *end };
        pair
    }
}

impl<'a> IntoIterator for &'a Labels {
    type Item = (&'a str, &'a str);
    type IntoIter = Iter<'a>;

    fn into_iter(self) -> Iter<'a> {
        self.iter()
    }
}

impl PartialEq for Labels {
    fn eq(&self, other: &Self) -> bool {
        self.ends == other.ends && self.text == other.text
    }
}

impl Eq for Labels {}

impl PartialOrd for Labels {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The order of `labels.Compare`: pair by pair, name before value, a prefix first.
impl Ord for Labels {
    fn cmp(&self, other: &Self) -> Ordering {
        // Pieces that end at the same place within the common text are equal, and the next piece decides.
        let common = common_prefix(self.text.as_bytes(), other.text.as_bytes());
        let equal = self.ends.iter().zip(&*other.ends).take_while(|(a, b)| a == b && **a as usize <= common).count();
        let [a, b] = [self, other].map(|labels| (equal < labels.ends.len()).then(|| labels.piece(equal)));
        a.cmp(&b)
    }
}

/// Returns the number of bytes with which both begin.
fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    let words = 8 * a.as_chunks::<8>().0.iter().zip(b.as_chunks::<8>().0).take_while(|(a, b)| a == b).count();
    words + a[words..].iter().zip(&b[words..]).take_while(|(a, b)| a == b).count()
}

impl Hash for Labels {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.ends.hash(state);
        self.text.hash(state);
    }
}

impl Default for Labels {
    fn default() -> Self {
        Self::empty()
    }
}

impl fmt::Display for Labels {
    /// `{a="b", c="d"}`, values quoted as Go quotes them; names that are not plain identifiers are quoted too.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (i, (name, value)) in self.iter().enumerate() {
            if i > 0 {
                f.write_str(", ")?;
            }
            if is_plain_label_name(name) {
                f.write_str(name)?;
            } else {
                f.write_str(&quote(name))?;
            }
            write!(f, "={}", quote(value))?;
        }
        f.write_str("}")
    }
}

impl fmt::Debug for Labels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Whether `name` is of the classic form `[a-zA-Z_][a-zA-Z0-9_]*`.
#[must_use]
pub fn is_plain_label_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().enumerate().all(|(i, b)| b == b'_' || b.is_ascii_alphabetic() || (i > 0 && b.is_ascii_digit()))
}

/// Whether `name` is of the classic form `[a-zA-Z_:][a-zA-Z0-9_:]*`.
#[must_use]
pub fn is_plain_metric_name(name: &str) -> bool {
    !name.is_empty()
        && name.bytes().enumerate().all(|(i, b)| b == b'_' || b == b':' || b.is_ascii_alphabetic() || (i > 0 && b.is_ascii_digit()))
}

/// Quotes `text` as Go's `strconv.Quote` does.
#[must_use]
pub fn quote(text: &str) -> String {
    use std::fmt::Write;
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\x07' => out.push_str("\\a"),
            '\x08' => out.push_str("\\b"),
            '\x0c' => out.push_str("\\f"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\x0b' => out.push_str("\\v"),
            c if (c as u32) < 0x20 || c as u32 == 0x7f => {
                let _ = write!(out, "\\x{:02x}", c as u32);
            }
            c if (0x80..0xa0).contains(&(c as u32)) || c == '\u{feff}' || c == '\u{ad}' => {
                let _ = write!(out, "\\u{:04x}", c as u32);
            }
            c => out.push(c),
        }
    }
    out.push('"');
    out
}

/// Collects labels in any order.
#[derive(Clone, Debug, Default)]
pub struct LabelsBuilder {
    pairs: Vec<(String, String)>,
}

impl LabelsBuilder {
    /// Starts from an existing set.
    #[must_use]
    pub fn from_labels(labels: &Labels) -> Self {
        Self { pairs: labels.iter().map(|(n, v)| (n.to_owned(), v.to_owned())).collect() }
    }

    /// Sets `name`; an empty value removes it.
    pub fn set(&mut self, name: &str, value: &str) -> &mut Self {
        self.remove(name);
        if !value.is_empty() {
            self.pairs.push((name.to_owned(), value.to_owned()));
        }
        self
    }

    /// Removes `name` if it is there.
    pub fn remove(&mut self, name: &str) -> &mut Self {
        self.pairs.retain(|(n, _)| n != name);
        self
    }

    /// The value set for `name`, or the empty text.
    #[must_use]
    pub fn get(&self, name: &str) -> &str {
        self.pairs.iter().find(|(n, _)| n == name).map_or("", |(_, v)| v)
    }

    /// Sorts and freezes.
    #[must_use]
    pub fn build(mut self) -> Labels {
        self.pairs.sort_unstable();
        Labels::from_sorted(self.pairs.iter().map(|(n, v)| (n.as_str(), v.as_str())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_sorted_unique_and_empty_values_are_absent() {
        let labels = Labels::from_pairs([("b", "1"), ("a", "2"), ("c", ""), ("b", "3")]);
        assert_eq!(labels.iter().collect::<Vec<_>>(), [("a", "2"), ("b", "3")]);
        assert_eq!(labels.to_string(), r#"{a="2", b="3"}"#);
        assert_eq!((labels.get("b"), labels.get("c"), labels.len()), (Some("3"), None, 2));
    }

    #[test]
    fn order_is_pair_by_pair_and_a_prefix_comes_first() {
        let l = |pairs: &[(&'static str, &'static str)]| Labels::from_pairs(pairs.iter().copied());
        assert!(l(&[("a", "1")]) < l(&[("a", "1"), ("b", "1")]));
        assert!(l(&[("a", "2")]) > l(&[("a", "1"), ("b", "1")]));
        assert!(l(&[("a", "1")]) < l(&[("aa", "0")]));
        assert_ne!(l(&[("a", "bc")]), l(&[("ab", "c")]));
    }

    #[test]
    fn order_is_that_of_the_pairs_wherever_the_texts_and_their_ends_differ() {
        let texts = ["a", "a\0", "aa", "ab", "aaaaaaaa", "aaaaaaaaa", "aaaaaaaaé", "aaaaaaaaè"];
        let pairs: Vec<(&str, &str)> = texts.iter().flat_map(|name| texts.map(|value| (*name, value))).collect();
        let two = pairs.iter().flat_map(|first| pairs.iter().step_by(5).map(|second| Labels::from_pairs([*first, *second])));
        let all: Vec<Labels> = two.chain(pairs.iter().map(|pair| Labels::from_pairs([*pair]))).chain([Labels::empty()]).collect();
        for a in &all {
            all.iter().for_each(|b| assert_eq!(a.cmp(b), a.iter().cmp(b.iter()), "{a} and {b}"));
        }
        let (mut sorted, mut by_key) = (all.clone(), all);
        sorted.sort();
        by_key.sort_by_cached_key(Labels::sort_key);
        assert_eq!(by_key, sorted);
    }

    #[test]
    fn a_buffer_equals_and_hashes_as_its_labels() {
        use std::hash::{BuildHasher, RandomState};
        let (hasher, mut buffer) = (RandomState::new(), LabelsBuffer::default());
        let sets = [&[("a", "bc")][..], &[("ab", "c")], &[("a", "bc"), ("é", "ü")], &[]];
        for pairs in sets {
            buffer.fill(pairs.iter().copied());
            assert!(buffer.to_labels().iter().eq(pairs.iter().copied()));
            assert_eq!(hasher.hash_one(&buffer), hasher.hash_one(buffer.to_labels()));
            assert_eq!(sets.map(|other| buffer == Labels::from_sorted(other.iter().copied())), sets.map(|other| other == pairs));
        }
    }

    #[test]
    fn quoting_follows_go() {
        assert_eq!(quote("a\"b\\c\n\u{1}\u{7f}é"), "\"a\\\"b\\\\c\\n\\x01\\x7fé\"");
    }
}
