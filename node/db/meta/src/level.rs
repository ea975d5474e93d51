//! Feature levels.
//!
//! Each `LEVEL_*` constant is a level from which commands have another effect, or the state is stored differently. They stay, because
//! the log of an earlier release must replay to the same state. Other code asks only [`is_at_floor`](crate::MetaState::is_at_floor).

/// The feature level of this binary. It grows with each version that writes what the one before cannot read; such things are
/// written only once the cluster's own level, that of its oldest binary, has reached it.
pub const LEVEL: u32 = 13;

/// The lowest feature level at which this binary serves: that of the last release. It writes everything up to this level without asking.
/// A cluster below it is raised to it first, and has no older binary until then.
pub const FLOOR: u32 = 12;

/// The meta group limits the replica changes in progress, whoever asks for them.
pub(crate) const LEVEL_ROOM: u32 = 3;

/// A workspace has several data keys, wrapped by a provider of its own.
pub(crate) const LEVEL_KEYS: u32 = 4;

/// Only the stores that vote in a group confirm time.
pub(crate) const LEVEL_VOTERS: u32 = 7;

/// The preferred leader of a new group gets its highest replica ID.
pub(crate) const LEVEL_MANY_GROUPS: u32 = 8;

/// Workspaces have control groups.
pub(crate) const LEVEL_CONTROL_GROUPS: u32 = 8;

/// The level to which a recovery raises the cluster.
pub(crate) const LEVEL_RECOVERY: u32 = 9;

/// The contents of definitions are stored beside the state and limited per workspace, and a time report makes no revision.
pub const LEVEL_SMALL_STATE: u32 = 9;

/// A group can have two voters, so that draining one of three nodes keeps both remaining replicas.
pub const LEVEL_TWO_VOTERS: u32 = 9;

/// The rule settings of a workspace have a version.
pub(crate) const LEVEL_CONDITIONAL: u32 = 9;

/// Workspaces can have IDs that an operator chooses.
pub(crate) const LEVEL_CHOSEN_IDS: u32 = 9;

/// Trust policies can test groups and email addresses.
pub(crate) const LEVEL_SIGN_IN: u32 = 9;

/// Workspaces can have scrapers.
pub(crate) const LEVEL_SCRAPERS: u32 = 9;

/// The meta group records which stores track queries.
pub(crate) const LEVEL_QUERY_USAGE: u32 = 9;

/// Replica changes are bounded per store instead of in the whole cluster, and new shards spread over sets of stores.
pub const LEVEL_CHANGES_PER_STORE: u32 = 9;

/// The range that an unfinished restore lacks becomes a gap.
pub(crate) const LEVEL_GAPS: u32 = 9;

/// A restore keeps the session keys of the backup.
pub(crate) const LEVEL_RESTORED_SESSIONS: u32 = 9;

/// The meta group keeps a record of the cold store.
pub(crate) const LEVEL_COLD: u32 = 9;

/// The meta group keeps a catalog of backups.
pub(crate) const LEVEL_BACKUP_CATALOG: u32 = 9;

/// The level to which a recovery raises the cluster if it records the time at which an outdated copy ends.
pub(crate) const LEVEL_OUTDATED_COPIES: u32 = 10;

/// A clone can take its own cluster ID, and the meta group records the origins of backups.
pub(crate) const LEVEL_CLONES: u32 = 10;

/// The checkpoint of the meta group is encrypted with the cluster key, in a cluster with encryption at rest.
pub const LEVEL_ENCRYPTED_STATE: u32 = 10;

/// A chosen ID can have the prefix of generated ones, so that any deleted ID is blocked until its state is gone.
pub(crate) const LEVEL_AMP_IDS: u32 = 10;

/// The built-in policy for people on call can be attached.
pub(crate) const LEVEL_ON_CALL_POLICY: u32 = 10;

/// The meta group records that a retention was lowered.
pub(crate) const LEVEL_RETENTION_GRACE: u32 = 10;

/// A workspace without a key can get one.
pub(crate) const LEVEL_KEY_REPAIR: u32 = 11;

/// Settings that nobody has chosen get the defaults of version 0.6.0.
pub const LEVEL_SAFE_DEFAULTS: u32 = 13;

/// The checkpoint of the meta group is compressed as a stream.
pub const LEVEL_COMPRESSED_STATE: u32 = 13;

/// Queries may read moved series in passes, and send the side of a join to the shards.
pub const LEVEL_QUERY_ROUNDS: u32 = 13;

/// A node answers requests for its recent scrapes. The level of that node counts, and not that of the cluster.
pub const LEVEL_RECENT_SCRAPES: u32 = 13;

/// A restore can give an existing workspace other shards for its history.
pub const LEVEL_SPREAD_HISTORY: u32 = 13;

/// A node takes part in restores. The level of that node counts, and not that of the cluster.
pub const LEVEL_SHARED_RESTORES: u32 = 13;

/// A node may send the alerts of a control group that cannot commit, because any leader of that group can take over from it.
/// The group records that its rules have fallen back.
pub const LEVEL_MINORITY_ALERTS: u32 = 13;

/// The meta group records which disks have been much fuller than the others.
pub const LEVEL_DISK_PRESSURE: u32 = 13;

/// No undo shortens a retention rule, a removal ends no other one's window, versions outlast bursts and know of deletions, and a deleted
/// workspace is hidden first.
pub const LEVEL_SAFE_UNDO: u32 = 13;

/// The audit log is searched by kind and workspace, and alerts are explained by matchers. The edit of a silence names its author, and a
/// change of the destinations can have a precondition.
pub const LEVEL_CONSOLE: u32 = 13;
