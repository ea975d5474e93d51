//! Forwarding. The leader of each shard reads its samples from storage in rounds, and sends them to the remote write destinations of its
//! workspace (`invariants.md` C18).
//!
//! | Module | Responsibility |
//! |---|---|
//! | `supervisor` | One task for each destination, which runs a sender for each shard that this node leads |
//! | `settings` | Finding the settings of a destination |
//! | `sender` | The rounds of one shard |
//! | `pace` | How far a shard may get ahead of the others |
//! | `batch` | Relabeling, and cutting a round into requests |
//! | `encode` | Both versions of the protocol |
//! | `delivery` | Sending a batch until each sample is accepted, refused or held back |
//! | `search`, `budget` | Finding the samples for which a request fails |
//! | `client`, `response` | One request |
//! | [`status`] | The progress of all shards |

mod batch;
mod budget;
mod client;
mod delivery;
mod encode;
mod handle;
pub mod metrics;
mod pace;
mod response;
mod search;
mod sender;
mod settings;
pub mod status;
mod supervisor;
mod unfinished;

pub use client::sts_url;
pub use handle::{FileDestinations, ForwardHandle, Interceptor};
pub use supervisor::run;
pub use unfinished::unfinished;

/// Marks a request with old samples, which a Flotilla receiver may import.
pub const BACKLOG_HEADER: &str = "x-flotilla-backlog";

/// Has the [`source_token`] of a request. The receiver recognizes its own samples by it, whichever address or proxy has led to it.
pub const SOURCE_HEADER: &str = "x-flotilla-source";

/// Identifies a workspace among those of all clusters, and names neither.
#[must_use]
pub fn source_token(meta: &meta::MetaState, workspace: &str) -> axum::http::HeaderValue {
    xxhash_rust::xxh3::xxh3_64(format!("{}/{workspace}", meta.cluster_id.as_deref().unwrap_or_default()).as_bytes()).into()
}
