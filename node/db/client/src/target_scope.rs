//! The unit in which alerts wait for samples after an outage.

use model::Labels;
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64;

/// The series or the alerts with one `job` and one `instance`. Each is the hash of the label's value, or 0 for any value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TargetScope {
    job: u64,
    instance: u64,
}

impl TargetScope {
    /// All series.
    pub const ALL: Self = Self { job: 0, instance: 0 };

    /// Returns the scope of a series or an alert.
    #[must_use]
    pub fn of(labels: &Labels) -> Self {
        Self::by_label(|name| labels.get(name))
    }

    /// As [`Self::of`], for a function that returns the value of a label.
    #[must_use]
    pub fn by_label<'a>(label: impl Fn(&str) -> Option<&'a str>) -> Self {
        let hash = |name| label(name).map_or(0, |value| xxh3_64(value.as_bytes()) | 1);
        Self { job: hash("job"), instance: hash("instance") }
    }

    /// Returns the number under which the scope is stored.
    #[must_use]
    pub fn key(self) -> u64 {
        self.job ^ self.instance.rotate_left(1)
    }

    /// Returns the scopes that contain a series of this one. They can repeat.
    #[must_use]
    pub fn enclosing(self) -> [Self; 4] {
        [self, Self { instance: 0, ..self }, Self { job: 0, ..self }, Self::ALL]
    }

    /// Returns this scope, and the wider ones that stand for it while none of its series is known.
    #[must_use]
    pub fn fallbacks(self) -> [Self; 3] {
        [self, Self { instance: 0, ..self }, Self::ALL]
    }

    /// Returns the scope under which this one enters a list of `len` entries. From `limit` on that is its job, and from twice as many all.
    #[must_use]
    pub fn within_limit(self, len: usize, limit: usize, is_listed: impl Fn(&Self) -> bool) -> Self {
        let [exact, of_job, all] = self.fallbacks();
        [(exact, limit), (of_job, 2 * limit)]
            .iter()
            .find(|(scope, limit)| len < *limit || is_listed(scope))
            .map_or(all, |(scope, _)| *scope)
    }

    /// Returns the entry of the first of the [fallbacks](Self::fallbacks) that has one.
    #[must_use]
    pub fn find_in<T>(self, entries: &BTreeMap<Self, T>) -> Option<&T> {
        self.fallbacks().iter().find_map(|scope| entries.get(scope))
    }
}
