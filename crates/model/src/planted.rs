//! Bugs that can be planted, to measure what the simulation finds.
//!
//! Each breaks one known rule where [`is`] is asked for it. Without the feature `planted-bugs` the answer is a constant `false` and
//! nothing of this is in the binary: what is shipped never has the feature.

/// The environment variable that names the bug to plant.
pub const VARIABLE: &str = "PLANTED_BUG";

/// What runs the code of a bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// Raft groups.
    Groups,
    /// Whole nodes.
    Nodes,
    /// Whole nodes that evaluate rules and send notifications.
    Alerts,
    /// Whole nodes that scrape.
    Scrapes,
    /// Whole nodes with a cold store.
    Cold,
    /// The unit test or scenario whose name has this text.
    Test(&'static str),
    /// No simulation: real processes under `jepsen`.
    Processes,
}

macro_rules! bugs {
    ($($(#[$doc:meta])+ $name:ident = $text:literal, $level:ident $(($test:literal))?, $about:literal;)+) => {
        /// A bug.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Bug {
            $($(#[$doc])+ $name,)+
        }

        /// Every bug: its name, what runs it, and what is wrong with it.
        pub const BUGS: &[(&str, Level, &str)] = &[$(($text, Level::$level $(($test))?, $about),)+];

        #[cfg(feature = "planted-bugs")]
        impl Bug {
            fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)+
                }
            }
        }
    };
}

