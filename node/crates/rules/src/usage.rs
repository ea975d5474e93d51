//! Which queries, rules and dashboards read which metrics.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `sender`, `state` | Sends the facts that [`query::usage`] has noted, and stores them in the control group |
//! | `analysis`, `variables` | The selectors of an expression that may contain variables |
//! | `rules` | The selectors of rules and of their templates |
//! | [`dashboards`], [`keep`] | The readers that users declare |
//! | `collect`, `readers` | Gathers all sources, and finds the readers of a metric |

mod analysis;
mod collect;
pub mod dashboards;
pub mod keep;
mod readers;
mod rules;
mod sender;
mod state;
mod variables;

pub use collect::read;
pub use readers::{Reader, Source, Unparsed, Usage};
pub use sender::{Request, flush, flush_at_stop, run};
pub use state::{Merge, State};

pub(crate) use sender::{Outbox, serve};
