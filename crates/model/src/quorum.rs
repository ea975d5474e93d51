//! Majorities.

/// Returns the smallest majority of `members`.
#[must_use]
pub const fn majority_of(members: usize) -> usize {
    members / 2 + 1
}

/// Whether `count` is more than half of `members`.
#[must_use]
pub const fn is_majority(count: usize, members: usize) -> bool {
    count >= majority_of(members)
}
