//! The .proto files and what is generated from them. Conversions to `model` types are written by the importing crates.
#![allow(
    missing_docs,
    unreachable_pub,
    unused_qualifications,
    clippy::all,
    clippy::clone_on_ref_ptr,
    clippy::missing_errors_doc,
    clippy::too_many_lines
)]

pub mod histogram;

/// Prometheus remote write.
pub mod prometheus {
    include!(concat!(env!("OUT_DIR"), "/prometheus.rs"));
}

/// Prometheus remote read.
pub mod remote_read {
    include!(concat!(env!("OUT_DIR"), "/flotilla.remote_read.rs"));
}

/// The protobuf exposition format of Prometheus.
pub mod exposition {
    include!(concat!(env!("OUT_DIR"), "/flotilla.exposition.rs"));
}

/// The export of spans by OTLP.
pub mod trace {
    include!(concat!(env!("OUT_DIR"), "/flotilla.trace.rs"));
}

/// The pprof format.
pub mod profile {
    include!(concat!(env!("OUT_DIR"), "/flotilla.profile.rs"));
}

/// Raft between stores.
pub mod raft {
    include!(concat!(env!("OUT_DIR"), "/flotilla.raft.rs"));
}

/// Requests between nodes.
pub mod node {
    include!(concat!(env!("OUT_DIR"), "/flotilla.node.rs"));
}
