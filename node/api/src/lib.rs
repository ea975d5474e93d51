//! The HTTP API: the server and its routes, access control, and the handlers, which parse a request, call a lower layer and render the result.
//!
//! | module | holds |
//! |---|---|
//! | [`server`] | the accept loop, the router, and the dispatch to the handlers |
//! | [`prometheus`], [`otlp`], [`alertmanager`], [`amp`], [`admin`], [`health`], `openapi` | the handlers |
//! | [`ui`] | the files of the web UI, and the routes that were added for it |
//! | [`replacement`] | the routes, users and metrics that only `flotilla prometheus` has |
//! | [`access`] | authentication, authorization and the audit log |
//! | [`routes`] | the table of routes, and their endpoints |
//! | [`http`] | what all handlers share |

pub mod access;
pub mod admin;
pub mod alertmanager;
pub mod amp;
mod handle;
pub mod health;
pub mod http;
pub mod metrics;
mod openapi;
pub mod otlp;
pub mod prometheus;
pub mod replacement;
pub mod routes;
pub mod server;
pub mod ui;

pub use handle::{ApiHandle, ApiParts};
