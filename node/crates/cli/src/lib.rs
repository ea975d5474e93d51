//! The command line and the commands other than `serve`.

pub mod args;
pub mod ctl;
pub mod probe;
pub mod up;
