//! The stored format of days, version 1. `docs/internals/backup.md` specifies it. Later releases must read everything that this one writes.

pub(crate) mod block;
pub mod day;
pub mod document;
pub mod envelope;
pub mod extract;
pub mod names;
mod series_ids;
#[cfg(test)]
mod tests;
