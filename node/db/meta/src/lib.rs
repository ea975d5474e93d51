//! The meta group: the one replicated record of stores, workspaces, generations and placement.
//!
//! This crate does no I/O. `storage::meta_machine` binds it to the group's log and checkpoints, and `cluster::view` publishes its state.
//!
//! | module | holds |
//! |---|---|
//! | [`command`], [`state`], [`apply`] | the commands, the state, and the pure function from one state to the next |
//! | [`placement`], [`disk`] | where replicas are, and the free space of stores |
//! | [`service`], [`quotas`], [`keys`] | the settings, limits and data keys of workspaces |
//! | [`scraper`] | the scrapers of the AMP API |
//! | [`grants`] | the authors of scrapers and of rules that read other workspaces |
//! | [`egress`] | who has chosen the addresses that a workspace connects to |
//! | [`ceilings`] | the operator's upper bounds for those limits |
//! | [`chosen`] | workspace IDs that an operator chooses, and their reuse |
//! | [`content`] | the contents of definitions, which are stored beside the state |
//! | [`precondition`], [`conditional`] | conditions on the version of a resource, and commands that have one |
//! | [`ingest`] | ingest rules as they are stored |
//! | [`otlp`] | how a workspace translates OpenTelemetry metrics |
//! | [`retention`] | retention rules and their progress |
//! | [`removal`], [`versions`] | the deletes and lowered retentions that can be undone, and earlier versions of the configuration |
//! | [`cost_plan`] | the marks of the drop and retention rules that cost plans generate |
//! | [`clock`] | jumps of cluster time, and the safe time by which data expires |
//! | [`stop_lease`] | the one node that may stop next |
//! | [`recovery`] | the plan of a recovery from the loss of stores |
//! | [`backup`] | backup and restore jobs |
//! | [`cold`] | the ID and the owner of the cold store |
//! | [`gap`] | time ranges in which a workspace lacks samples |
//! | [`observation`] | the time from which all queries are recorded |
//! | [`audit`], [`usage`] | the audit log and the usage counters, which are stored beside the state |

pub mod apply;
pub mod audit;
pub mod backup;
pub mod blocked;
pub mod built_in_alerts;
pub mod ceilings;
pub mod chosen;
pub mod clock;
pub mod cold;
pub mod command;
pub mod conditional;
pub mod content;
pub mod cost_plan;
pub mod disk;
pub mod egress;
pub mod forwarding;
pub mod gap;
pub mod grants;
pub mod hidden;
pub mod ingest;
pub mod key_files;
pub mod keys;
mod level;
pub mod observation;
pub mod otlp;
pub mod placement;
pub mod precondition;
pub mod quotas;
pub mod recovery;
pub mod removal;
pub mod retention;
pub mod scraper;
pub mod service;
pub mod state;
pub mod stop_lease;
#[cfg(any(test, feature = "test-util"))]
pub mod testing;
mod unchosen;
pub mod usage;
pub mod versions;

pub use command::{MetaCommand, MetaResponse};
pub use level::{
    FLOOR, LEVEL, LEVEL_CHANGES_PER_STORE, LEVEL_COMPRESSED_STATE, LEVEL_CONSOLE, LEVEL_DISK_PRESSURE, LEVEL_ENCRYPTED_STATE,
    LEVEL_MINORITY_ALERTS, LEVEL_QUERY_ROUNDS, LEVEL_RECENT_SCRAPES, LEVEL_SAFE_DEFAULTS, LEVEL_SAFE_UNDO, LEVEL_SHARED_RESTORES,
    LEVEL_SMALL_STATE, LEVEL_SPREAD_HISTORY, LEVEL_TWO_VOTERS,
};
pub use state::MetaState;

use level::{
    LEVEL_AMP_IDS, LEVEL_BACKUP_CATALOG, LEVEL_CHOSEN_IDS, LEVEL_CLONES, LEVEL_COLD, LEVEL_CONDITIONAL, LEVEL_CONTROL_GROUPS, LEVEL_GAPS,
    LEVEL_KEY_REPAIR, LEVEL_KEYS, LEVEL_MANY_GROUPS, LEVEL_ON_CALL_POLICY, LEVEL_OUTDATED_COPIES, LEVEL_QUERY_USAGE, LEVEL_RECOVERY,
    LEVEL_RESTORED_SESSIONS, LEVEL_RETENTION_GRACE, LEVEL_ROOM, LEVEL_SCRAPERS, LEVEL_SIGN_IN, LEVEL_VOTERS,
};
