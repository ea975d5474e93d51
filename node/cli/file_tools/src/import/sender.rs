//! Gathers series into requests, keeps several in flight, and saves the position as they are acknowledged in order.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;

use bytes::Bytes;
use exchange::chunk::Chunk;
use exchange::frame;
use indicatif::HumanCount;
use model::Labels;
use model::time::format_time;
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use super::labels::{HA_REPLICA, is_usual_replica};
use super::merge::Merged;
use super::regroup::{Part, Regrouper, can_join};
use super::replica::Replica;
use super::state::{Position, SeriesKey, StateFile};
use super::summary::{COLLISION, EXPIRED};
use super::{LabelArgs, Reply, Summary, conflicts};
use crate::transfer::{Progress, Series, Server, TransferError};

/// Size at which a request is sent. With one more chunk of the largest size it stays below the server's 16 MiB.
const REQUEST_BYTES_TARGET: usize = 2 << 20;

/// Samples at which a request is sent. Constant series take a fraction of a byte per sample.
const REQUEST_SAMPLES_TARGET: u64 = 1_000_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct Settings<'a> {
    pub(super) labels: &'a LabelArgs,
    /// Whether the workspace removes the replica label of HA pairs, so that their series must be merged first.
    pub(super) merges_ha_pairs: bool,
    pub(super) tmp_dir: &'a Path,
    /// Chunks that end before this time are refused without being sent.
    pub(super) oldest_ms: i64,
    pub(super) concurrency: usize,
    pub(super) skips_damage: bool,
}

/// Where a series of a block comes from.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlockSeries<'a> {
    /// The labels in the index.
    pub(super) own: &'a Labels,
    pub(super) external: &'a Labels,
    pub(super) is_thanos: bool,
}

/// Requests in flight, which are sent one after the other.
struct Request {
    /// `None` if there was nothing to send.
    response: Option<JoinHandle<Result<Summary, TransferError>>>,
    /// What was left out while the request was gathered.
    left_out: Summary,
    /// Where to resume once this and all earlier requests are acknowledged.
    position: Option<Position>,
}

pub(super) struct Sender<'a> {
    server: Server,
    runtime: &'a Runtime,
    progress: &'a Progress,
    settings: Settings<'a>,
    state: StateFile,
    has_save_failed: bool,
    /// `after` is the last series that was gathered completely.
    position: Position,
    /// The series that is being gathered.
    current: Option<SeriesKey>,
    /// The series of this day up to this one were sent before an interruption.
    resume_after: Option<SeriesKey>,
    /// Whether the last request has no position.
    is_ahead_of_position: bool,
    /// Holds the series of a day on which labels may collide, until the day ends.
    regrouper: Option<Regrouper>,
    /// The subjects of the messages that are shown only once.
    noted: BTreeSet<String>,
    /// The positions of the aliases that have matched no replica.
    unused_aliases: BTreeSet<usize>,
    /// The frames by the rank and the name of their HA replica, which is empty for other series. Each becomes a request. A replica is
    /// stored before those that fill its gaps.
    bodies: BTreeMap<(usize, String), Vec<u8>>,
    body_bytes: usize,
    body_samples: u64,
    /// What was left out since the last request.
    pub(super) left_out: Summary,
    in_flight: VecDeque<Request>,
    acknowledged: Summary,
    /// Samples that are in flight or acknowledged.
    submitted: u64,
}

impl<'a> Sender<'a> {
    pub(super) fn new(
        server: Server,
        runtime: &'a Runtime,
        progress: &'a Progress,
        settings: Settings<'a>,
        state: StateFile,
        done: Summary,
    ) -> Self {
        Self {
            server,
            runtime,
            progress,
            settings,
            state,
            has_save_failed: false,
            position: Position::START,
            current: None,
            resume_after: None,
            is_ahead_of_position: false,
            regrouper: None,
            noted: BTreeSet::new(),
            unused_aliases: (0..settings.labels.replica_aliases.len()).collect(),
            bodies: BTreeMap::new(),
            body_bytes: 0,
            body_samples: 0,
            left_out: Summary::default(),
            in_flight: VecDeque::new(),
            submitted: done.samples(),
            acknowledged: done,
        }
    }

    /// The samples of all days that have ended.
    pub(super) fn samples(&self) -> u64 {
        self.submitted
    }

