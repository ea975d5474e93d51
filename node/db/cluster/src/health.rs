//! The health of all nodes, as one node sees it. Reads no clock and does no I/O.
//!
//! Ping replies, this node's measurements, the metadata and the time go in, and a [`HealthSnapshot`] comes out. Callers ask it by purpose.
//! [`crate::monitor`] supplies the inputs.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`thresholds`] | Every limit, with its reason |
//! | `observations` | What is remembered of each node |
//! | `report`, `links`, `resources` | The delays of one node |
//! | `compare`, `standing` | Which nodes are much slower than a majority, when that takes effect, and the probation after it |
//! | `snapshot` | What a node may be used for |
//! | `replicas` | Which replicas are unavailable, and which groups have a quorum |
//! | `readiness` | Whether this node is ready |

mod compare;
mod links;
mod observations;
mod readiness;
mod replicas;
mod report;
mod resources;
mod snapshot;
mod standing;
#[cfg(test)]
mod tests;
pub mod thresholds;

pub use compare::{Impairment, ImpairmentCause};
pub(crate) use observations::{HealthObservations, Round};
pub use readiness::{LocalReplicas, NotReady, ShardProgress};
pub use replicas::{NoMajority, ReplicaAvailability, Unavailability, Unwritable};
pub use report::Report;
pub(crate) use report::Window;
pub use resources::OldestCalls;
pub(crate) use resources::ResourceWatch;
pub(crate) use snapshot::OwnState;
pub use snapshot::{Candidacy, HealthSnapshot};
