//! Small named texts of a workspace, which its control group stores. Nodes do not copy them as they copy the meta state.

mod client;
mod state;

pub use client::{Error, Request, Response, change, get, list};
pub use state::{Change, Document, Kind, Refusal, State};

pub(crate) use client::serve;
