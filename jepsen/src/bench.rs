//! Measurements of a healthy cluster that are checked against bounds.

pub mod cost;
mod disk_probe;
pub mod idle;
pub mod neighbours;
pub mod overload;
pub mod repair;
pub mod workspaces;