bugs! {
    /// See [`BUGS`].
    AckBeforeFsync = "ack-before-fsync", Groups, "the log writer answers appends when they are written, before they are synced";
    /// See [`BUGS`].
    VoteNotSynced = "vote-not-synced", Groups, "a vote is given before it is synced";
    /// See [`BUGS`].
    VoteNotStored = "vote-not-stored", Groups, "a vote is kept in memory only";
    /// See [`BUGS`].
    VoteForgotten = "vote-forgotten", Groups, "a restarted replica does not read its vote";
    /// See [`BUGS`].
    SkipReadIndex = "skip-read-index", Groups, "a leader confirms a read without asking a quorum";
    /// See [`BUGS`].
    StaleLease = "stale-lease", Groups, "a leader confirms reads by what a quorum confirmed up to three seconds ago";
    /// See [`BUGS`].
    FollowerReads = "follower-reads", Groups, "a replica answers a read before it has applied what the leader confirmed";
    /// See [`BUGS`].
    PurgeTooFar = "purge-too-far", Groups, "the log is purged one entry past the checkpoint";
    /// See [`BUGS`].
    CheckpointForgetsMembership = "checkpoint-forgets-membership", Groups, "a restarted replica does not read the members in its checkpoint";
    /// See [`BUGS`].
    SnapshotTooNew = "snapshot-too-new", Groups, "a snapshot says that it covers one entry more than it does";
    /// See [`BUGS`].
    SnapshotDropsBlock = "snapshot-drops-block", Groups, "the sender of a snapshot leaves a block out, and counts only what it sent";
    /// See [`BUGS`].
    ApplyTwice = "apply-twice", Groups, "the first entry of a larger slice is applied twice";
    /// See [`BUGS`].
    ApplySkips = "apply-skips", Groups, "the last entry of a larger slice is answered and not applied";
    /// See [`BUGS`].
    AckAtPropose = "ack-at-propose", Groups, "a proposal is answered when the leader takes it in";
    /// See [`BUGS`].
    TruncateNotWritten = "truncate-not-written", Groups, "the log is truncated in memory only";
    /// See [`BUGS`].
    TruncateOffByOne = "truncate-off-by-one", Groups, "a truncation leaves one entry too many on disk";
    /// See [`BUGS`].
    TailNotTruncated = "tail-not-truncated", Groups, "a truncation leaves the entries in the cache of recent ones";
    /// See [`BUGS`].
    CommittedTooFar = "committed-too-far", Groups, "a restarted replica takes its whole log as committed";
    /// See [`BUGS`].
    IgnoreWriteError = "ignore-write-error", Groups, "a failed write of the log is taken as done";
    /// See [`BUGS`].
    JointIgnored = "joint-ignored", Groups, "followers keep only the new half of a joint membership";
    /// See [`BUGS`].
    LogNotCompared = "log-not-compared", Groups, "a candidate claims the newest log there can be";
    /// See [`BUGS`].
    ConflictAsMatch = "conflict-as-match", Groups, "a follower answers a conflict as if its log matched";
    /// See [`BUGS`].
    ReadOffByOne = "read-off-by-one", Groups, "a read of the log on disk leaves out its first entry";
    /// See [`BUGS`].
    ReadWithoutBarrier = "read-without-barrier", Nodes, "a query reads its replica without asking the leader";
    /// See [`BUGS`].
    AckSomeParts = "ack-some-parts", Nodes, "a write is acknowledged when some of its parts are";
    /// See [`BUGS`].
    CheckpointDropsSeries = "checkpoint-drops-series", Nodes, "a checkpoint does not hold every eighth series";
    /// See [`BUGS`].
    RowsBeyondFence = "rows-beyond-fence", Test("c8_whatever_the_views"),
        "a shard takes rows that its map puts elsewhere, its fence among it";
    /// See [`BUGS`].
    SeriesNotRechecked = "series-not-rechecked", Test("c8_whatever_the_views"),
        "a shard judges series that it accepted once by the map of that time";
    /// See [`BUGS`].
    StaleMapAsDone = "stale-map-as-done", Nodes, "a router takes a shard's word that rows belong elsewhere for its last";
    /// See [`BUGS`].
    RouterKeepsMap = "router-keeps-map", Nodes, "a node routes on by the shard map that it saw first";
    /// See [`BUGS`].
    ReaderKeepsMap = "reader-keeps-map", Test("c8_whatever_the_views"),
        "a shard answers queries by an older map than its own";
    /// See [`BUGS`].
    DeletesNotInCheckpoint = "deletes-not-in-checkpoint", Nodes, "a checkpoint does not hold the deletes";
    /// See [`BUGS`].
    DeleteByNewestMap = "delete-by-newest-map", Nodes, "a delete is not brought to shards of closed generations";
    /// See [`BUGS`].
    BootstrapOnlyUnchanged = "bootstrap-only-unchanged", Nodes, "a group is not bootstrapped once its replicas have begun to change";
    /// See [`BUGS`].
    FinishUncommitted = "finish-uncommitted", Nodes, "a replica move finishes on a membership that is not committed";
    /// See [`BUGS`].
    FinishUnconfirmed = "finish-unconfirmed", Nodes, "a deposed leader finishes a replica move, and nothing completes the joint membership";
    /// See [`BUGS`].
    FenceNotJudged = "fence-not-judged", Test("c8_whatever_the_views"),
        "a shard takes a fence although it holds samples beyond it that would move";
    /// See [`BUGS`].
    DecidedTwice = "decided-twice", Test("c8_whatever_the_views"),
        "a generation that was decided is aborted afterwards";
    /// See [`BUGS`].
    BatchRingDropped = "batch-ring-dropped", Test("c8_whatever_the_views"),
        "a part that comes again is judged again";
    /// See [`BUGS`].
    StaleVerdictKept = "stale-verdict-kept", Test("c8_whatever_the_views"),
        "a verdict that the shard's map was newer is given again after the map has changed";
    /// See [`BUGS`].
    ColdVersionUnchecked = "cold-version-unchecked", Test("c1_replicas_with_cold_days_answer_as"),
        "a day becomes cold although it has changed since its upload began";
    /// See [`BUGS`].
    ColdDeleteForgotten = "cold-delete-forgotten", Test("c1_replicas_with_cold_days_answer_as"),
        "a delete is dropped while the object of a cold day still has its samples";
    /// See [`BUGS`].
    ColdDayRewritten = "cold-day-rewritten", Test("c1_replicas_with_cold_days_answer_as"),
        "a cold day is rewritten from its local parts, which empties its index";
    /// See [`BUGS`].
    ThawEndsEarly = "thaw-ends-early", Test("c1_replicas_with_cold_days_answer_as"),
        "a thaw ends although some of its pages were not applied";
    /// See [`BUGS`].
    RoundTakesLateSamples = "round-takes-late-samples", Test("c18_each_sample_is_in_one_round"),
        "a round of forwarding sends samples that arrived after it began";
    /// See [`BUGS`].
    MissedSlotsSkipped = "missed-slots-skipped", Alerts, "a new leader does not evaluate the slots that were missed";
    /// See [`BUGS`].
    CheckpointDropsRuleState = "checkpoint-drops-rule-state", Alerts, "a checkpoint omits the cursors and alerts of rule groups";
    /// See [`BUGS`].
    CheckpointDropsAlertmanager = "checkpoint-drops-alertmanager", Alerts, "a checkpoint omits alerts, silences and the notification log";
    /// See [`BUGS`].
    NotificationNotRecorded = "notification-not-recorded", Alerts, "a delivered notification is not entered in the notification log";
    /// See [`BUGS`].
    ScrapeFailureUnconfirmed = "scrape-failure-unconfirmed", Scrapes, "a node that is cut off records its failed scrapes";
    /// See [`BUGS`].
    HandoverEndsSeries = "handover-ends-series", Scrapes, "a node that hands a target over writes stale markers for it";
    /// See [`BUGS`].
    ColdRemovesLive = "cold-removes-live", Cold, "the removal of an unused object also deletes the other objects of its day";
    /// See [`BUGS`].
    ColdGraceIgnored = "cold-grace-ignored", Cold, "an unused object is removed before its grace period is over";
    /// See [`BUGS`].
    ColdUploadUnchecked = "cold-upload-unchecked", Cold, "an upload ignores a failed write of a segment, and is not read back";
    /// See [`BUGS`].
    ColdMissAsEmpty = "cold-miss-as-empty", Cold, "a read treats a block that it could not download as empty";
    /// See [`BUGS`].
    ColdThawSkipsSeries = "cold-thaw-skips-series", Cold, "a thaw omits the first series of each block";
    /// See [`BUGS`].
    BackupKeepsStaleDay = "backup-keeps-stale-day", Processes, "a backup reuses the object of a day that has changed since";
    /// See [`BUGS`].
    RestoreSkipsSegment = "restore-skips-segment", Processes, "a restore leaves out a segment and reports success";
    /// See [`BUGS`].
    BacklogNotAwaited = "backlog-not-awaited", Test("generated_outages_of_one_node"),
        "rules do not wait for the backlog of an outage";
    /// See [`BUGS`].
    WaitTooLong = "wait-too-long", Test("a_sender_that_dies_in_an_outage_pages"),
        "rules wait ten minutes for a series that is silent after an outage";
    /// See [`BUGS`].
    LongJumpAsShort = "long-jump-as-short", Test("c5_every_probation_ends"),
        "a jump of any length is accepted after an hour";
    /// See [`BUGS`].
    BorrowingUnbounded = "borrowing-unbounded", Test("c9_rules_within_the_rate"),
        "rules borrow from a rate without a limit";
    /// See [`BUGS`].
    OutageAsSilence = "outage-as-silence", Test("c10_outages_depose_no_replica"),
        "an outage of a shard counts as the silence of the elected replica";
    /// See [`BUGS`].
    BacklogInterleaves = "backlog-interleaves", Test("c10_backlogs_fill_every_failover"),
        "the backlog of a deposed replica is not compared with its neighbors";
    /// See [`BUGS`].
    PendingDeleteRewritten = "pending-delete-rewritten", Test("c14_an_undo_brings_back_exactly"),
        "a rewrite carries out a delete that can still be undone";
    /// See [`BUGS`].
    ShortestQueueRefused = "shortest-queue-refused", Test("c16_a_backlog_of_any_shape"),
        "a full queue for write memory refuses the smallest sender";
    /// See [`BUGS`].
    OtherQueuesNotFlushed = "other-queues-not-flushed", Test("i31_a_rule_reads_every_scrape"),
        "a rule waits only for the scrapes of its leader's node";
    /// See [`BUGS`].
    OtherPoolsIgnored = "other-pools-ignored", Test("a_leader_counts_all_groups"),
        "a leader admits alerts by its own pool alone";
}

/// Whether this bug is planted.
#[cfg(feature = "planted-bugs")]
#[must_use]
#[allow(clippy::disallowed_methods, reason = "only in binaries that are never shipped")]
pub fn is(bug: Bug) -> bool {
    use std::sync::LazyLock;
    static CHOSEN: LazyLock<Option<String>> = LazyLock::new(|| std::env::var(VARIABLE).ok());
    CHOSEN.as_deref() == Some(bug.name())
}

/// Whether this bug is planted: never.
#[cfg(not(feature = "planted-bugs"))]
#[inline(always)]
#[must_use]
pub const fn is(_bug: Bug) -> bool {
    false
}
