//! Small named texts of a workspace, such as saved pages. Its control group stores them, so nodes do not copy them as they copy the meta
//! state.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `state` | The replicated documents, their limits, and the command that changes them |
//! | `client` | Reads and changes documents from any node |
//! | [`dashboards`] | The stored and built-in Grafana dashboards |
//!
//! `rules::group` includes [`State`] in the state of a workspace, and implements [`Transport`].

mod client;
pub mod dashboards;
mod state;

pub use client::{Error, Request, Response, Transport, change, get, get_whole, list};
pub use state::{Change, Document, Kind, Refusal, State};
