//! Which queries, rules and dashboards read which metrics. [`query::usage`] records the queries.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `analysis`, `variables` | The selectors of an expression that may contain variables |
//! | `rule` | The selectors of rules and of their templates |
//! | [`dashboards`], [`keep`] | The readers that users declare |
//! | [`ended`] | The entries of plans that readers have ended |
//! | `collect`, `readers` | Gathers all sources, and finds the readers of a metric |

mod analysis;
mod collect;
pub mod dashboards;
pub mod ended;
pub mod keep;
mod readers;
mod rule;
mod variables;

pub use collect::{read, read_declared};
pub use readers::{Reader, Source, Unparsed, Usage};
