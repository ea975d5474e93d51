//! A node's view of its cluster: its identity, bootstrap, cluster time, the liveness of other nodes, and the client of the meta group.

pub mod agreement;
pub mod availability;
pub mod bootstrap;
pub mod contents;
pub mod copies;
pub mod disk;
pub mod duplicates;
pub mod egress;
pub mod exposition;
pub mod fence;
mod handle;
pub mod identity;
mod leadership;
pub mod liveness;
pub mod majority;
pub mod meta_client;
pub mod meta_sync;
pub mod metrics;
pub mod peer_conditions;
pub mod peers;
mod pinger;
pub mod progress;
pub mod propagation;
pub mod second_look;
pub mod stopping;
pub mod time;
pub mod view;
pub mod watch;

pub use handle::{ClusterHandle, ClusterParts};
