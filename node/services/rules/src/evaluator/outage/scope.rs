//! The unit in which alerts wait.

use model::Labels;
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64;

/// The series or the alerts with one `job` and one `instance`. Each is the hash of the label's value, or 0 for any value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TargetScope {
    job: u64,
    instance: u64,
}

impl TargetScope {
    pub(crate) const ALL: Self = Self { job: 0, instance: 0 };

    pub(crate) fn of(labels: &Labels) -> Self {
        let hash = |name| labels.get(name).map_or(0, |value| xxh3_64(value.as_bytes()) | 1);
        Self { job: hash("job"), instance: hash("instance") }
    }

    /// Returns the number under which the scope is stored.
    pub(super) fn key(self) -> u64 {
        self.job ^ self.instance.rotate_left(1)
    }

    /// Returns the scopes that contain a series of this one. They can repeat.
    pub(super) fn enclosing(self) -> [Self; 4] {
        [self, Self { instance: 0, ..self }, Self { job: 0, ..self }, Self::ALL]
    }

    /// Returns this scope, and the wider ones that stand for it while none of its series is known.
    pub(super) fn fallbacks(self) -> [Self; 3] {
        [self, Self { instance: 0, ..self }, Self::ALL]
    }

    /// Returns the scope under which this one enters a list of `len` entries. From `limit` on that is its job, and from twice as many all.
    pub(super) fn within_limit(self, len: usize, limit: usize, is_listed: impl Fn(&Self) -> bool) -> Self {
        let [exact, of_job, all] = self.fallbacks();
        [(exact, limit), (of_job, 2 * limit)]
            .iter()
            .find(|(scope, limit)| len < *limit || is_listed(scope))
            .map_or(all, |(scope, _)| *scope)
    }

    /// Returns the entry of the first of the [fallbacks](Self::fallbacks) that has one.
    pub(super) fn find_in<T>(self, entries: &BTreeMap<Self, T>) -> Option<&T> {
        self.fallbacks().iter().find_map(|scope| entries.get(scope))
    }
}
