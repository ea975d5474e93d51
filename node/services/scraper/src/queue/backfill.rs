//! Writes the spool of a workspace, the oldest scrapes first.

use super::segment_file::SpooledScrape;
use super::segments::Segment;
use super::spool::{self, SEGMENT_SAMPLES};
use super::turn::{self, PRECEDENCE_MAX};
use super::vacancy::{StoredReports, Vacancies};
use super::writer::retry_pause;
use super::{RETRY_PAUSE_MIN, current_workspace};
use crate::{ScraperHandle, metrics, scheduler};
use base::task::{blocking, isolated};
use db_client::Workspace;
use db_client::query::{QueryFailure, QueryFailureKind};
use db_client::scrape::{RateUse, SampleSelection, ScrapeBatch};
use db_client::write::WriteFailureKind;
use futures::future::join_all;
use model::Matcher;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The most segments that are written together.
const PASS_SEGMENTS_MAX: usize = 64;
/// The most targets in one read of report series, and in one round of writes.
const ROUND_TARGETS_MAX: usize = 256;
/// Scrapes are dropped if the ingestion rate admits none of their round for this long. They are then larger than its burst.
const RATE_LIMITED_MAX: Duration = Duration::from_secs(30);
/// Once newer scrapes no longer wait, the spool pauses for as long as the default burst takes to refill. It then gets what they leave of
/// the ingestion rate, and has ten times as long before a drop.
const OVERDUE_PAUSE: Duration = Duration::from_secs(10);
const OVERDUE_RATE_LIMITED_MAX: Duration = Duration::from_secs(300);

/// The task of one workspace. It runs while the workspace has segments.
struct Backfill {
    node: Arc<ScraperHandle>,
    id: String,
    vacancies: Vacancies,
    /// When the cluster was last unable to take the scrapes.
    blocked_at: Instant,
}

/// Writes the segments of a workspace until none is left.
pub(super) async fn run(node: Arc<ScraperHandle>, id: String) {
    tracing::info!(workspace = id, "scrapes are spooled until they can be written");
    let mut backfill = Backfill { node, id, vacancies: Vacancies::default(), blocked_at: Instant::now() };
    loop {
        let segments = backfill.next_segments();
        let Some(first) = segments.first() else { return tracing::info!(workspace = backfill.id, "the spool of scrapes is empty") };
        match isolated("scrape backfill", Box::pin(backfill.pass(first, &segments))).await {
            Some(Some(())) => {}
            Some(None) => sleep(RETRY_PAUSE_MIN).await,
            None => spool::remove(&backfill.node, first, first.header.samples).await,
        }
    }
}

impl Backfill {
    /// Whether newer scrapes no longer wait. A wait is in vain if they arrive faster than the ingestion rate takes the spool.
    fn gives_way(&self) -> bool {
        self.blocked_at.elapsed() >= PRECEDENCE_MAX || self.node.lists.is_over_rate(&self.node, &self.id)
    }

    /// Returns the oldest segments, and announces whether newer scrapes should wait. If there are none, the task must end.
    fn next_segments(&self) -> Vec<Arc<Segment>> {
        let has_precedence = !self.gives_way();
        let mut spool = self.node.queue.spool.lock();
        let mut segments: Vec<Arc<Segment>> = Vec::new();
        let mut samples = 0;
        for segment in spool.of(&self.id).take(PASS_SEGMENTS_MAX) {
            samples += segment.header.samples;
            if segments.first().is_some_and(|first| samples > SEGMENT_SAMPLES || first.header.created_ms != segment.header.created_ms) {
                break;
            }
            segments.push(Arc::clone(segment));
        }
        let since_ms = segments.first().map(|first| first.header.since_ms);
        self.node.lists.set_spooled_since(&self.id, since_ms.filter(|_| has_precedence));
        if segments.is_empty() {
            spool.close(&self.id);
        }
        segments
    }

    /// Writes and removes `segments`, or removes the first if it is obsolete. Returns `None` if they must wait.
    async fn pass(&mut self, first: &Segment, segments: &[Arc<Segment>]) -> Option<()> {
        let node = Arc::clone(&self.node);
        let Some(workspace) = current_workspace(&node, &self.id, first.header.created_ms) else {
            // After a start, this node's view may lack a workspace that exists.
            let meta = node.metadata.newest().await.inspect_err(|_| self.blocked_at = Instant::now()).ok()?;
            if meta.workspaces.get(&self.id).is_some_and(|record| record.created_ms == first.header.created_ms) {
                return None;
            }
            join_all(segments.iter().map(|segment| spool::remove(&node, segment, 0))).await;
            return Some(());
        };
        if is_expired(&node, &workspace, first) {
            spool::remove(&node, first, first.header.samples).await;
            return Some(());
        }
        if turn::is_cut_off(&node) {
            self.blocked_at = Instant::now();
            return None;
        }
        if turn::waits_for_other_node(&node, &self.id) {
            return None;
        }
        let mut scrapes = Vec::new();
        let mut damaged_samples = Vec::new();
        for segment in segments {
            let intact = spool::read(&node, &workspace, segment).await?;
            damaged_samples.push(segment.header.samples.saturating_sub(intact.iter().map(|scrape| scrape.samples).sum()));
            scrapes.extend(intact);
        }
        let stored = self.read_reports(&workspace, &scrapes, first.header.since_ms).await;
        if stored.as_ref().is_err_and(|failure| failure.kind == QueryFailureKind::ShardUnavailable) {
            self.blocked_at = Instant::now();
        }
        let stored = stored.inspect_err(|error| tracing::debug!(workspace = self.id, %error, "cannot look for vacant slots")).ok()?;
        for round in self.plan_rounds(scrapes, first.header.since_ms, &stored) {
            for part in round.chunks(ROUND_TARGETS_MAX) {
                let batches = self.decode(part.to_vec()).await?;
                self.write(first, batches).await?;
            }
        }
        for (segment, samples) in segments.iter().zip(damaged_samples) {
            spool::remove(&node, segment, samples).await;
        }
        Some(())
    }

