//! The HTTP edge: reading requests, writing Prometheus's answers, serving connections.
//!
//! | module | does |
//! |---|---|
//! | [`params`] | merged query and form parameters |
//! | [`json`] | Prometheus's JSON, streamed |
//! | [`error`] | error types, statuses, plain texts |
//! | [`encoding`] | gzip and deflate answers |
//! | [`cors`] | what pages of other origins may do |
//! | `host` | the host names that browsers may use without access control |
//! | `request_target` | unescaped characters in query strings |
//! | `alias` | other spellings of paths |
//! | [`asker`] | who asks |
//! | [`extract`] | bodies with a byte and a time limit |
//! | [`routes`], [`router`] | the table of all routes, and the router built from it |
//! | `openapi` | the OpenAPI document of the routes |
//! | [`health`] | health and readiness |
//! | [`respond`] | answers that are whole in memory |
//! | [`serve`] | the accept loop and graceful drain |

pub(crate) mod alias;
pub mod asker;
pub mod cors;
pub mod encoding;
pub mod error;
pub mod extract;
pub mod health;
mod host;
pub mod json;
pub(crate) mod mistake;
pub(crate) mod openapi;
pub mod params;
mod request_target;
pub mod respond;
pub mod router;
pub mod routes;
pub mod serve;
pub(crate) mod user_json;
