//! Decides what becomes of the samples of a sender that are older than the out-of-order window (`invariants.md` C6).
//!
//! Those within the late window stay on the live path, where a shard takes them in any order. Older ones are imported, so that they yield
//! to punctual senders, and the windows still say when a day is over.

use super::{Accepted, ForbiddenCause, RefusedBacklog, RejectedCause, UnavailableCause, WriteError, WriteOutcome};
use crate::import::{ImportError, ImportedBacklog};
use crate::route::{self, Kind};
use base::scope::Scope;
use meta::state::WorkspaceRecord;
use meta::{LEVEL_SAFE_DEFAULTS, MetaState};
use model::Timestamp;
use std::ops::Range;
use tsdb::store::Day;

/// How much later than this node a shard may validate a live write.
const MARGIN_MS: i64 = 2 * route::BUDGET.as_millis() as i64;
/// How long before a day may cool it takes no more backlog. It exceeds the time of an import.
const COOLING_MARGIN_MS: i64 = 5 * 60_000;

/// What the policies of a sender say about `aps:ImportSamples`. Each refusal has its message.
#[derive(Clone, Debug)]
pub enum ImportRight {
    /// It may import the series in this scope.
    Allowed(Scope),
    /// Nothing allows it, and nothing denies it.
    NotGranted(String),
    /// A statement denies it.
    Denied(String),
}

/// Who sends samples that may be a backlog.
#[derive(Clone, Copy)]
pub struct Sender<'a> {
    /// The series that it may write.
    pub scope: &'a Scope,
    /// Whether another Flotilla has marked the request as a backlog, which it keeps until it is accepted.
    pub is_forwarder: bool,
    /// Called only for a request with old samples.
    pub import_right: &'a (dyn Fn() -> ImportRight + Sync),
}

impl std::fmt::Debug for Sender<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sender").field("is_forwarder", &self.is_forwarder).finish_non_exhaustive()
    }
}

/// How the old samples of one request are stored.
#[derive(Debug)]
pub(super) struct BacklogPlan {
    /// The kind of the live parts.
    pub(super) live: Kind,
    /// The timestamps that are imported, unless the request has none that old.
    pub(super) imported_ms: Option<Range<Timestamp>>,
    pub(super) import: Kind,
    /// The series that may be imported, besides the limits of the sender's own scope.
    pub(super) scope: Scope,
}

/// What a plan depends on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Circumstances<'a> {
    pub(super) meta: &'a MetaState,
    pub(super) workspace: &'a WorkspaceRecord,
    pub(super) now_ms: Timestamp,
    /// The oldest sample of the request.
    pub(super) oldest_ms: Timestamp,
}

/// Returns the time from which a live write is certain to be within a window.
pub(super) fn window_start_ms(now_ms: Timestamp, window_ms: i64) -> Timestamp {
    now_ms.saturating_sub(window_ms) + MARGIN_MS
}

