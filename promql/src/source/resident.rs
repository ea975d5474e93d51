//! Reads a shard across a resharding: the series that stay are evaluated here, and the samples of the moved ones are sent.

use super::{Needs, RawSeries, Select, SelectId, SeriesSet, SeriesSource, SeriesView, SourceError, Split, Thin, Visitor};
use crate::budget::{Budget, Reservation};
use crate::error::EvalError;
use crate::eval::share::Send;
use crate::frame::{FRAME_BYTES, Frame, Piece};
use crate::plan::fragment::Fragment;
use crate::plan::residence::{Pass, Residence};
use model::hash::placement_hash;
use model::{Labels, Thinning, WindowRow};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// A source without the moved series, which it keeps apart.
struct Resident<'a> {
    source: &'a dyn SeriesSource,
    sorter: Sorter<'a>,
}

/// Tells the series that stay from those that moved, on any thread.
struct Sorter<'a> {
    residence: &'a Residence,
    /// Which generations decide about the series of each read.
    generations: Vec<Range<usize>>,
    budget: &'a Budget,
    pass: Pass,
    /// Whether the asker can join moved series of which samples are missing.
    may_thin: bool,
    /// Where the pass ends so far. It changes only under the lock of `moved`.
    last_hash: AtomicU64,
    moved: Mutex<Moved>,
}

/// The moved series of a pass, by their placement hashes. A series that is visited again replaces itself.
#[derive(Default)]
struct Moved {
    series: BTreeMap<(u64, SelectId, Labels), (RawSeries, Reservation)>,
    bytes: u64,
}

impl Sorter<'_> {
    /// Returns the placement hash of a series if it has moved.
    fn hash_if_moved(&self, select: &Select, labels: &Labels) -> Option<u64> {
        let generations = self.generations.get(select.id.0 as usize).filter(|generations| generations.len() > 1)?;
        Some(placement_hash(labels, self.residence.key)).filter(|hash| !self.residence.stays(*hash, generations))
    }

    fn is_in_pass(&self, hash_if_moved: Option<u64>) -> bool {
        let hashes = self.pass.first_hash..=self.last_hash.load(Ordering::Relaxed);
        hash_if_moved.map_or(self.pass.first_hash == 0, |hash| hashes.contains(&hash))
    }

    fn is_wanted(&self, select: &Select, labels: &Labels) -> bool {
        let wants_all = self.pass.first_hash == 0 && self.last_hash.load(Ordering::Relaxed) == u64::MAX;
        wants_all || self.is_in_pass(self.hash_if_moved(select, labels))
    }

    /// Adds an edge where each generation begins, so that no sample stands for others beyond those that another shard has.
    fn thinning(&self, thin: Option<Thin<'_>>) -> Option<Thinning> {
        let mut thinning = thin.filter(|_| self.may_thin)?.clone();
        let edge = |from_ms: i64| WindowRow { first_end_ms: from_ms.saturating_sub(1), step_ms: 0, steps: 1, range_ms: 1 };
        thinning.windows.extend(self.residence.generations.iter().skip(1).map(|residents| edge(residents.from_ms)));
        Some(thinning)
    }

    fn sort(&self, select: &Select, series: SeriesView<'_>, visit: Visitor<'_>) -> Result<(), EvalError> {
        match self.hash_if_moved(select, series.labels) {
            hash if !self.is_in_pass(hash) => Ok(()),
            None => visit(series),
            Some(hash) => self.keep(hash, select.id, series.between(select.start_ms, select.end_ms).to_raw()),
        }
    }

    /// Keeps a moved series. If they become too many, those with the highest hashes are left for a later pass.
    fn keep(&self, hash: u64, select: SelectId, series: RawSeries) -> Result<(), EvalError> {
        self.budget.check()?;
        let bytes = series.moved_bytes();
        let held = self.budget.reserve(0, bytes)?;
        let moved = &mut *self.moved.lock().unwrap_or_else(PoisonError::into_inner);
        if self.is_in_pass(Some(hash)) {
            let before = moved.series.insert((hash, select, series.labels.clone()), (series, held));
            moved.bytes = moved.bytes + bytes - before.map_or(0, |(series, _)| series.moved_bytes());
        }
        let ends = |moved: &Moved| Some((moved.series.first_key_value()?.0.0, moved.series.last_key_value()?.0.0));
        while let Some((_, highest)) = ends(moved).filter(|(lowest, highest)| moved.bytes > self.pass.bytes_max && lowest < highest) {
            let later = moved.series.split_off(&(highest, SelectId(0), Labels::empty()));
            moved.bytes -= later.values().map(|(series, _)| series.moved_bytes()).sum::<u64>();
            self.last_hash.store(highest - 1, Ordering::Relaxed);
        }
        Ok(())
    }
}