    /// Holds back all series until [`Sender::end_day`]. After an interruption, the whole day is read again.
    pub(super) fn regroup_day(&mut self) -> Result<(), TransferError> {
        self.regrouper = Some(Regrouper::create(self.settings.tmp_dir.to_owned())?);
        Ok(())
    }

    /// Starts one day of one source.
    pub(super) fn start_source(&mut self, position: Position) {
        (self.resume_after, self.current) = (position.after.clone(), None);
        self.position = position;
    }

    pub(super) fn end_source(&mut self) -> Result<(), TransferError> {
        self.current = None;
        if self.regrouper.is_some() {
            return Ok(());
        }
        self.submit(Some(Position { source: self.position.source + 1, day: self.position.day, after: None }))
    }

    pub(super) fn end_day(&mut self) -> Result<(), TransferError> {
        let Some(regrouper) = self.regrouper.take() else { return Ok(()) };
        let mut held: Option<Part> = None;
        regrouper.finish(|part| match held.as_mut().filter(|first| first.merged.series.labels == part.merged.series.labels) {
            Some(first) => self.join(first, part),
            None => held.replace(part).map_or(Ok(()), |done| self.send(done.merged)),
        })?;
        held.map_or(Ok(()), |done| self.send(done.merged))?;
        self.submit(Some(Position { source: 0, day: self.position.day + 1, after: None }))
    }

    /// Adds the samples of `other` to `first`, which has the same labels, or refuses them if the two would be mixed.
    fn join(&mut self, first: &mut Part, other: Part) -> Result<(), TransferError> {
        let both = format!("{} and {} both become {}", first.origin, other.origin, first.merged.series.labels);
        let (first, mut other) = (&mut first.merged, other.merged);
        self.count_left_out(&other);
        if can_join(&first.series, &other.series)? {
            self.note_once("=joined", || {
                format!("warning: {both}; series that do not differ at any time are joined, and only these are named")
            });
            first.owners.append(&mut other.owners);
            first.series.chunks.append(&mut other.series.chunks);
        } else {
            let message =
                format!("{both}, so the second is refused; keep a label that tells them apart, or merge HA replicas with --replica-label");
            self.note_once("=collision", || format!("warning: {message}"));
            self.left_out.refuse(COLLISION, other.series.sample_count(), || message);
        }
        Ok(())
    }

    /// Prints a line, unless one about `subject` was printed before.
    pub(super) fn note_once(&mut self, subject: &str, message: impl FnOnce() -> String) {
        if !self.noted.contains(subject) {
            self.noted.insert(subject.to_owned());
            self.progress.note(message());
        }
    }

    /// Announces the next series, in ascending order, and returns false if it was sent before an interruption.
    ///
    /// A source that does not announce its series resumes at the start of a day.
    pub(super) fn start_series(&mut self, key: SeriesKey) -> bool {
        if self.was_sent(&key) {
            return false;
        }
        (self.resume_after, self.current) = (None, Some(key));
        true
    }

    /// Whether a series, or a group of series, was sent before an interruption.
    pub(super) fn was_sent(&self, key: &SeriesKey) -> bool {
        self.resume_after.as_ref().is_some_and(|last| key <= last)
    }

    /// Announces that a group of series is complete, for a source that has only its groups in ascending order.
    pub(super) fn end_group(&mut self, key: SeriesKey) -> Result<(), TransferError> {
        if self.is_ahead_of_position && self.regrouper.is_none() {
            self.submit(Some(Position { after: Some(key), ..self.position }))?;
        }
        Ok(())
    }

    pub(super) fn damaged(&mut self, error: TransferError) -> Result<(), TransferError> {
        self.left_out.damaged(error, self.settings.skips_damage, self.progress)
    }

    /// Removes the replica labels of a series, applies `--label`, and sends it.
    pub(super) fn push(&mut self, Series { labels, chunks }: Series) -> Result<(), TransferError> {
        self.push_replicas(labels, vec![(Labels::default(), chunks)], None)
    }

