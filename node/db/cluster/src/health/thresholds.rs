//! Every limit of node health, with its reason. Nodes ping each other every 500 ms.

use std::time::Duration;

// The time since a node's last reply.

/// It has missed a round of pings, so its account of the last second may be incomplete.
pub(crate) const LATE_AFTER: Duration = Duration::from_secs(1);
/// It has missed three pings. A hung node keeps its connections open, so no error would end a wait for it.
pub(crate) const HUNG_AFTER: Duration = Duration::from_millis(1500);
/// With the default timers, its leaders have been replaced by now.
pub const MISSING_AFTER: Duration = Duration::from_secs(2);
/// A node that hears no majority stops writing scrapes before the others take its targets.
pub const CUT_OFF_AFTER: Duration = Duration::from_millis(2500);
/// Its link is down, and it loses its targets. This is less than a quarter of 15 s, so their slots can be caught up.
pub(crate) const DOWN_AFTER: Duration = Duration::from_secs(3);
/// Operators see it as unreachable, and another process of its store may take its place.
pub(crate) const UNREACHABLE_AFTER: Duration = Duration::from_secs(5);
/// Requests stop waiting for a majority that needs it. This covers a quick restart or a short partition.
pub(crate) const GIVE_UP_AFTER: Duration = Duration::from_secs(8);

// The delays that impair a node.

/// An impaired node has a delay of at least this many times the longest one within the majority.
pub(super) const FACTOR: u32 = 4;
/// A sync of the Raft log. Every write waits for one.
pub(super) const SYNC_MAX: Duration = Duration::from_secs(1);
/// A write to the chunk database, which can wait for a flush or move large files.
pub(super) const CHUNK_WRITE_MAX: Duration = Duration::from_secs(20);
/// A read of the chunk database, which fetches a few blocks.
pub(super) const CHUNK_READ_MAX: Duration = Duration::from_secs(3);
/// One slice of apply, or the commit of an entry. Both are longer than a failover.
pub(crate) const APPLY_MAX: Duration = Duration::from_secs(3);
pub(crate) const COMMIT_MAX: Duration = Duration::from_secs(3);
/// The median lateness of a timer.
pub(super) const SCHEDULE_MAX: Duration = Duration::from_millis(100);
/// A longer delay counts as a standstill. A link that is down has this delay.
pub(super) const DELAY_MAX: Duration = Duration::from_secs(8);
/// A link is slow if so many of its last [`PINGS`] are. One interruption that is shorter than [`DOWN_AFTER`] costs fewer.
pub(super) const SLOW_PINGS: usize = 7;
pub(super) const PINGS: usize = 20;

// What keeps the result from oscillating.

/// How long a result must hold before it takes effect. Reports are up to a second old, and differ while a fault begins or ends.
pub(super) const CONFIRM: Duration = Duration::from_secs(2);
/// How long a node that has recovered takes no leadership, rules or scrapes.
pub(super) const PROBATION_FIRST: Duration = Duration::from_secs(30);
/// The probation doubles with each relapse, up to this time.
pub(super) const PROBATION_MAX: Duration = Duration::from_secs(480);
/// A later fault is no relapse.
pub(super) const RELAPSE_WITHIN: Duration = Duration::from_secs(600);
/// A cut that follows another one within this time starts the probation.
pub(super) const CUTS_WITHIN: Duration = Duration::from_secs(120);
/// How long a replica may fail to open for an unclassified error, while its group works without it, before it is replaced.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a service's report of an egress fault counts unless it is repeated.
pub(crate) const EGRESS_FAULT_LIFETIME: Duration = Duration::from_secs(12);
