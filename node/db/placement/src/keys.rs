//! Rotation, rewrapping and erasure of the data keys of workspaces.

pub mod change;
pub mod shred;
