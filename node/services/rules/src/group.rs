//! Binds the rule evaluator and Alertmanager to [`control_groups`].
//!
//! The node that leads a workspace's control group has a [`Leader`] for the workspace, and runs its rule evaluator and its Alertmanager.
//! Other nodes forward requests to it. The same state holds the [documents](::documents) of a workspace and the
//! [record of its queries](query::usage).

mod documents;
mod leader;
mod requests;
mod state;
mod usage;

pub use control_groups::{CallError, ensure_control_group};
pub use leader::{Leader, run_leaders};
pub use requests::{call_alertmanager, call_evaluator, call_usage, execute_on, serve_remote};
pub(crate) use requests::{notify_through, post_alerts_through};
pub use state::{Command, WorkspaceState};
pub use usage::{UsageRequest, usage_sender};

use crate::RulesHandle;
use futures::future::BoxFuture;
use model::ShardId;
use std::sync::Arc;
use storage::ControlMachines;

/// The open state machines of this node.
pub type Machines = control_groups::Machines<WorkspaceState>;

/// The workspaces that this node leads.
pub(crate) type Leaders = Arc<control_groups::Leaders<Leader>>;

// The functions below, and `run_leaders`, are neither generic nor `async`. The generic code and the JSON codecs of the state are therefore
// compiled once, in this crate, and not again in each caller at a higher optimisation level.

/// See [`control_groups::Machines::opener`].
#[must_use]
pub fn opener(machines: &Machines) -> ControlMachines {
    machines.opener()
}

/// See [`control_groups::run_checkpoints`].
pub fn run_checkpoints(node: Arc<RulesHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move { control_groups::run_checkpoints(&node, node.machines()).await })
}

/// See [`control_groups::checkpoint_all`].
pub fn checkpoint_all(node: &RulesHandle) -> BoxFuture<'_, ()> {
    Box::pin(control_groups::checkpoint_all(node, node.machines()))
}

/// See [`control_groups::digest`].
pub fn digest(node: &RulesHandle, shard: ShardId) -> BoxFuture<'_, Option<(u64, u64)>> {
    Box::pin(control_groups::digest(node, node.machines(), shard))
}
