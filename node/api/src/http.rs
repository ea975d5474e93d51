//! What handlers share: reading requests and writing Prometheus's answers. It imports no other module of this crate.
//!
//! | module | does |
//! |---|---|
//! | [`params`] | merged query and form parameters |
//! | [`json`] | Prometheus's JSON, streamed |
//! | [`error`] | error types, statuses, plain texts |
//! | [`encoding`] | gzip and deflate answers |
//! | `alias` | other spellings of paths |
//! | [`asker`] | who asks |
//! | [`etag`] | versions of resources and preconditions of changes |
//! | [`extract`] | bodies with a byte and a time limit |
//! | [`write_headers`] | the headers of a remote write request |
//! | [`respond`] | answers that are whole in memory |

pub(crate) mod alias;
pub mod asker;
pub mod encoding;
pub mod error;
pub mod etag;
pub mod extract;
pub mod json;
pub(crate) mod listings;
pub(crate) mod mistake;
pub mod params;
pub mod respond;
pub(crate) mod user_json;
pub mod write_headers;
