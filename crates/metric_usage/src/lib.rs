//! Which metrics and labels a reader needs, and the record of the queries of a workspace. No I/O.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `fact` | What one selector needs |
//! | `state` | The replicated record |
//! | [`analysis`], [`variables`] | The selectors of an expression that may contain variables |

pub mod analysis;
mod fact;
mod state;
pub mod variables;

pub use fact::{BROAD_MAX, Demand, Fact, Names, age_class_ms};
pub use state::{BYTES_MAX, Batch, Merge, Seen, State};
