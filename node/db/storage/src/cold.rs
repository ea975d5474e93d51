//! The cold tier: moves old days of shards to an object store and back. `docs/internals/cold.md` describes it.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `store` | Opens the store and checks its ID |
//! | `owner` | Adopts a store, and detects a second cluster in its folder |
//! | `worker`, `plan`, `work`, `leader` | Runs the jobs of the shards that this node leads, chooses them, and holds their state |
//! | `upload`, `compare` | Writes an object, and has another replica read it back |
//! | `thaw` | Brings a day back to the disks |
//! | `garbage` | Deletes objects |
//! | `scrub`, `replica` | Finds damaged objects; reports them from followers, and rebuilds damaged local indexes |
//! | [`object`], `blocks` | Reads a whole object |
//! | `read`, `source`, `failure` | Plans what a query needs, gives its view the pages, and names the days that it lacks |
//! | `fetch`, `directory`, [`cache`] | Downloads blocks, finds them, and keeps them on the disk |
//! | [`export`] | Reads a cold day for a backup |
//! | `health`, `survey`, `rpc` | What nodes tell each other |
//! | [`admin`] | The status, verification and other requests of operators |
//! | [`impact`], `unfinished` | The inputs of the verdict on the cluster |

pub mod admin;
mod blocks;
pub mod cache;
mod compare;
mod directory;
mod error;
pub mod export;
mod failure;
mod fetch;
mod garbage;
pub(crate) mod health;
pub mod impact;
mod leader;
pub mod object;
mod owner;
mod plan;
pub(crate) mod read;
mod replica;
mod rpc;
mod scrub;
mod source;
mod store;
mod survey;
mod thaw;
pub(crate) mod unfinished;
mod upload;
mod work;
mod worker;

pub use error::ColdError;
pub use rpc::serve;
pub use store::store;
pub use survey::may_have_days_before;
pub use work::ShardWork;
pub use worker::run;

use crate::StorageHandle;
use crate::shard::LocalShard;
use base::config::Config;
use cluster::view::Workspace;
use meta::MetaState;
use meta::retention::DAY_MS;
use meta::state::WorkspaceRecord;
use model::time::format_time;
use objects::format::envelope::Keys;
use std::time::Duration;
use tokio::sync::Semaphore;
use tsdb::store::Day;

/// This node's state of the cold tier.
#[derive(Debug)]
pub struct ColdTier {
    cache: cache::BlockCache,
    connection: store::Connection,
    findings: health::Findings,
    /// Bounds the objects that this node reads back for leaders.
    comparisons: Semaphore,
}

impl ColdTier {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            cache: cache::BlockCache::new(config),
            connection: store::Connection::default(),
            findings: health::Findings::default(),
            comparisons: Semaphore::new(worker::JOBS_MAX),
        }
    }
}

/// The time from the end of a day until it cools in a workspace. `None` if its days stay on the disks.
///
/// The default is the last `--cold.after` on which all nodes agreed, so every node gives the same answer.
#[must_use]
pub fn after(node: &StorageHandle, workspace: &Workspace) -> Option<Duration> {
    after_ms(&node.cluster().meta().get(), &workspace.record).map(|ms| Duration::from_millis(ms.unsigned_abs()))
}

/// As [`after`], by this state.
#[must_use]
pub fn after_ms(meta: &MetaState, workspace: &WorkspaceRecord) -> Option<i64> {
    let default_ms = meta.cold.as_ref()?.after_ms;
    workspace.service.cold_after_days.map_or(default_ms, |days| (days > 0).then(|| i64::from(days) * DAY_MS))
}

/// The data keys of a shard's workspace that this node holds. It asks no key provider.
///
/// # Errors
/// [`ColdError::Key`] if the node does not have them.
pub fn keys(node: &StorageHandle, local: &LocalShard) -> Result<Keys, ColdError> {
    node.keys().seal.data_keys(&local.workspace).map(Keys::new).ok_or_else(|| ColdError::Key { workspace: local.workspace.to_string() })
}

/// As [`keys`], for reading an object whose data key has the number `key`. Without that key, the object would appear damaged.
///
/// # Errors
/// [`ColdError::Key`] if the node does not have that key yet.
pub fn keys_for(node: &StorageHandle, local: &LocalShard, key: u32) -> Result<Keys, ColdError> {
    if key > newest_key(node, local) {
        return Err(ColdError::Key { workspace: local.workspace.to_string() });
    }
    keys(node, local)
}

/// The number of the newest data key that this node holds; 0 without encryption.
fn newest_key(node: &StorageHandle, local: &LocalShard) -> u32 {
    u32::try_from(node.keys().seal.keys_of(&local.workspace).saturating_sub(1)).unwrap_or(u32::MAX)
}

/// Formats a day as `YYYY-MM-DD`.
#[must_use]
pub fn date(day: Day) -> String {
    format_time(day.first_ms()).split('T').next().unwrap_or_default().to_owned()
}
