//! Backups in an object store, and restores from it.
//!
//! The meta group holds one job at a time (`meta::backup`). Its leader runs the job, the leader of each shard uploads that shard,
//! and all nodes import the segments of a restore.
//! All progress is in the meta group or in the store, so a job continues wherever leadership moves.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `format` | The documents of a backup and their names. Days are in the format of [`objects`]. |
//! | [`store`] | Opening the configured store |
//! | [`archive`] | Finding and reading backups |
//! | [`jobs`] | Starting and running jobs, and the schedule |
//! | `upload`, `create` | A backup: the objects of one shard, and the manifest |
//! | `inventory`, [`health`] | The cluster's own backups in the store, and what is wrong with them |
//! | [`expiry`] | Which scheduled backups stay |
//! | `verify`, `forget`, [`restore`] | The other jobs |

pub mod archive;
pub mod copies;
mod create;
mod documents;
mod error;
pub mod expiry;
mod forget;
mod format;
mod gaps;
mod handle;
pub mod health;
mod inventory;
pub mod jobs;
pub mod metrics;
pub mod restore;
mod silences;
pub mod store;
mod upload;
mod verify;

pub use create::pending_shards;
pub use error::BackupError;
pub use format::documents::{Manifest, WorkspaceEntry};
pub use handle::BackupHandle;
pub use silences::{SilencePage, Silences};