impl RawSeries {
    /// The bytes of a moved series with its place in a table.
    pub(crate) fn moved_bytes(&self) -> u64 {
        (self.heap_bytes() + 2 * size_of::<Self>()) as u64
    }
}

impl SeriesSource for Resident<'_> {
    fn select(&self, select: &Select, thin: Option<Thin<'_>>) -> Result<SeriesSet, SourceError> {
        let mut series = Vec::new();
        let outcome = self.visit(select, thin, &mut |one| {
            series.push(Arc::new(one.to_raw()));
            Ok(())
        });
        outcome.map_err(|error| SourceError::Refused(Box::new(error)))?;
        series.sort_by(|a, b| a.labels.cmp(&b.labels));
        Ok(SeriesSet { series })
    }

    fn has_mixed_types(&self, select: &Select) -> Result<bool, SourceError> {
        self.source.has_mixed_types(select)
    }

    fn visit(&self, select: &Select, thin: Option<Thin<'_>>, visit: Visitor<'_>) -> Result<(), EvalError> {
        match self.split(select)? {
            Some(split) => (split.visit)(0..split.series, thin, &Needs::default(), visit),
            None => self.source.visit(select, self.sorter.thinning(thin).as_ref(), &mut |series| self.sorter.sort(select, series, visit)),
        }
    }

    fn split<'s>(&'s self, select: &'s Select) -> Result<Option<Split<'s>>, SourceError> {
        let sorter = &self.sorter;
        let stored = self.source.split_wanted(select, Box::new(|labels| sorter.is_wanted(select, labels)))?;
        Ok(stored.map(|Split { series, visit: stored }| Split {
            series,
            // The placement hash needs all labels.
            visit: Box::new(move |positions, thin, _, visit| {
                stored(positions, sorter.thinning(thin).as_ref(), &Needs::default(), &mut |series| sorter.sort(select, series, visit))
            }),
        }))
    }
}

impl Fragment {
    /// As [`Fragment::execute`], of the series that stay; of those that moved the samples are sent. Without a `pass`, which a node of
    /// 0.5.0 does not know, all their samples are sent at once.
    ///
    /// # Errors
    /// Those of `send` alone.
    pub fn execute_resident(
        &self,
        source: &dyn SeriesSource,
        residence: &Residence,
        pass: Option<Pass>,
        budget: &Budget,
        send: Send<'_>,
    ) -> Result<(), EvalError> {
        let whole = Pass { first_hash: 0, last_hash: u64::MAX, bytes_max: u64::MAX };
        let own = pass.map_or(whole, |pass| Pass { bytes_max: pass.bytes_max.min(budget.bytes_max() / 4), ..pass });
        let (generations, last_hash) = (self.generations_of_reads(residence), AtomicU64::new(own.last_hash));
        let sorter = Sorter { residence, generations, budget, pass: own, may_thin: pass.is_some(), last_hash, moved: Mutex::default() };
        let (resident, mut last) = (Resident { source, sorter }, None);
        self.execute(&resident, budget, &mut |frame| {
            if frame.is_last() {
                last = Some(frame);
                return Ok(());
            }
            send(frame)
        })?;
        let Sorter { last_hash, moved, .. } = resident.sorter;
        self.send_moved(moved.into_inner().unwrap_or_else(PoisonError::into_inner), pass.is_some(), send)?;
        if let Some(last_hash) = Some(last_hash.into_inner()).filter(|hash| *hash < own.last_hash) {
            send(Frame(Piece::Narrowed { last_hash }))?;
        }
        last.map_or(Ok(()), send)
    }

    /// Sends moved series in pieces of a size that a message takes.
    fn send_moved(&self, moved: Moved, with_hashes: bool, send: Send<'_>) -> Result<(), EvalError> {
        let mut all: Vec<_> = moved.series.into_iter().map(|((hash, select, _), series)| (select, hash, series)).collect();
        all.sort_by_key(|(select, ..)| *select);
        let (mut series, mut hashes, mut bytes) = (Vec::new(), Vec::new(), 0);
        let mut all = all.into_iter().peekable();
        while let Some((select, hash, (one, _held))) = all.next() {
            bytes += one.heap_bytes();
            series.push(self.label.iter().fold(Arc::new(one), |one, label| label.on(one)));
            hashes.extend(with_hashes.then_some(hash));
            if bytes >= FRAME_BYTES || all.peek().is_none_or(|(next, ..)| *next != select) {
                send(Frame(Piece::Moved { select, series: std::mem::take(&mut series), hashes: std::mem::take(&mut hashes) }))?;
                bytes = 0;
            }
        }
        Ok(())
    }
}
