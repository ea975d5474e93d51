//! Blocks: the labels and values of several series on a grid of steps.

mod row;
#[cfg(test)]
mod tests;
mod tile;

pub(crate) use row::{Row, RowMut, StepHistogram, extent_of_bits, hull, is_set, move_extent, set_bits};

use crate::budget::{Budget, Reservation};
use crate::error::EvalError;
use crate::source::{histogram_bytes, histogram_samples};
use crate::stats::Seen;
use model::Labels;
use std::ops::Range;
use tile::{ROW_OVERHEAD_BYTES, Tile};

/// Series of one tile when values are streamed from operator to operator.
pub(crate) const TILE_SERIES: usize = 256;

/// Rows for which a tile has room at first: many queries find few series.
const FIRST_ROWS: usize = 16;

/// Who a row belongs to.
#[derive(Clone, Debug)]
pub(crate) struct SeriesMeta {
    /// Labels, the name still among them if `drop_name`.
    pub(crate) labels: Labels,
    /// Whether the name goes away at the end of the query.
    pub(crate) drop_name: bool,
}

/// Series and their tile.
#[derive(Debug)]
pub(crate) struct Block {
    /// `series[i]` owns row `i`.
    pub(crate) series: Vec<SeriesMeta>,
    /// The values.
    pub(crate) tile: Tile,
    steps: usize,
    held: Vec<Reservation>,
    /// Room for the rows that it was made for.
    room: Option<Reservation>,
}

/// Returns the bytes of a row that has a float at each of `steps` steps.
pub(crate) fn row_bytes(steps: usize) -> usize {
    rows_bytes(steps, 1, steps)
}

/// Returns the bytes of `rows` rows whose extents have `cells` steps in total.
fn rows_bytes(steps: usize, rows: usize, cells: usize) -> usize {
    let per_row = steps.div_ceil(64) * 8 + size_of::<SeriesMeta>() + ROW_OVERHEAD_BYTES;
    cells.saturating_mul(8).saturating_add(per_row.saturating_mul(rows))
}

impl Block {
    /// A block without series.
    pub(crate) fn new(steps: usize) -> Self {
        Self::with_rows(steps, 0)
    }

    /// A block without series, with room for `rows`.
    pub(crate) fn with_rows(steps: usize, rows: usize) -> Self {
        Self::with_capacity(steps, rows, steps * rows)
    }

    fn with_capacity(steps: usize, rows: usize, cells: usize) -> Self {
        Self { series: Vec::with_capacity(rows), tile: Tile::with_capacity(steps, rows, cells), steps, held: Vec::new(), room: None }
    }

    /// Creates an empty block that reserves memory for rows with these extents, until it is dropped.
    ///
    /// # Errors
    /// There is not so much room.
    pub(crate) fn reserved(steps: usize, extents: impl Iterator<Item = Range<usize>>, budget: &Budget) -> Result<Self, EvalError> {
        let (rows, cells) = extents.fold((0, 0_usize), |(rows, cells), extent| (rows + 1, cells.saturating_add(extent.len())));
        let room = budget.reserve(0, rows_bytes(steps, rows, cells) as u64)?;
        Ok(Self { room: Some(room), ..Self::with_capacity(steps, rows, cells) })
    }

    /// Creates an empty block that reserves memory for `rows_max` full rows, and allocates it as it grows.
    ///
    /// # Errors
    /// There is not so much room.
    pub(crate) fn growing(steps: usize, rows_max: usize, budget: &Budget) -> Result<Self, EvalError> {
        let room = budget.reserve(0, row_bytes(steps).saturating_mul(rows_max) as u64)?;
        Ok(Self { room: Some(room), ..Self::with_rows(steps, rows_max.min(FIRST_ROWS)) })
    }

    /// Joins blocks of the same grid.
    pub(crate) fn concat(steps: usize, mut blocks: Vec<Self>) -> Self {
        if blocks.len() == 1
            && let Some(only) = blocks.pop()
        {
            return only;
        }
        let mut all =
            Self::with_capacity(steps, blocks.iter().map(Self::len).sum(), blocks.iter().map(|block| block.tile.cell_count()).sum());
        blocks.into_iter().for_each(|block| all.append(block));
        all
    }

    /// Frees the memory of rows that were never added.
    pub(crate) fn shrink(&mut self) {
        self.tile.shrink();
    }

    /// Removes all series; their room stays, in memory and of the budget.
    pub(crate) fn clear(&mut self) {
        self.series.clear();
        self.tile.clear();
        self.held.clear();
    }

    /// Number of series.
    pub(crate) fn len(&self) -> usize {
        self.series.len()
    }

    /// Whether it holds no series.
    pub(crate) fn is_empty(&self) -> bool {
        self.series.is_empty()
    }

    /// As how many samples its floats and histograms count.
    pub(crate) fn samples(&self) -> u64 {
        let floats = self.tile.valid.iter().map(|word| u64::from(word.count_ones())).sum::<u64>();
        floats + self.histograms().map(|(_, histogram)| histogram_samples(histogram)).sum::<u64>()
    }

