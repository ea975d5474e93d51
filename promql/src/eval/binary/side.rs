//! The "one" side of a streamed join, with a table of its rows. Several shards and threads can share it.

use super::matching::signature_bytes;
use crate::ast::VectorMatching;
use crate::budget::{Budget, Reservation};
use crate::error::EvalError;
use crate::eval::FastMap;
use crate::eval::aggregate::{Grouping, Groups};
use crate::eval::block::{Block, set_bits};
use crate::frame::DecodeError;
use crate::frame::rows::{decode_side, encode_side};
use std::sync::Arc;

/// Ends the attempt to stream a join. It is never reported: the general join decides whether the query fails.
pub(super) const UNDECIDED: EvalError = EvalError::AmbiguousGrouping;

/// Floats, of which those with the same matching labels are at different steps. A set operator has one row for each set of matching labels.
#[derive(Debug)]
pub(crate) struct Side {
    pub(crate) block: Block,
    table: Table,
    /// The labels that the join reads.
    names: Vec<String>,
    _held: Reservation,
}

#[derive(Debug, Default)]
struct Table {
    /// The last row of each set of matching labels.
    rows: FastMap<Box<[u8]>, usize>,
    /// For a row, the one before it with the same matching labels.
    earlier: FastMap<usize, usize>,
}

impl Table {
    /// Returns `None` if there are histograms, or two rows with the same matching labels meet at a step.
    fn of(block: &Block, matching: Grouping<'_>) -> Option<Self> {
        let (mut table, mut key) = (Self::default(), Vec::new());
        table.rows.reserve(block.len());
        // The steps of all rows with the same matching labels, by the last of them.
        let mut taken: FastMap<usize, Vec<u64>> = FastMap::default();
        for row in (0..block.len()).filter(|row| !block.row(*row).is_empty()) {
            matching.write_key(&block.series[row].labels, &mut key);
            let Some(before) = table.rows.insert(Box::from(&key[..]), row) else { continue };
            let mut steps = taken.remove(&before).unwrap_or_else(|| block.row(before).valid.to_vec());
            for (taken, own) in steps.iter_mut().zip(block.row(row).valid) {
                *taken = (*taken & own == 0).then_some(*taken | own)?;
            }
            taken.insert(row, steps);
            table.earlier.insert(row, before);
        }
        (!block.has_histograms()).then_some(table)
    }
}

impl Side {
    /// Returns the block again if it could make the join fail, or has histograms.
    pub(crate) fn new(mut block: Block, by: &VectorMatching, is_set: bool, budget: &Budget) -> Result<Result<Self, Block>, EvalError> {
        let (held, matching) = (budget.reserve(0, signature_bytes(&block))?, Grouping { names: &by.labels, without: false });
        let mut table = Table::of(&block, matching);
        if is_set && table.as_ref().is_none_or(|table| !table.earlier.is_empty()) {
            block = presence(&block, matching, budget)?;
            table = Table::of(&block, matching);
        }
        let Some(table) = table else { return Ok(Err(block)) };
        Ok(Ok(Self { block, table, names: [&by.labels[..], &by.include].concat(), _held: held }))
    }

    /// Returns the rows with the matching labels in `key`.
    pub(super) fn partners(&self, key: &[u8]) -> impl Iterator<Item = usize> + use<'_> {
        std::iter::successors(self.table.rows.get(key), |row| self.table.earlier.get(row)).copied()
    }
}

/// Returns a row for each set of matching labels, with a float wherever one of its series has a value.
fn presence(block: &Block, matching: Grouping<'_>, budget: &Budget) -> Result<Block, EvalError> {
    let mut groups = Groups::default();
    let mut rows: Vec<(usize, usize)> = groups.of_block(block, matching).into_iter().zip(0..).collect();
    rows.sort_unstable();
    let mut merged = Block::new(block.steps());
    for group in rows.chunk_by(|a, b| a.0 == b.0) {
        let mut steps = vec![0; block.steps().div_ceil(64)];
        for (_, row) in group {
            steps.iter_mut().zip(block.row(*row).present().iter()).for_each(|(any, word)| *any |= word);
        }
        merged.push_with(groups.metas[group[0].0].clone(), |row| set_bits(&steps).for_each(|step| row.set(step, 1.0)));
    }
    merged.hold(budget)
}

/// A side that was evaluated before the rest of its query.
#[derive(Clone, Debug)]
pub(crate) enum Known {
    /// The root joins it with the rows of the shards.
    Kept(Arc<Side>),
    /// The shards join it with their series.
    Sent(Arc<Side>),
    /// As it came from another node. It is decoded only once the fragment has memory.
    Received(Arc<[Vec<u8>]>),
}

impl PartialEq for Known {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Known {
    /// Returns its rows for the wire.
    pub(crate) fn encode(&self) -> Vec<Vec<u8>> {
        match self {
            Self::Kept(side) | Self::Sent(side) => encode_side(&side.block, &side.names),
            Self::Received(pieces) => pieces.to_vec(),
        }
    }

    /// Returns it for a streamed join on a grid of so many steps.
    pub(super) fn side(&self, steps: usize, by: &VectorMatching, is_set: bool, budget: &Budget) -> Result<Arc<Side>, EvalError> {
        let block = match self {
            Self::Kept(side) | Self::Sent(side) => return Ok(Arc::clone(side)),
            Self::Received(pieces) => decode_side(pieces, steps, budget).map_err(|error| match error {
                DecodeError::Budget(error) => error,
                DecodeError::Frame(error) => EvalError::BadAnswer { detail: error.to_string() },
            })?,
        };
        Side::new(block, by, is_set, budget)?.map(Arc::new).or(Err(UNDECIDED))
    }

    /// Returns its rows for the general join. That needs the series of all shards, so it fails at a shard.
    pub(crate) fn copy(&self, budget: &Budget) -> Result<Block, EvalError> {
        let Self::Kept(side) = self else { return Err(UNDECIDED) };
        let mut copy = Block::reserved(side.block.steps(), side.block.extents(), budget)?;
        side.block.series.iter().enumerate().for_each(|(row, meta)| copy.push(meta.clone(), side.block.row(row)));
        Ok(copy)
    }
}