    /// As [`Sender::push`], for the chunks of each replica that the external labels of blocks name.
    pub(super) fn push_replicas(
        &mut self,
        labels: Labels,
        replicas: Vec<(Labels, Vec<Chunk>)>,
        block: Option<BlockSeries<'_>>,
    ) -> Result<(), TransferError> {
        let (args, is_thanos) = (self.settings.labels, block.is_some_and(|block| block.is_thanos));
        let is_of_ha_pair = self.settings.merges_ha_pairs && args.is_of_ha_pair(&labels);
        let is_replica = |name: &str| args.is_series_replica(name, is_thanos) || (is_of_ha_pair && name == HA_REPLICA);
        for (name, _) in labels.iter() {
            if is_replica(name) {
                self.note_once("=merged", || {
                    format!("Removing the replica label {name} from series such as {labels}, and merging their replicas.")
                });
            } else if is_usual_replica(name) && !args.removes(name, is_thanos) {
                self.note_once("=kept", || {
                    format!("Series such as {labels} keep the label {name}. If it names an HA replica, add it to --replica-label.")
                });
            }
        }
        for (name, value) in &args.changes {
            if !value.is_empty() && labels.get(name).is_some_and(|own| own != value.as_str()) {
                self.note_once(&format!("=own {name}"), || {
                    format!(
                        "warning: series such as {labels} keep their own value of {name}, so --label {name}={value} does not keep them \
                         apart from the same series of another import; that takes a label that no series has, such as --label \
                         external_{name}={value}, or another --workspace"
                    )
                });
            }
        }
        // Most sources have no HA pairs, so the day is held back only from the first such series on.
        if is_of_ha_pair && self.regrouper.is_none() {
            self.regroup_day()?;
        }
        let of_series = labels.filtered(is_replica);
        let replicas = replicas.into_iter().filter(|(_, chunks)| !chunks.is_empty());
        let replicas: Vec<_> = replicas.map(|(of_block, chunks)| (self.replica(&of_series, &of_block), chunks)).collect();
        let Some(regrouper) = &mut self.regrouper else {
            let merged = Merged::of(args.apply(labels), replicas, |error| self.damaged(error))?;
            return self.send(merged);
        };
        let own = block.map_or(&labels, |block| block.own).filtered(|name| !is_replica(name));
        let external = block.map(|block| block.external).filter(|external| !external.is_empty());
        let origin = external.map_or_else(|| own.to_string(), |external| format!("{own} of the blocks {external}"));
        let labels = args.apply(labels.filtered(|name| !is_replica(name)));
        replicas.into_iter().try_for_each(|(replica, chunks)| regrouper.add(Series { labels: labels.clone(), chunks }, &origin, &replica))
    }

    /// Names a replica, and applies the aliases in their order.
    fn replica(&mut self, of_series: &Labels, of_block: &Labels) -> Replica {
        let args = self.settings.labels;
        let mut replica = Replica::new(of_series, of_block, args.ha_replica.as_deref());
        for (index, (old, new)) in args.replica_aliases.iter().enumerate() {
            if replica.name == *old {
                replica.name.clone_from(new);
                self.unused_aliases.remove(&index);
            }
        }
        replica
    }

    pub(super) fn warn_unused_aliases(&self) {
        for (old, new) in self.unused_aliases.iter().map(|index| &self.settings.labels.replica_aliases[*index]) {
            self.progress.warn(format_args!("--ha-replica-alias {old}={new} has no effect, because no replica has the name {old:?}"));
        }
    }

    fn count_left_out(&mut self, merged: &Merged) {
        self.left_out.deduplicated += merged.deduplicated;
        if !merged.conflicts.is_empty() {
            let samples = merged.conflicts.iter().map(|conflict| conflict.samples).sum();
            self.left_out.replica_conflict(samples, || conflicts::message(&merged.series.labels, &merged.conflicts));
        }
    }

    fn send(&mut self, merged: Merged) -> Result<(), TransferError> {
        self.count_left_out(&merged);
        let Merged { series: Series { labels, chunks }, owners, .. } = merged;
        let mut chunks = chunks.into_iter();
        for (rank, (replica, count)) in owners.into_iter().enumerate() {
            self.send_replica(&(rank, replica), &labels, chunks.by_ref().take(count).collect())?;
        }
        if self.body_bytes >= REQUEST_BYTES_TARGET || self.body_samples >= REQUEST_SAMPLES_TARGET {
            let after = self.current.take();
            self.submit(after.is_some().then_some(Position { after, ..self.position }))?;
        }
        Ok(())
    }

