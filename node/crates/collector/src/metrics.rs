//! The metrics of this crate.

pub(crate) mod scrapes;

/// Describes the metrics of this crate.
pub fn describe() {
    scrapes::describe();
}
