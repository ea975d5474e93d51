//! Tests of the whole workspace and of the binary.
#![allow(clippy::disallowed_methods, reason = "tests have real threads and sockets")]
#![allow(clippy::unwrap_used, reason = "clippy knows test functions, but not the helpers of a test binary")]

mod access;
mod access_audit;
mod access_series;
mod admin;
mod amp;
mod availability;
mod cluster;
mod dependencies;
mod deploy;
mod federation;
mod formats;
mod hibernate;
mod image;
mod ingest;
mod integrity;
mod keepers;
mod keys;
mod large;
mod limits;
mod local;
mod members;
mod oidc;
mod query;
mod query_api;
mod query_limits;
mod recover;
mod scale;
mod sealed;
mod senders;
mod shipped;
mod succession;
mod tls;
mod tsdb_status;
mod up;
#[path = "../../src/ingest/tests/wire.rs"]
mod wire;