    fn send_replica(&mut self, replica: &(usize, String), labels: &Labels, mut chunks: Vec<Chunk>) -> Result<(), TransferError> {
        for chunk in chunks.extract_if(.., |chunk| chunk.max_time_ms < self.settings.oldest_ms) {
            self.left_out.refuse(EXPIRED, chunk.sample_count() as u64, || format!("{labels} at {}", format_time(chunk.min_time_ms)));
        }
        let (mut start, mut bytes) = (0, 0);
        for (index, chunk) in chunks.iter().enumerate() {
            bytes += size_of_val(chunk) + chunk.data.len();
            self.body_samples += chunk.sample_count() as u64;
            // A series is divided between requests only if it fills one by itself.
            if bytes >= REQUEST_BYTES_TARGET && index + 1 < chunks.len() {
                self.write(replica, labels, &chunks[start..=index]);
                (start, bytes) = (index + 1, 0);
                self.submit(None)?;
            }
        }
        self.write(replica, labels, &chunks[start..]);
        Ok(())
    }

    fn write(&mut self, replica: &(usize, String), labels: &Labels, chunks: &[Chunk]) {
        let body = self.bodies.entry(replica.clone()).or_default();
        let before = body.len();
        frame::write_series(body, 0, labels, chunks);
        self.body_bytes += body.len() - before;
    }

    fn submit(&mut self, position: Option<Position>) -> Result<(), TransferError> {
        let is_answered = |request: &Request| request.response.as_ref().is_none_or(JoinHandle::is_finished);
        while self.in_flight.len() >= self.settings.concurrency || self.in_flight.front().is_some_and(is_answered) {
            self.await_oldest()?;
        }
        let mut bodies = std::mem::take(&mut self.bodies);
        bodies.retain(|_, body| !body.is_empty());
        self.body_bytes = 0;
        let response = (!bodies.is_empty()).then(|| self.runtime.spawn(post_in_order(self.server.clone(), bodies)));
        let left_out = std::mem::take(&mut self.left_out);
        self.submitted += std::mem::take(&mut self.body_samples) + left_out.samples();
        self.is_ahead_of_position = position.is_none();
        self.in_flight.push_back(Request { response, left_out, position });
        Ok(())
    }

    fn await_oldest(&mut self) -> Result<(), TransferError> {
        let Some(Request { response, left_out: mut summary, position }) = self.in_flight.pop_front() else { return Ok(()) };
        if let Some(response) = response {
            match self.runtime.block_on(response).map_err(TransferError::from).flatten() {
                Ok(reported) => summary.add(reported),
                Err(error) => {
                    // The positions of later requests must not be saved.
                    self.in_flight.drain(..).filter_map(|request| request.response).for_each(|response| response.abort());
                    return Err(error);
                }
            }
        }
        self.progress.add(summary.samples());
        self.acknowledged.add(summary);
        if let Some(Err(error)) = position.map(|position| self.state.save(position, &self.acknowledged))
            && !std::mem::replace(&mut self.has_save_failed, true)
        {
            self.progress
                .warn(format_args!("{}: {error}; an interrupted import will start over (see --state-dir)", self.state.path.display()));
        }
        Ok(())
    }

    /// Waits for the requests in flight. `sent` is the result of reading the sources.
    pub(super) fn finish(mut self, sent: Result<(), TransferError>) -> Result<Summary, TransferError> {
        let acknowledged = (0..self.in_flight.len()).try_for_each(|_| self.await_oldest());
        if let Err(error) = sent.and(acknowledged) {
            if self.state.path.exists() {
                let samples = HumanCount(self.acknowledged.samples());
                self.progress.note(format_args!("The import stopped after {samples} samples. Run the same command again to resume."));
            }
            return Err(error);
        }
        if let Err(error) = self.state.remove() {
            self.progress.warn(format_args!("{}: {error}", self.state.path.display()));
        }
        Ok(self.acknowledged)
    }
}

async fn post_in_order(server: Server, bodies: BTreeMap<(usize, String), Vec<u8>>) -> Result<Summary, TransferError> {
    let mut summary = Summary::default();
    for ((_, replica), body) in bodies {
        let query = (!replica.is_empty()).then_some(("ha_replica_name", replica.as_str()));
        let reply: Reply<Summary> = server.post_frames("import/chunks", query.as_slice(), Bytes::from(body)).await?;
        summary.add(reply.data);
    }
    Ok(summary)
}
