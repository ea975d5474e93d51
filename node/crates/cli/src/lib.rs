//! The command line of `flotilla`, and the commands `ctl`, `up` and `health`.
//!
//! The binary parses [`args::Cli`] and runs `serve` itself.

pub mod args;
pub mod ctl;
pub mod probe;
pub mod up;