    async fn read_reports(&self, workspace: &Workspace, scrapes: &[SpooledScrape], since_ms: i64) -> Result<StoredReports, QueryFailure> {
        let until_ms = scrapes.iter().map(|scrape| scrape.slot_ms).max().unwrap_or(since_ms);
        let mut wanted = BTreeSet::new();
        for scrape in scrapes {
            wanted.extend(scrape.report.as_ref().map(|report| (self.vacancies.needed_from_ms(scrape, since_ms), &report.labels)));
        }
        let wanted = Vec::from_iter(wanted);
        let mut stored = StoredReports::new();
        for part in wanted.chunks(ROUND_TARGETS_MAX) {
            let from_ms = part.first().map_or(since_ms, |(from_ms, _)| *from_ms);
            let matchers =
                part.iter().map(|(_, labels)| labels.iter().map(|(name, value)| Matcher::equal(name, value)).collect()).collect();
            for series in self.node.querier.select(&workspace.record, matchers, from_ms..=until_ms).await? {
                let labels = series.labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
                stored.entry(labels).or_default().extend(series.timestamps.into_iter().zip(series.values));
            }
        }
        Ok(stored)
    }

    /// Returns what is to be written. A round has at most one scrape of each target.
    fn plan_rounds(&mut self, scrapes: Vec<SpooledScrape>, since_ms: i64, stored: &StoredReports) -> Vec<Vec<SelectedScrape>> {
        let mut rounds: BTreeMap<usize, Vec<SelectedScrape>> = BTreeMap::new();
        let mut counts: BTreeMap<u64, usize> = BTreeMap::new();
        for scrape in scrapes {
            let Some(selection) = self.vacancies.decide(&scrape, since_ms, stored) else { continue };
            let count = counts.entry(scrape.target).or_default();
            rounds.entry(*count).or_default().push(SelectedScrape { scrape, selection });
            *count += 1;
        }
        rounds.into_values().collect()
    }

    async fn decode(&self, scrapes: Vec<SelectedScrape>) -> Option<Vec<Box<dyn ScrapeBatch>>> {
        let writer = Arc::clone(&self.node.writer);
        let id = self.id.clone();
        let decode = move |SelectedScrape { scrape, selection }: SelectedScrape| {
            writer.decode(&scrape.batch, selection).inspect_err(|_| metrics::scrapes::count_dropped(&id, scrape.samples)).ok()
        };
        blocking(move || scrapes.into_iter().filter_map(decode).collect()).await.ok()
    }

    /// Repeats the writes until their results are final. Returns `None` if `first` becomes obsolete meanwhile.
    async fn write(&mut self, first: &Segment, mut batches: Vec<Box<dyn ScrapeBatch>>) -> Option<()> {
        let mut progressed_at = Instant::now();
        loop {
            let workspace = current_workspace(&self.node, &self.id, first.header.created_ms)?;
            let results = join_all(batches.iter().map(|batch| batch.write(&workspace, &[], RateUse::Plain))).await;
            let failures: Vec<Option<WriteFailureKind>> = results.into_iter().map(|result| Some(result.err()?.kind)).collect();
            let pauses: Vec<Option<Duration>> = failures.iter().map(|failure| retry_pause((*failure)?)).collect();
            let Some(pause) = pauses.iter().flatten().min().copied() else { return Some(()) };
            if failures.iter().any(|failure| matches!(failure, Some(WriteFailureKind::RateLimited(_)))) {
                self.node.queue.note_limited(&self.id);
            }
            let limited_max = if self.gives_way() { OVERDUE_RATE_LIMITED_MAX } else { RATE_LIMITED_MAX };
            if pauses.contains(&None) {
                progressed_at = Instant::now();
            } else if failures.iter().any(|failure| matches!(failure, Some(WriteFailureKind::Unavailable(_)))) {
                self.blocked_at = Instant::now();
            } else if progressed_at.max(self.blocked_at).elapsed() >= limited_max {
                metrics::scrapes::count_dropped(&self.id, batches.iter().map(|batch| batch.samples()).sum());
                return Some(());
            }
            let gives_way = self.gives_way();
            if gives_way {
                self.node.lists.set_spooled_since(&self.id, None);
            }
            if is_expired(&self.node, &workspace, first) {
                return None;
            }
            batches = batches.into_iter().zip(pauses).filter_map(|(batch, pause)| pause.map(|_| batch)).collect();
            sleep(if gives_way { OVERDUE_PAUSE } else { pause }).await;
        }
    }
}

/// A scrape, and what is to be written of it.
#[derive(Clone)]
struct SelectedScrape {
    scrape: SpooledScrape,
    selection: SampleSelection,
}

/// Whether shards would refuse the start of a segment for its age (`invariants.md` C6).
fn is_expired(node: &ScraperHandle, workspace: &Workspace, segment: &Segment) -> bool {
    let limits = &workspace.record.limits;
    let window_ms = match node.metadata.view().get().takes_backlogs(&workspace.record) {
        true => limits.retention_ms,
        false => limits.late_window_ms.max(limits.out_of_order_window_ms),
    };
    scheduler::now_ms(node).is_some_and(|now_ms| now_ms.saturating_sub(segment.header.oldest_ms) > window_ms)
}