/// Returns `None` if the windows alone decide about all samples.
pub(super) fn plan(circumstances: Circumstances<'_>, sender: Sender<'_>) -> Result<Option<BacklogPlan>, WriteError> {
    let Circumstances { meta, workspace, now_ms, oldest_ms } = circumstances;
    let takes_backlogs = meta.takes_backlogs(workspace);
    if !takes_backlogs && !sender.is_forwarder {
        return Ok(None);
    }
    let limits = workspace.limits;
    let late_ms = window_start_ms(now_ms, limits.late_window_ms.max(limits.out_of_order_window_ms));
    // An older shard takes no sample out of order beyond that window.
    let (live, live_from_ms) = match meta.level >= LEVEL_SAFE_DEFAULTS {
        true => (Kind::LateWrite, late_ms),
        false => (Kind::Write, window_start_ms(now_ms, limits.out_of_order_window_ms)),
    };
    let plan = |from_ms: Timestamp, import, scope| {
        let imported_ms = Some(from_ms..live_from_ms).filter(|_| oldest_ms < live_from_ms);
        Some(BacklogPlan { live, imported_ms, import, scope })
    };
    // An import into a cold day would thaw it.
    let cooling_ms = storage::cold::after_ms(meta, workspace).map(|after_ms| now_ms.saturating_sub(after_ms) + COOLING_MARGIN_MS);
    let warm_from_ms = cooling_ms.and_then(Day::of).map_or(Timestamp::MIN, Day::first_ms).min(live_from_ms);
    let ordinary = || plan(warm_from_ms, Kind::Backlog, Scope::default());
    match (sender.import_right)() {
        ImportRight::Allowed(scope) if sender.is_forwarder => Ok(plan(Timestamp::MIN, Kind::Import, scope)),
        ImportRight::Allowed(_) => Ok(ordinary()),
        ImportRight::NotGranted(_) if takes_backlogs && (!sender.is_forwarder || oldest_ms >= warm_from_ms) => Ok(ordinary()),
        // A forwarder keeps what gets 403, and drops what gets 400.
        ImportRight::NotGranted(reason) | ImportRight::Denied(reason) if sender.is_forwarder && oldest_ms < late_ms => {
            Err(WriteError::Forbidden { cause: ForbiddenCause::ImportDenied(reason) })
        }
        ImportRight::NotGranted(_) | ImportRight::Denied(_) => Ok(None),
    }
}

/// Returns the result of an import, unless the sender must repeat the request.
///
/// A limit that may last for a day is final for all but a forwarder. Other senders would hold their current samples behind the backlog.
pub(super) fn settle(imported: Result<ImportedBacklog, ImportError>, is_forwarder: bool) -> Result<ImportedBacklog, WriteError> {
    match imported {
        Ok(imported) if is_forwarder && (imported.floats.is_limited_for_now || imported.histograms.is_limited_for_now) => {
            Err(UnavailableCause::Backlog(refusals(&imported)).into())
        }
        Ok(imported) => Ok(imported),
        Err(error @ ImportError::Forbidden { .. }) => Err(WriteError::Forbidden { cause: ForbiddenCause::Import(Box::new(error)) }),
        Err(error) => Err(UnavailableCause::Import(Box::new(error)).into()),
    }
}

fn refusals(ImportedBacklog { floats, histograms }: &ImportedBacklog) -> RefusedBacklog {
    let mut all = floats.clone();
    all.add(histograms.clone());
    RefusedBacklog { samples: all.conflicting + all.refused.values().sum::<u64>(), examples: all.examples.into_values().collect() }
}

/// Adds the result of the import to the final outcome of the live samples.
pub(super) fn add_imported(outcome: &mut WriteOutcome, imported: &ImportedBacklog) {
    let ImportedBacklog { floats, histograms } = imported;
    let has_live_samples = outcome.written.samples + outcome.written.histograms > 0;
    let [stored, deduplicated] =
        [floats.stored + floats.present + histograms.stored + histograms.present, floats.deduplicated + histograms.deduplicated];
    let refused = refusals(imported);
    outcome.has_imported = true;
    outcome.written.samples += floats.stored + floats.present + floats.deduplicated;
    outcome.written.histograms += histograms.stored + histograms.present + histograms.deduplicated;
    outcome.written.rejected += refused.samples;
    outcome.result = match &mut outcome.result {
        Err(WriteError::Rejected { cause: RejectedCause::Series(rejected) }) if refused.samples > 0 => {
            return rejected.push(u32::MAX, u32::try_from(refused.samples).unwrap_or(u32::MAX), || refused.to_string());
        }
        Err(_) => return,
        Ok(_) if refused.samples > 0 => Err(WriteError::Rejected { cause: RejectedCause::Backlog(refused) }),
        Ok(_) if stored > 0 => Ok(Accepted::Stored),
        Ok(_) if deduplicated > 0 && !has_live_samples => Ok(Accepted::Deduplicated),
        Ok(live) => Ok(*live),
    };
}
