//! Merges the pages of all shards, generations and workspaces of a selection into one sequence in label order.

use super::{Selection, Session};
use crate::engine::{QueryError, patience};
use crate::federation::{Member, WORKSPACE_LABEL};
use futures::FutureExt;
use futures::future::try_join_all;
use model::{Labels, ShardId};
use promql::budget::Reservation;
use promql::source::RawSeries;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use storage::read::fragment_service::ReadError;
use storage::read::scan::{self, Scanned, Step, Target};
use storage::read::scatter::newer_map;
use tokio::time::Instant;
use tsdb::TimeRange;

/// Bytes of the pages of all shards together, unless that is more than a sixteenth of the query memory.
const PAGES_BYTES: usize = 32 << 20;
/// Bounds of the size of one page.
const PAGE_BYTES_MIN: usize = 64 << 10;
const PAGE_BYTES_MAX: usize = 8 << 20;
/// Series that the first page of a shard asks for, and that any page asks for at most.
const PAGE_SERIES_FIRST: usize = 64;
const PAGE_SERIES_MAX: usize = 16_384;
/// A batch ends at either of these sizes.
const BATCH_BYTES: usize = 4 << 20;
const BATCH_SERIES: usize = 1024;
/// Shards that are read at once when a scan begins.
const CONCURRENT_READS: usize = 8;

/// The series of a selection, in label order.
///
/// A series can come in several consecutive parts, which are in time order. Memory holds one page for each shard of each generation, and
/// four bytes for each selected series.
#[derive(Debug)]
pub struct Scan<'a> {
    session: &'a Session,
    /// In the order of generations, which is the order of time.
    sources: Vec<Source>,
    /// The labels of the next series of each source that has one.
    heads: BinaryHeap<Reverse<(Labels, usize)>>,
    paging: Paging,
}

#[derive(Clone, Copy, Debug)]
struct Paging {
    bytes_max: usize,
    newest_only: bool,
}

/// One shard in the time range of one generation.
#[derive(Debug)]
struct Source {
    member: Member,
    shard: ShardId,
    range: TimeRange,
    ids: Vec<u32>,
    /// How many of `ids` were read completely.
    position: usize,
    /// The time up to which the series at `position` was read, if it was begun.
    read_to_ms: Option<i64>,
    /// Series that the next page asks for.
    page_series: usize,
    page: VecDeque<RawSeries>,
    ids_held: Option<Reservation>,
    page_held: Option<Reservation>,
}

impl<'a> Scan<'a> {
    /// Lists the series on every shard and reads the first pages.
    pub(crate) async fn open(session: &'a Session, selection: &Selection, deadline: Instant) -> Result<Self, QueryError> {
        let mut sources = Vec::new();
        if !selection.matcher_sets.is_empty() {
            for member in session.workspaces.members() {
                sources.extend(list_workspace(session, member.clone(), selection, deadline).await?);
            }
        }
        sources.retain(|source| !source.ids.is_empty());
        let bytes_max = (pages_bytes(session) / sources.len().max(1)).clamp(PAGE_BYTES_MIN, PAGE_BYTES_MAX);
        let paging = Paging { bytes_max, newest_only: selection.newest_only };
        for group in sources.chunks_mut(CONCURRENT_READS) {
            try_join_all(group.iter_mut().map(|source| source.fill(session, paging, deadline))).await?;
        }
        let head = |(index, source): (usize, &Source)| Some(Reverse((source.page.front()?.labels.clone(), index)));
        Ok(Self { session, heads: sources.iter().enumerate().filter_map(head).collect(), sources, paging })
    }

    /// Returns how many more bytes later pages and batches can take.
    pub(crate) fn growth_bytes(&self) -> u64 {
        let unread = self.sources.iter().filter(|source| source.position < source.ids.len()).count();
        (unread * self.paging.bytes_max + if unread > 0 { BATCH_BYTES.min(self.paging.bytes_max) } else { 0 }) as u64
    }

    /// Returns the next series, each with at least one sample. An empty batch is the end.
    pub(crate) async fn next_batch(&mut self, deadline: Instant) -> Result<Vec<RawSeries>, QueryError> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES && batch.len() < BATCH_SERIES {
            let Some(Reverse((_, index))) = self.heads.pop() else { break };
            let source = &mut self.sources[index];
            if let Some(series) = source.page.pop_front() {
                bytes += series.heap_bytes();
                batch.push(series);
            }
            source.fill(self.session, self.paging, deadline).await?;
            self.heads.extend(source.page.front().map(|next| Reverse((next.labels.clone(), index))));
        }
        Ok(batch)
    }
}

fn pages_bytes(session: &Session) -> usize {
    PAGES_BYTES.min(usize::try_from(session.node.storage().query_memory().claim_bytes_max() / 16).unwrap_or(usize::MAX))
}

