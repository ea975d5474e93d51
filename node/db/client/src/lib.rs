//! The interfaces through which services use the database. The crate `database` implements them.
//!
//! | Interface | Purpose |
//! |---|---|
//! | [`LocalNode`] | The settings, tasks, clock and workers of this process |
//! | [`Metadata`] | Reads, watches and changes the cluster metadata |
//! | [`Peers`] | The addresses and the health of the other nodes |
//! | [`Messenger`] | Sends a message to the same service on another node, or on the leader of a workspace |
//! | [`leadership`], [`state`] | Leads a workspace, and changes what its control group replicates |
//! | [`write`](mod@write), [`scrape`] | Write samples, and the bodies of scrapes |
//! | [`query`], [`statistics`], [`usage`] | Read samples, their volume, and the record of earlier queries |
//! | [`sample_times`] | Reads when series have samples |
//! | [`recent`] | Keeps samples in memory while they cannot be stored |
//! | [`shards`] | Reads the unsent samples of the shards that this node leads |
//! | [`keys`] | Encrypts configurations and local files |
//! | [`authors`] | What the author of a stored configuration may reach and read |
//! | [`reach`] | Tells a server that is down from a node that has no route to it |

pub mod authors;
pub mod import_summary;
pub mod keys;
pub mod leadership;
mod message;
mod node;
mod placement;
pub mod query;
pub mod reach;
pub mod recent;
pub mod sample_times;
pub mod scrape;
pub mod shards;
pub mod state;
pub mod statistics;
mod target_scope;
pub mod usage;
pub mod write;

pub use cluster::contents::{ContentUnavailable, Fetched};
pub use cluster::duty;
pub use cluster::egress::EgressFault;
pub use cluster::health::{Unwritable, thresholds};
pub use cluster::identity::{random_hex, read_json, replace_json};
pub use cluster::meta_client::MetaError;
pub use cluster::time::NoTime;
pub use cluster::view::{MetaChanges, MetaView, Workspace};
pub use message::{CallError, Envelope, Messenger, Serve, Service};
pub use node::{LocalNode, Metadata, Peers};
pub use placement::Placement;
pub use target_scope::TargetScope;
