//! The metrics of this crate.

pub(crate) mod kubernetes;
pub(crate) mod scrapes;

/// Describes the metrics of this crate.
pub fn describe() {
    kubernetes::describe();
    scrapes::describe();
}