/// Lists the series of one workspace, and starts again if a shard has a newer shard map.
async fn list_workspace(
    session: &Session,
    mut member: Member,
    selection: &Selection,
    deadline: Instant,
) -> Result<Vec<Source>, QueryError> {
    let Some(matcher_sets) = member.selectors(&selection.matcher_sets) else { return Ok(Vec::new()) };
    let added_label = session.workspaces.only().is_none().then(|| (WORKSPACE_LABEL.to_owned(), member.id().to_owned()));
    loop {
        let known_revision = member.workspace.record.decided_rev;
        let step = Step::List { matcher_sets: matcher_sets.clone(), known_revision, added_label: added_label.clone() };
        match list_shards(session, sources_of(&member, selection), &step, deadline).await {
            Err(QueryError::Read(ReadError::StaleMap { shard })) => {
                let newer = newer_map(session.node.storage(), &member.workspace.record, shard, deadline).await?;
                member = member.renewed(newer);
            }
            result => return result,
        }
    }
}

async fn list_shards(session: &Session, mut sources: Vec<Source>, step: &Step, deadline: Instant) -> Result<Vec<Source>, QueryError> {
    for group in sources.chunks_mut(CONCURRENT_READS) {
        try_join_all(group.iter_mut().map(|source| source.list(session, step, deadline))).await?;
    }
    Ok(sources)
}

fn sources_of(member: &Member, selection: &Selection) -> Vec<Source> {
    let generations = &member.workspace.record.generations;
    let mut sources = Vec::new();
    for (index, generation) in generations.iter().enumerate() {
        let last_ms = generations.get(index + 1).map_or(i64::MAX, |next| next.from_ms - 1);
        let (start_ms, end_ms) = (selection.start_ms.max(generation.from_ms), selection.end_ms.min(last_ms));
        if start_ms > end_ms {
            continue;
        }
        sources.extend(generation.shards.iter().map(|shard| Source {
            member: member.clone(),
            shard: ShardId(*shard),
            range: TimeRange { after_ms: start_ms.saturating_sub(1), to_ms: end_ms },
            ids: Vec::new(),
            position: 0,
            read_to_ms: None,
            page_series: PAGE_SERIES_FIRST,
            page: VecDeque::new(),
            ids_held: None,
            page_held: None,
        }));
    }
    sources
}

impl Source {
    async fn run(&self, session: &Session, range: TimeRange, step: &Step, deadline: Instant) -> Result<Scanned, ReadError> {
        let target = Target {
            workspace: self.member.id(),
            shard: self.shard,
            range,
            known_revision: self.member.workspace.record.decided_rev,
            stale_reads: self.member.stale_reads.as_deref(),
        };
        let (claim, cancelled) = (session.claim.as_ref().ok_or(ReadError::Cancelled)?, session.active.handle().flag());
        loop {
            match scan::run(session.node.storage(), target, step, claim, patience(deadline), &cancelled).boxed().await {
                // A stream that has begun cannot start again. It continues with its stream slot only.
                Err(ReadError::NeedsDownload) if !claim.is_aborted() => session.attempts.release_slot(),
                result => return result,
            }
        }
    }

    async fn list(&mut self, session: &Session, step: &Step, deadline: Instant) -> Result<(), QueryError> {
        self.ids = self.run(session, self.range, step, deadline).await?.ids;
        self.ids_held = Some(session.budget.reserve(0, size_of_val(&self.ids[..]) as u64)?);
        Ok(())
    }

    /// Reads pages until one has a series or the list ends.
    async fn fill(&mut self, session: &Session, paging: Paging, deadline: Instant) -> Result<(), QueryError> {
        while self.page.is_empty() {
            self.page_held = None;
            if self.position >= self.ids.len() {
                break;
            }
            let (count, range) = match self.read_to_ms {
                Some(after_ms) => (1, TimeRange { after_ms, ..self.range }),
                None => (self.page_series, self.range),
            };
            let ids: Vec<u32> = self.ids[self.position..].iter().take(count).copied().collect();
            let step = Step::Page { ids, bytes_max: paging.bytes_max, newest_only: paging.newest_only };
            let page = self.run(session, range, &step, deadline).await?.page;
            // A shard reads all requested series until the page is full, so asking for many more than fit wastes its work.
            let fitting = if page.complete == count { count * 2 } else { page.complete };
            self.page_series = fitting.clamp(1, PAGE_SERIES_MAX);
            (self.position, self.read_to_ms) = (self.position + page.complete, page.read_to_ms);
            self.page_held = Some(session.budget.reserve(0, page.series.iter().map(|series| series.heap_bytes() as u64).sum())?);
            session.meter(self.member.id(), page.series.iter().map(|series| series.len() as u64).sum());
            self.page.extend(page.series.into_iter().map(|series| RawSeries { labels: self.member.labels(series.labels), ..series }));
        }
        Ok(())
    }
}
