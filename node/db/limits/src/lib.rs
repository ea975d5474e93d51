//! What workspaces may take, and what they took (`invariants.md` C9).
//!
//! | module | does |
//! |---|---|
//! | [`leases`] | the ingestion rate over all nodes: nodes lease it from the leader of the meta group |
//! | [`precedence`] | a workspace beyond that rate gives way to the others |
//! | [`shares`], [`series`] | limits of active series: split over the shards, which enforce them in apply |
//! | [`memory`] | the fair shares of workspaces in each node's memory for series |
//! | [`continuing`] | series that are active in the workspace but not in their shard, which neither kind of limit rejects |
//! | [`ledger`] | what only nodes see, told to the meta group |
//! | [`usage`] | the exact usage of a workspace |

pub mod continuing;
mod handle;
pub mod leases;
pub mod ledger;
pub mod memory;
pub mod overloads;
pub mod precedence;
pub mod series;
pub mod shares;
pub mod usage;

pub use handle::LimitsHandle;
