//! The stored format, version 1. `docs/internals/backup.md` specifies it. Later releases must read everything that this one writes.
//!
//! The envelope and the day objects are in [`objects::format`].

pub(crate) mod documents;
pub(crate) mod names;
#[cfg(test)]
mod tests;
