//! The data formats of other systems: Prometheus chunks and blocks, text exposition formats, and JSON lines.
//!
//! | module | holds |
//! |---|---|
//! | [`chunk`] | Prometheus's chunk encodings |
//! | [`block`] | TSDB blocks on disk |
//! | [`frame`] | the frames of streamed remote read |
//! | [`lines`] | splitting a stream of bytes into lines |
//! | [`json_lines`] | the import and export format of VictoriaMetrics |
//! | [`sniff`] | recognizing a request that has reached the route of another protocol |
//! | [`text`] | the Prometheus text format and OpenMetrics |
//!
//! All input is untrusted: every parser bounds its memory and reports the position of an error.

pub mod block;
pub mod chunk;
pub mod frame;
pub mod json_lines;
pub mod lines;
pub mod sniff;
pub mod text;
