//! Which queries, rules and dashboards read which metrics. The database records the queries.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `rule` | The selectors of rules and of their templates |
//! | [`keep`] | The metrics that users want to keep |
//! | [`ended`] | The entries of plans that readers have ended |
//! | `collect`, `readers` | Gathers all sources, and finds the readers of a metric |

mod collect;
pub mod ended;
pub mod keep;
mod readers;
mod rule;

pub use collect::{read, read_declared};
pub use readers::{Reader, Source, Unparsed, Usage};
