//! The control loops: replica placement, resharding, leadership and key rotation. Most of them run on the leader of the meta group.

pub mod clock;
mod exclusion;
mod handle;
mod handover;
pub mod keys;
pub mod loads;
pub mod metrics;
pub mod mover;
pub mod operator;
pub mod planner;
pub mod recovery;
pub mod scaler;
pub mod silence;
pub mod unfinished;
pub mod upkeep;
mod zones;

pub use handle::PlacementHandle;
