//! Which queries, rules and dashboards read which metrics.

mod readers;

pub use readers::{Reader, Source, Unparsed, Usage, read};
