//! The objects of the Prometheus Operator.

use crate::CollectorHandle;
use crate::definitions::DefinitionStream;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The workspaces for which this node knows the monitors and rule objects.
#[must_use]
pub fn workspaces(_node: &CollectorHandle) -> BTreeSet<String> {
    unimplemented!("SKELETON monitors")
}

/// Follows the monitors and rule objects of a workspace that this node leads.
pub fn follow(_node: &Arc<CollectorHandle>, _workspace: &str) -> DefinitionStream {
    unimplemented!("SKELETON monitors")
}
