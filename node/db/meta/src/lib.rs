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

pub mod actions;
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
pub mod forwarding;
pub mod gap;
pub mod grants;
pub mod ingest;
pub mod key_files;
pub mod keys;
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
pub mod usage;
pub mod versions;

pub use command::{MetaCommand, MetaResponse};
pub use state::MetaState;

/// The feature level of this binary. It grows with each version that writes what the one before cannot read; such things are
/// written only once the cluster's own level, that of its oldest binary, has reached it.
pub const LEVEL: u32 = 12;

/// The lowest feature level at which this binary serves: that of the last release. It writes everything up to this level without asking.
/// A cluster below it is raised to it first, and has no older binary until then.
pub const FLOOR: u32 = 12;

/// The level from which on the meta group keeps how far the logs of stores were synced, and a node the addresses of the others.
pub const LEVEL_SYNCED: u32 = 2;

/// The level from which the meta group records recoveries of single groups, and the samples that workspaces lost. A recovery itself raises
/// the cluster to this level, because the lost stores would hold it back.
pub const LEVEL_RECOVERY: u32 = 9;

/// The level from which a recovery records the time at which an outdated copy ends, and `ctl recover --data` keeps replicas that are marked
/// as lost. A recovery that needs this raises the cluster to this level.
pub const LEVEL_OUTDATED_COPIES: u32 = 10;

/// The level from which the meta group of a clone takes the ID that `ctl clone create` has given its nodes, and from which it records
/// backups that a copy has made.
pub const LEVEL_CLONES: u32 = 10;

/// From this level on, deletes and relabel rules may hold regular expressions of more than 4 KiB, and relabel rules may exceed 64 KiB.
pub const LEVEL_LONG_PATTERNS: u32 = 8;

/// The level from which on workspaces have what [`service`] describes.
pub const LEVEL_SERVICE: u32 = 2;

/// The level from which the [contents](content) of definitions are stored beside the state and limited per workspace, nodes exchange
/// deltas of the state, and a time report makes no revision.
pub const LEVEL_SMALL_STATE: u32 = 9;

/// The level from which routers pack the rows that they send to other nodes.
pub const LEVEL_PACKED_ROWS: u32 = 9;

/// The level from which nodes ping each other on direct connections, without gRPC.
pub const LEVEL_DIRECT_PINGS: u32 = 9;

/// The level from which control groups write checkpoints in a cluster with encryption at rest. An older node lacks their key.
pub const LEVEL_CLUSTER_KEY: u32 = 9;

/// The level from which the checkpoint of the meta group is encrypted with the cluster key, in a cluster with encryption at rest.
pub const LEVEL_ENCRYPTED_STATE: u32 = 10;

/// The level from which a change is in the [`audit`] log before it runs, records have details, and each caller has a share of the log.
pub const LEVEL_AUDIT: u32 = 9;

/// The level from which on the meta group knows how much room the disks of stores have, bounds the changes of replicas that anybody asks for, and
/// lets shards rest after one was cancelled.
pub const LEVEL_ROOM: u32 = 3;

/// The level from which a generation may replace shards, and shards list their moved series.
pub const LEVEL_REPLACE_SHARDS: u32 = 9;

/// The level from which a group can have two voters, so that draining one of three nodes keeps both remaining replicas.
pub const LEVEL_TWO_VOTERS: u32 = 9;

/// The level from which shards measure the samples and bytes of each metric, which the cost report needs.
pub const LEVEL_COST: u32 = 9;

/// The level from which `FinishChange` names the change that it finishes.
pub const LEVEL_FINISH_VERSION: u32 = 9;

/// The level from which on shards know pairs of senders, and workspaces quotas and rules of ingestion.
pub const LEVEL_QUOTAS: u32 = 3;

/// The level from which on a workspace has several data keys, wrapped by a provider of its own.
pub const LEVEL_KEYS: u32 = 4;

/// The level from which on shards count active series and refuse those beyond a limit, workspaces have an ingestion rate, and the meta group
/// keeps what they took.
pub const LEVEL_USAGE: u32 = 4;

/// The level from which on workspaces have a rate of queries.
pub const LEVEL_QUERY_RATE: u32 = 5;

/// The level from which the alerts of rules get the external labels in the workspace's Alertmanager, and follow a rule that moves.
pub const LEVEL_RULE_ALERTS: u32 = 9;