    /// Counts its floats and histograms at their steps.
    pub(crate) fn count_into(&self, seen: &mut Seen) {
        // Most series have a value everywhere.
        let mut full = 0;
        for i in 0..self.len() {
            let row = self.row(i);
            if row.is_full(self.steps) {
                full += 1;
            } else {
                set_bits(row.valid).for_each(|step| seen.add(step, 1));
            }
        }
        seen.add_everywhere(full);
        self.histograms().for_each(|(step, histogram)| seen.add(*step, histogram_samples(histogram)));
    }

    fn histograms(&self) -> impl Iterator<Item = &StepHistogram> {
        self.tile.histograms.iter().flatten()
    }

    /// Steps of its grid.
    pub(crate) fn steps(&self) -> usize {
        self.steps
    }

    /// Whether any series has a histogram.
    pub(crate) fn has_histograms(&self) -> bool {
        self.histograms().next().is_some()
    }

    /// Keeps the series of which `keeps` says so, in their order. The room of the others stays.
    pub(crate) fn retain(&mut self, keeps: &[bool]) {
        if keeps.iter().all(|keeps| *keeps) {
            return;
        }
        self.tile.retain(keeps);
        let mut keeps = keeps.iter();
        self.series.retain(|_| keeps.next().is_some_and(|keeps| *keeps));
    }

    /// Removes the histograms; true if there were any.
    pub(crate) fn clear_histograms(&mut self) -> bool {
        let found = self.has_histograms();
        self.tile.histograms.iter_mut().for_each(Vec::clear);
        found
    }

    /// Values of series `index`.
    pub(crate) fn row(&self, index: usize) -> Row<'_> {
        self.tile.row(index)
    }

    /// Returns the extent of each row.
    pub(crate) fn extents(&self) -> impl Iterator<Item = Range<usize>> {
        (0..self.len()).map(|index| self.row(index).extent())
    }

    /// Adds a series with a copy of a row.
    pub(crate) fn push(&mut self, meta: SeriesMeta, row: Row<'_>) {
        self.series.push(meta);
        self.tile.push_copy(row);
    }

    /// Adds a series whose row `fill` writes; leaves it out if that wrote nothing.
    pub(crate) fn push_with(&mut self, meta: SeriesMeta, fill: impl FnOnce(&mut RowMut<'_>)) -> bool {
        let is_added = self.tile.push_with(fill);
        self.series.extend(is_added.then_some(meta));
        is_added
    }

    /// Appends all series of another block of the same grid.
    pub(crate) fn append(&mut self, mut other: Self) {
        self.series.append(&mut other.series);
        self.tile.append(&mut other.tile);
        self.held.append(&mut other.held);
        self.held.extend(other.room.take());
    }

    /// Keeps reservations for memory that was added to it, until it is dropped or accounted for again.
    pub(crate) fn keep(&mut self, reservations: Vec<Reservation>) {
        self.held.extend(reservations);
    }

    /// Accounts for what it holds now, until it is dropped.
    pub(crate) fn account(mut self, budget: &Budget) -> Result<Self, EvalError> {
        let bytes = self.release();
        self.held.push(budget.reserve(self.samples(), bytes)?);
        Ok(self)
    }

    /// Takes room for what it holds now, until it is dropped. Its samples are counted by who made it.
    ///
    /// # Errors
    /// There is not so much room.
    pub(crate) fn hold(mut self, budget: &Budget) -> Result<Self, EvalError> {
        let bytes = self.release();
        self.room = Some(budget.reserve(0, bytes)?);
        Ok(self)
    }

    /// Reduces the reservation of a streamed block to its contents, because its consumer keeps it.
    ///
    /// # Errors
    /// The budget is exceeded.
    pub(crate) fn retained(self, budget: &Budget) -> Result<Self, EvalError> {
        if self.has_room() { self.hold(budget) } else { Ok(self) }
    }

    /// Releases all reservations and any large unused capacity. Returns the bytes to reserve instead.
    fn release(&mut self) -> u64 {
        self.held.clear();
        self.room = None;
        if self.tile.is_oversized() {
            self.shrink();
        }
        // The labels of a short-lived series are larger than its values.
        (self.heap_bytes() + self.series.iter().map(|meta| meta.labels.heap_bytes()).sum::<usize>()) as u64
    }

    /// Takes room for its histograms too, if it has any.
    ///
    /// # Errors
    /// There is not so much room.
    pub(crate) fn hold_histograms(self, budget: &Budget) -> Result<Self, EvalError> {
        if self.has_histograms() { self.hold(budget) } else { Ok(self) }
    }

    /// Whether the budget knows of the room that it has.
    pub(crate) fn has_room(&self) -> bool {
        self.room.is_some()
    }

    /// Bytes that it takes, labels apart.
    pub(crate) fn heap_bytes(&self) -> usize {
        let histograms: usize = self.histograms().map(|(_, h)| size_of::<StepHistogram>() + histogram_bytes(h)).sum();
        self.tile.heap_bytes() + self.series.len() * size_of::<SeriesMeta>() + histograms
    }
}
