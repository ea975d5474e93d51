//! Who asks, and may they: between the router and what answers.
//!
//! | module | does |
//! |---|---|
//! | [`gate`] | reads credentials, asks the directory, decides |
//! | `dry_run` | counts what would be denied while access control is off |
//! | [`freshness`] | how old the node's copy of the directory may be |
//! | `body` | bodies that are read before the decision |
//! | [`subject`] | what a request does to what |
//! | `classify`, `decide` | what each route does to series, and the decision that follows from it |
//! | `condition` | changes that depend on the version that their author has read |
//! | [`refusal`] | how a refusal is answered |
//! | `grants` | what rules and scrapers do with the permission of their authors |
//! | `namesakes` | the policies that a new user or role gets by its name |
//! | `first_write` | writes that create their workspace |
//! | `retry` | which refused writes get 503 |
//! | [`admin`] | users, groups, roles, policies, keys and tokens over HTTP |
//! | [`expired_tokens`] | removes the tokens that have expired |
//! | [`trail`], [`recorder`] | what the audit log is told of a request, and how it gets there |
//! | [`change`], `target`, `journal` | a change between the two writes of its record, what the record names, and its copy on disk |
//! | `sign_in` | sessions of the web UI, and single sign-on |
//! | [`sts`], [`issuers`] | temporary credentials, also for web identities; whose are trusted |
//!
//! The rules are in the crate `auth`; the directory is part of the meta group's state.

pub mod addresses;
pub mod admin;
pub(crate) mod body;
pub mod change;
mod classify;
pub(crate) mod condition;
pub(crate) mod decide;
mod dry_run;
pub mod expired_tokens;
pub(crate) mod first_write;
pub mod freshness;
pub mod gate;
pub mod grants;
pub(crate) mod idempotency;
pub mod issuers;
mod journal;
mod namesakes;
pub mod recorder;
pub mod refusal;
pub(crate) mod retry;
mod sender;
pub(crate) mod sign_in;
pub mod sts;
pub mod subject;
mod target;
pub mod trail;

pub use gate::{Gate, Granted};
pub use issuers::TrustedIssuers;
pub use recorder::Recorder;
pub use refusal::Refusal;
pub use trail::Trail;