/// The level from which rule settings can have an evaluation interval and a query offset, and can follow the operator's `prometheus.yml`.
pub const LEVEL_RULE_DEFAULTS: u32 = 9;

/// The level from which a workspace can have blocked queries.
pub const LEVEL_BLOCKED_QUERIES: u32 = 9;

/// The level from which an Alertmanager definition can have a `proxy_url`. An older node would deliver nothing for such a definition.
pub const LEVEL_PROXY_URL: u32 = 9;

/// The level from which ingest rules and retention rules can have the [marks](cost_plan) of cost plans.
pub const LEVEL_COST_PLANS: u32 = 9;

/// The level from which commands and edits of silences can be [conditional], and a rule group can move to another namespace in one step.
pub const LEVEL_CONDITIONAL: u32 = 9;

/// The level from which workspaces can have [chosen] IDs.
pub const LEVEL_CHOSEN_IDS: u32 = 9;

/// The level from which a [chosen] ID can have the prefix of generated ones, so that any deleted ID is blocked until its state is gone.
pub const LEVEL_AMP_IDS: u32 = 10;

/// The level from which rule groups can have the fields of Mimir, and the names of namespaces can have slashes and up to 512 bytes.
pub const LEVEL_MIMIR_RULES: u32 = 9;

/// The level from which the web UI has sessions, and trust policies can test groups and email addresses.
pub const LEVEL_SIGN_IN: u32 = 9;

/// The level from which the built-in policy for people on call can be attached.
pub const LEVEL_ON_CALL_POLICY: u32 = 10;

/// The level from which workspaces can have [scrapers](scraper), and policies can name the action for their sources.
pub const LEVEL_SCRAPERS: u32 = 9;

/// The level from which scrapers and rules that read other workspaces have authors, and their [grants] can be ended.
pub const LEVEL_GRANTS: u32 = 10;

/// The level from which control groups store documents.
pub const LEVEL_DOCUMENTS: u32 = 9;

/// The level from which control groups record which metrics are queried.
pub const LEVEL_QUERY_USAGE: u32 = 9;

/// The level from which replica changes are bounded per store instead of in the whole cluster, and new shards spread over sets of stores.
pub const LEVEL_CHANGES_PER_STORE: u32 = 9;

/// The level from which the operator can set [ceilings].
pub const LEVEL_CEILINGS: u32 = 9;

/// The level from which on the meta group knows which stores are silent, and places new shards elsewhere.
pub const LEVEL_SILENT: u32 = 6;

/// The level from which on time is confirmed by the stores that vote in a group, and no longer by all that are listed.
pub const LEVEL_VOTERS: u32 = 7;

/// The level from which the meta group records jumps of cluster time, and entry time can step back.
pub const LEVEL_CLOCK: u32 = 9;

/// The level from which shards forget series without samples, and replicas with full disks take the entries that apply a lower retention.
pub const LEVEL_FORGET_SERIES: u32 = 9;

/// The level from which on shards switch to `tsdb::entry::RulesVersion::V2`, and a workspace's late window and HA failover timeout can be set.
pub const LEVEL_WRITE_RULES_V2: u32 = 8;

/// The level from which on shards switch to `tsdb::entry::RulesVersion::V3`, workspaces share the memory for series, and imports have a quota.
pub const LEVEL_WRITE_RULES_V3: u32 = 9;

/// The level from which on shards switch to `tsdb::entry::RulesVersion::V4`.
pub const LEVEL_WRITE_RULES_V4: u32 = 10;

/// The level from which shards switch to `tsdb::entry::RulesVersion::V5`, and ingest rules can have `ha_keep_unmatched`.
pub const LEVEL_WRITE_RULES_V5: u32 = 11;

/// The level from which shards switch to `tsdb::entry::RulesVersion::V6`.
pub const LEVEL_WRITE_RULES_V6: u32 = 12;

/// The level from which a node holds more groups than its heartbeat interval used to allow, and the preferred leader of a new group gets
/// its highest replica ID.
pub const LEVEL_MANY_GROUPS: u32 = 8;

/// The level from which workspaces have [remote write destinations](forwarding), and shards take `Forward` entries.
pub const LEVEL_FORWARDING: u32 = 10;

/// The level from which shards hold back the series that a destination fails on, and record the repeats that it refuses.
pub const LEVEL_HELD_SERIES: u32 = 11;

