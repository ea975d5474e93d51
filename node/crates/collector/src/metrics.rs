//! The metrics of this crate.

pub(crate) mod kubernetes;

/// Describes the metrics of this crate.
pub fn describe() {
    kubernetes::describe();
}
