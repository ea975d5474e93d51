//! The metrics of this crate.

pub(crate) mod file;

/// Describes the metrics of this crate.
pub fn describe() {
    file::describe();
}
