//! The replicas of shards on this node: binding `tsdb` to Raft, proposing as a leader, checkpointing, rewriting and checking parts.

pub mod allowance;
pub mod compactor;
pub mod damage;
pub mod desk;
pub mod election;
pub mod growth;
mod heads;
pub mod import;
pub mod keeper;
pub mod machine;
pub mod registry;
pub mod repair;
pub mod runner;
pub mod scrubber;
pub mod twin;

pub use registry::{LocalShard, ShardRegistry};
