//! Restores the objects of one day after the other. Their segments are imported at once, and recorded in their order, so one position
//! says what is done.

use super::Restoration;
use super::crew::Crew;
use super::plan::{Item, Range, Target};
use super::segment::{Imported, Segment};
use crate::archive::Archive;
use crate::error::Result;
use crate::format::names;
use crate::jobs::{Attempt, now_ms};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use meta::backup::{BackupCommand, Cursor};
use meta::gap::{Gap, GapCause};
use model::limits::FUTURE_MS_MAX;
use model::planted::{self, Bug};
use objects::format::day::DayDirectory;

/// The pieces for each node that may be ahead of the position. They are repeated after an interruption.
const PIECES_PER_NODE: usize = 8;

/// A step of the position. `T` is the work, and later its outcome.
enum Piece<T> {
    /// A segment, or the error of a directory. `reached` is the position after it with its size, unless it is the last.
    Segment { work: Result<T>, reached: Option<(Cursor, u64)> },
    /// The end of an item.
    End,
}

/// Turns items into imported pieces.
struct Pipeline<'a> {
    attempt: &'a Attempt,
    archive: &'a Archive,
    targets: &'a [Target],
    /// How far earlier attempts have come, by target.
    positions: Vec<Cursor>,
    range: Range,
    crew: Crew<'a>,
}

impl Pipeline<'_> {
    fn is_done(&self, item: &Item) -> bool {
        item.cursor(u32::MAX) <= self.positions[item.target]
    }

    /// A workspace that was deleted meanwhile stays deleted.
    fn is_due(&self, item: &Item) -> bool {
        !self.is_done(item) && self.attempt.node.cluster().meta().workspace(&self.targets[item.target].id).is_some()
    }

    /// The pieces of all items in their order, each with the index of its item.
    fn run<'s>(&'s self, items: &'s [Item]) -> BoxStream<'s, (usize, Piece<Imported>)> {
        let planned = stream::iter(0..items.len())
            .then(move |index| async move { stream::iter(std::iter::repeat(index).zip(self.pieces(&items[index]).await)) }.boxed());
        let started = planned.flatten().map(move |(index, piece)| async move { (index, self.import(&items[index], piece).await) }.boxed());
        started.buffered(PIECES_PER_NODE * self.attempt.node.cluster().meta().get().stores.len().max(1)).boxed()
    }

    async fn pieces(&self, item: &Item) -> Vec<Piece<Segment>> {
        if item.range.is_none() || !self.is_due(item) {
            return vec![Piece::End];
        }
        let (target, range) = (&self.targets[item.target], self.range);
        let segments = match self.archive.store.document::<DayDirectory>(&target.keys, &names::directory(&item.object)).await {
            Ok(directory) => directory.segments,
            Err(error) => return vec![Piece::Segment { work: Err(error.into()), reached: None }, Piece::End],
        };
        let (count, skips_future, mut pieces) = (segments.len(), self.skips_future(), Vec::new());
        for (number, mut blocks) in segments.into_iter().enumerate() {
            let (cursor, is_last) = (item.cursor(number as u32 + 1), number + 1 == count);
            if cursor <= self.positions[item.target] || is_last && planted::is(Bug::RestoreSkipsSegment) {
                continue;
            }
            let reached = (!is_last).then(|| (cursor, blocks.iter().map(|block| block.bytes).sum()));
            blocks.retain(|block| block.range.0 <= range.1 && block.range.1 >= range.0);
            let (source, workspace, name) = (target.settings.record.id.clone(), target.id.clone(), names::segment(&item.object, number));
            pieces.push(Piece::Segment { work: Ok(Segment { source, workspace, name, blocks, range, skips_future }), reached });
        }
        pieces.push(Piece::End);
        pieces
    }

    async fn import(&self, item: &Item, piece: Piece<Segment>) -> Piece<Imported> {
        let Piece::Segment { work, reached } = piece else { return Piece::End };
        let work = match work {
            Ok(segment) => self.crew.import(&self.targets[item.target].keys, &segment).await,
            Err(error) => Err(error),
        };
        Piece::Segment { work, reached }
    }

    /// Whether samples in the future come from a wrong clock of the past. If the backup itself is in the future, this cluster's clock may be
    /// the wrong one. A backup's ID has its safe time.
    fn skips_future(&self) -> bool {
        self.archive.manifest.id < names::id_prefix(now_ms(self.attempt.node.cluster()).saturating_add(FUTURE_MS_MAX))
    }
}

impl Restoration<'_> {
    pub(super) async fn import(&mut self, targets: &[Target], items: &[Item]) -> Result<()> {
        let positions = targets.iter().map(|target| self.position(&target.id).unwrap_or_default()).collect();
        let (attempt, archive, range) = (self.attempt, self.archive, self.parameters.range);
        let pipeline = Pipeline { attempt, archive, targets, positions, range, crew: Crew::new(attempt, archive) };
        let mut bytes = 0;
        for day in items.chunk_by(|a, b| a.rank == b.rank) {
            if day.iter().any(|item| item.range.is_some() && !pipeline.is_done(item)) {
                self.await_room(day).boxed().await?;
            }
            let mut pieces = pipeline.run(day);
            while let Some((index, piece)) = pieces.next().await {
                let (item, target) = (&day[index], &targets[day[index].target]);
                if let Piece::Segment { work, reached } = piece {
                    self.record(target, item, work).boxed().await?;
                    if let Some((cursor, segment_bytes)) = reached {
                        self.reach(cursor, self.progress.bytes + segment_bytes);
                        attempt.advance(&self.progress).await?;
                    }
                    continue;
                }
                bytes += item.bytes;
                if item.range.is_none() && pipeline.is_due(item) {
                    self.extras(target, item).boxed().await?;
                }
                if !pipeline.is_done(item) {
                    self.reach(item.cursor(u32::MAX), bytes);
                    let missing = Some((target.id.clone(), item.missing_after));
                    attempt.change(BackupCommand::Advance { progress: self.progress.clone(), missing }).await?;
                }
            }
        }
        Ok(())
    }

    /// Moves the job's position, which stays where it is while a workspace that was left out catches up.
    fn reach(&mut self, cursor: Cursor, bytes: u64) {
        (self.progress.cursor, self.progress.bytes) = (self.progress.cursor.take().max(Some(cursor)), bytes);
    }

    /// Counts what became of a segment. Damage that the operator has asked to skip leaves a gap.
    async fn record(&mut self, target: &Target, item: &Item, outcome: Result<Imported>) -> Result<()> {
        let imported = self.tolerate(outcome)?;
        let has_damage = imported.as_ref().is_none_or(|imported| !imported.damage.is_empty());
        let Imported { expired, future, has_samples, damage } = imported.unwrap_or_default();
        for error in damage {
            self.tolerate(Err::<(), _>(error))?;
        }
        self.progress.expired_samples += expired;
        self.progress.future_samples += future;
        self.with_samples.extend(has_samples.then(|| target.id.clone()));
        match item.range.filter(|_| has_damage) {
            Some(range) => self.add_gap(&target.id, Gap::new(range, GapCause::DamagedBackup)).await,
            None => Ok(()),
        }
    }
}
