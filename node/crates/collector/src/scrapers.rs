//! The scrapers of the AMP API.

use crate::CollectorHandle;
use crate::definitions::DefinitionStream;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The workspaces for which this node knows the scrapers.
#[must_use]
pub fn workspaces(_node: &CollectorHandle) -> BTreeSet<String> {
    unimplemented!("SKELETON amp")
}

/// Follows the scrapers of a workspace that this node leads.
pub fn follow(_node: &Arc<CollectorHandle>, _workspace: &str) -> DefinitionStream {
    unimplemented!("SKELETON amp")
}
