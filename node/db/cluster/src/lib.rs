//! A node's view of its cluster: its identity, bootstrap, cluster time, the health of all nodes, and the client of the meta group.

mod addresses;
pub mod agreement;
pub mod bootstrap;
pub mod contents;
pub mod copies;
pub mod disk;
pub mod duplicates;
pub mod duty;
pub mod egress;
pub mod exposition;
pub mod fence;
pub mod floor;
mod handle;
pub mod health;
pub mod identity;
mod leadership;
pub mod meta_client;
pub mod meta_sync;
pub mod metrics;
pub mod monitor;
pub mod peers;
mod pinger;
pub mod propagation;
pub mod second_look;
pub mod stopping;
pub mod time;
pub mod view;
mod waits;
pub mod watch;

pub use handle::{ClusterHandle, ClusterParts};