/// The level from which the import of a forwarded backlog is marked, so that shards forward its samples.
pub const LEVEL_BACKLOG_MARK: u32 = 11;

/// The level from which nodes report their memory for alerts, and leaders shorten histories to fit into it.
pub const LEVEL_ALERT_POOL: u32 = 12;

/// The level from which workspaces have OTLP settings.
pub const LEVEL_OTLP: u32 = 8;

/// The level from which the OTLP setting `delta` can be `counter`.
pub const LEVEL_DELTA_COUNTERS: u32 = 10;

/// The level from which the meta group runs backup and restore jobs.
pub const LEVEL_BACKUP: u32 = 8;

/// The level from which workspaces have [gaps](gap), and a restore can leave out workspaces and lengthen their retention.
pub const LEVEL_GAPS: u32 = 9;

/// The level from which a restore keeps the session keys of the backup, so that the sessions of senders stay valid.
pub const LEVEL_RESTORED_SESSIONS: u32 = 9;

/// The level from which tokens and roles can be disabled, and a restore can disable the credentials that it brings back.
pub const LEVEL_DISABLED_CREDENTIALS: u32 = 10;

/// The level from which shards can keep old days in the cold store, and workspaces have a setting for it.
pub const LEVEL_COLD: u32 = 9;

/// The level from which shards hide expired cold days before they drop them, and the meta group records that a retention was lowered.
pub const LEVEL_RETENTION_GRACE: u32 = 10;

/// The level from which an Alertmanager definition can have receivers for Mattermost, Rocket.Chat, Webex, Pushover, VictorOps and
/// incident.io. An older node would deliver nothing for such a definition.
pub const LEVEL_MORE_RECEIVERS: u32 = 10;

/// The level from which a node makes attempts of notifications for their leader.
pub const LEVEL_RELAYED_NOTIFICATIONS: u32 = 10;

/// The level from which the meta group keeps a catalog of backups, and a backup can leave out workspaces.
pub const LEVEL_BACKUP_CATALOG: u32 = 9;

/// The level from which shards take `Import` entries and workspaces have retention rules.
pub const LEVEL_IMPORT: u32 = 8;

/// The level from which imported series are marked with their HA replica, and shards deduplicate them.
pub const LEVEL_IMPORT_REPLICAS: u32 = 9;

/// The level from which a node takes a [lease](stop_lease) before it stops.
pub const LEVEL_STOP_LEASE: u32 = 11;

/// The level from which nodes report a wrong key file, and a workspace that such a node has created can get a key.
pub const LEVEL_KEY_REPAIR: u32 = 11;

/// The level from which the [key file](key_files) can be rotated, and backups name their keys.
pub const LEVEL_KEY_FILES: u32 = 11;

/// The level from which the meta group records since when each store has been unreachable.
pub const LEVEL_SILENT_SINCE: u32 = 8;

/// The level from which workspaces have control groups, which evaluate rules and run Alertmanager.
pub const LEVEL_CONTROL_GROUPS: u32 = 8;

/// The level from which namespaces can be changed by compare-and-set, and workspaces have rule settings.
pub const LEVEL_RULER: u32 = 8;

/// The level from which rules wait for their samples after an outage, and nodes take over the work of an unavailable peer in new ways.
pub const LEVEL_OUTAGES: u32 = 11;

/// The level from which single alerts wait for their samples, and control groups store how far each has been evaluated.
pub const LEVEL_WAITING_ALERTS: u32 = 12;

/// The level from which nodes answer the RPC `WriteBatch`.
pub const LEVEL_WRITE_BATCH: u32 = 11;

/// The level from which shards take `DropDayEarly` entries.
pub const LEVEL_SIZE_RETENTION: u32 = 11;

/// The level from which policies and audit records can name `aps:PutDashboard`.
pub const LEVEL_DASHBOARD_ACTION: u32 = 11;

/// The level from which policies and audit records can name `flotilla:ReadDiagnostics`.
pub const LEVEL_DIAGNOSTICS_ACTION: u32 = 11;

/// The level from which a node writes its waiting scrapes when the leader of the rules asks for that.
pub const LEVEL_SCRAPE_FLUSH: u32 = 12;

/// The level from which removals can be undone, and the configuration has versions.
pub const LEVEL_UNDO: u32 = 12;
