//! Doubles for tests of this crate and of `node`: a network in memory that can be cut, a key-value state machine with checkpoints.

mod cluster;
mod decode;
mod machine;
mod network;
mod server;

pub use cluster::{TestCluster, TestNode, fast_config, steady_config};
pub use decode::{Content, Decoder, VoteOf};
pub use machine::{Disk, KvMachine};
pub use network::{Carried, MemoryNetwork, MemoryTransport};
pub use server::serve;
