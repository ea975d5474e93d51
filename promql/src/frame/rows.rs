//! Series with their values at all steps.

use super::codec::{FrameError, Reader, put_float, put_histogram, put_label_sets, put_number, put_words};
use super::{DecodeError, FRAME_BYTES};
use crate::budget::Budget;
use crate::eval::block::{Block, Row, RowMut, SeriesMeta, is_set, row_bytes, set_bits};
use std::sync::Arc;

/// A bit for each step follows.
const SPARSE: u8 = 0;
/// Each step has a float.
const FULL: u8 = 1;
/// A bit for each step follows, and one float for all of them.
const UNIFORM: u8 = 2;

/// Appends labels and dropped names.
pub(super) fn encode_metas(metas: &[SeriesMeta], out: &mut Vec<u8>) {
    put_label_sets(out, metas.iter().map(|meta| &meta.labels));
    for eight in metas.chunks(8) {
        out.push(eight.iter().enumerate().fold(0, |bits, (i, meta)| bits | u8::from(meta.drop_name) << i));
    }
}

/// Reads what [`encode_metas`] wrote.
pub(super) fn decode_metas(reader: &mut Reader<'_>) -> Result<Vec<SeriesMeta>, FrameError> {
    let sets = reader.label_sets()?;
    let bits = reader.take(sets.len().div_ceil(8))?;
    let meta = |(i, labels)| SeriesMeta { labels, drop_name: bits[i / 8] >> (i % 8) & 1 == 1 };
    Ok(sets.into_iter().enumerate().map(meta).collect())
}

/// Appends series and values.
pub(super) fn encode(block: &Block, out: &mut Vec<u8>) {
    encode_metas(&block.series, out);
    (0..block.len()).for_each(|i| encode_row(block.row(i), block.steps(), None, out));
}

/// Returns the side of a join in pieces, with only the labels in `names`.
pub(crate) fn encode_side(block: &Block, names: &[String]) -> Vec<Vec<u8>> {
    let rows: Vec<usize> = (0..block.len()).filter(|i| !block.row(*i).is_empty()).collect();
    let meta =
        |i: &usize| SeriesMeta { labels: block.series[*i].labels.filtered(|name| names.iter().any(|n| n == name)), drop_name: false };
    let piece = |rows: &[usize]| {
        let mut out = Vec::new();
        encode_metas(&rows.iter().map(meta).collect::<Vec<_>>(), &mut out);
        rows.iter().for_each(|i| encode_row(block.row(*i), block.steps(), only_value(block.row(*i)), &mut out));
        out
    };
    rows.chunks(FRAME_BYTES.div_ceil(row_bytes(block.steps()))).map(piece).collect()
}

/// Returns at least the size of [`encode_side`].
pub(crate) fn side_bytes(block: &Block) -> u64 {
    let floats = |row: Row<'_>| if only_value(row).is_some() { 1 } else { row.count() };
    let bytes = |i: usize| block.series[i].labels.heap_bytes() + (block.steps().div_ceil(64) + floats(block.row(i)) + 1) * 8;
    (0..block.len()).map(bytes).sum::<usize>() as u64
}

/// Reads what [`encode_side`] wrote.
pub(crate) fn decode_side(pieces: &[Vec<u8>], steps: usize, budget: &Budget) -> Result<Block, DecodeError> {
    let mut all = Block::new(steps);
    for piece in pieces {
        all.append(decode(&mut Reader::new(piece), steps, budget)?.hold(budget)?);
    }
    Ok(all)
}

/// Returns the float of a row if it has the same wherever it has one, as the series of an info metric do.
fn only_value(row: Row<'_>) -> Option<f64> {
    let mut values = row.iter().map(|(_, value)| value);
    values.next().filter(|first| values.all(|value| value.to_bits() == first.to_bits()))
}

fn encode_row(row: Row<'_>, steps: usize, only_value: Option<f64>, out: &mut Vec<u8>) {
    if only_value.is_none() && row.is_full(steps) {
        out.push(FULL);
    } else {
        out.push(if only_value.is_some() { UNIFORM } else { SPARSE });
        put_words(out, row.valid);
    }
    match only_value {
        Some(value) => put_float(out, value),
        None => row.for_each(|_, value| put_float(out, value)),
    }
    put_number(out, row.histograms.len() as u64);
    for (step, histogram) in row.histograms {
        put_number(out, *step as u64);
        put_histogram(out, histogram);
    }
}

/// Reads what [`encode`] wrote of a grid of so many steps.
pub(super) fn decode(reader: &mut Reader<'_>, steps: usize, budget: &Budget) -> Result<Block, DecodeError> {
    let metas = decode_metas(reader)?;
    // Every row takes at least a byte of the frame, but a row of few values takes many more here.
    if metas.len() > reader.left() {
        return Err(reader.error("count beyond the end").into());
    }
    let _held = budget.reserve(0, (metas.len() as u64).saturating_mul(steps as u64 * 8))?;
    let mut block = Block::with_rows(steps, metas.len());
    for meta in metas {
        let mut outcome = Ok(());
        let is_kept = block.push_with(meta, |row| outcome = decode_row(reader, steps, row));
        outcome?;
        if !is_kept {
            return Err(reader.error("row without a value").into());
        }
    }
    block.shrink();
    Ok(block)
}

fn decode_row(reader: &mut Reader<'_>, steps: usize, row: &mut RowMut<'_>) -> Result<(), FrameError> {
    match reader.byte()? {
        FULL => {
            reader.floats(steps)?.zip(row.values.iter_mut()).for_each(|(value, slot)| *slot = value);
            for (i, word) in row.valid.iter_mut().enumerate() {
                *word = if steps - i * 64 >= 64 { u64::MAX } else { (1 << (steps % 64)) - 1 };
            }
        }
        kind @ (SPARSE | UNIFORM) => {
            let words = reader.words(steps.div_ceil(64))?;
            if !steps.is_multiple_of(64) && words.last().is_some_and(|last| last >> (steps % 64) != 0) {
                return Err(reader.error("bit beyond the last step"));
            }
            let count: usize = words.iter().map(|word| word.count_ones() as usize).sum();
            let (mut values, mut value) = (reader.floats(if kind == UNIFORM { 1 } else { count })?, f64::NAN);
            for step in set_bits(&words) {
                value = values.next().unwrap_or(value);
                row.set(step, value);
            }
        }
        _ => return Err(reader.error("unknown kind of row")),
    }
    let mut next = 0;
    for _ in 0..reader.count(2)? {
        let step = usize::try_from(reader.number()?).unwrap_or(usize::MAX);
        if step < next || step >= steps || is_set(row.valid, step) {
            return Err(reader.error("histogram at a step where none can be"));
        }
        next = step + 1;
        row.set_histogram(step, Arc::new(reader.histogram()?));
    }
    Ok(())
}
