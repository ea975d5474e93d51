//! The metrics of this crate.

pub(crate) mod file;
pub(crate) mod kubernetes;
pub mod pools;
pub(crate) mod scrapes;

pub use scrapes::LOSSES;

/// Describes the metrics of this crate.
pub fn describe() {
    file::describe();
    kubernetes::describe();
    scrapes::describe();
}
