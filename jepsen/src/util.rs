//! Small helpers that know nothing of a cluster.

pub mod dice;
pub mod history;
pub mod procfs;
pub mod ranges;
pub mod tool;
pub mod wgl;
