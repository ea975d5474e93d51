//! The command line of `flotilla`, and the commands `ctl`, `up` and `health`.
//!
//! The binary parses [`args::Cli`] and runs `serve` itself, also with the flags that [`prometheus`] has translated.

pub mod args;
pub mod ctl;
pub mod help;
pub mod probe;
pub mod prometheus;
pub mod up;
