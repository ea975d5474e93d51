//! The line of each slot, and what a running checkpoint needs to read the lines as they were when it started.
//!
//! Copying lines on write would double the head during a checkpoint, because every series is appended to within one scrape interval. An
//! append leaves earlier samples intact, so it is enough to record the previous length of the open chunk. Only other changes copy a line.

use super::cow::PAGE;
use super::{Line, SEAL_SAMPLES};
use model::Sample;
use std::collections::BTreeMap;

/// Marks a line that has not changed since the freeze.
const UNCHANGED: u8 = 0;
/// Marks a line that has been copied. Any other mark is the length of the open chunk at the freeze.
const COPIED: u8 = u8::MAX;
const _: () = assert!(SEAL_SAMPLES < COPIED as usize);

/// A line as it was at a freeze.
#[derive(Debug)]
pub(crate) struct FrozenLine {
    pub(crate) line: Line,
    /// If set, the open chunk holds floats, and its samples from this index on were appended after the freeze.
    pub(crate) open_len: Option<usize>,
}

impl FrozenLine {
    fn copy(line: Option<&Line>, mark: u8) -> Self {
        Self { line: line.cloned().unwrap_or_default(), open_len: (mark != UNCHANGED).then_some(mark.into()) }
    }
}

#[derive(Debug)]
struct Freeze {
    /// The checkpoint has read all earlier slots.
    next: u32,
    /// One for each slot that existed at the freeze.
    marks: Vec<u8>,
    copies: BTreeMap<u32, FrozenLine>,
}

impl Freeze {
    /// Copies a line before its first change, unless the checkpoint does not need it.
    fn preserve(&mut self, slot: u32, line: &Line) {
        if let Some(mark) = self.marks.get_mut(slot as usize).filter(|mark| slot >= self.next && **mark != COPIED) {
            self.copies.insert(slot, FrozenLine::copy(Some(line), std::mem::replace(mark, COPIED)));
        }
    }

    /// Records the length of an open chunk before its first append.
    fn note_len(&mut self, slot: u32, len: usize) {
        if let Some(mark) = self.marks.get_mut(slot as usize).filter(|mark| **mark == UNCHANGED) {
            *mark = len as u8;
        }
    }
}

/// Lines by slot. A page that has been freed is empty.
#[derive(Debug, Default)]
pub(super) struct Lines {
    pages: Vec<Vec<Line>>,
    len: u32,
    freeze: Option<Freeze>,
}

impl Lines {
    /// Slots in use or free.
    pub(super) fn len(&self) -> u32 {
        self.len
    }

    pub(super) fn push(&mut self, line: Line) {
        match self.pages.last_mut() {
            Some(page) if !(self.len as usize).is_multiple_of(PAGE) => page.push(line),
            _ => {
                // The first page grows on demand, so that a small shard stays small.
                let mut page = Vec::with_capacity(if self.len == 0 { 1 } else { PAGE });
                page.push(line);
                self.pages.push(page);
            }
        }
        self.len += 1;
    }

    #[inline]
    pub(super) fn get(&self, slot: u32) -> Option<&Line> {
        self.pages.get(slot as usize / PAGE)?.get(slot as usize % PAGE)
    }

    /// Returns a line for any change. Allocates its page again if it was freed.
    pub(super) fn get_mut(&mut self, slot: u32) -> Option<&mut Line> {
        let page = self.pages.get_mut(slot as usize / PAGE)?;
        if page.is_empty() {
            page.resize_with(PAGE, Line::default);
        }
        let line = page.get_mut(slot as usize % PAGE)?;
        if let Some(freeze) = &mut self.freeze {
            freeze.preserve(slot, line);
        }
        Some(line)
    }

    /// Calls [`Line::append`] for a slot in use. Returns by how much [`Line::bytes`] and [`Line::sealed_bytes`] grew.
    #[inline]
    pub(super) fn append(&mut self, slot: u32, sample: Sample, log_index: u64) -> (i64, i64) {
        let page = self.pages.get_mut(slot as usize / PAGE);
        let line = page.and_then(|page| page.get_mut(slot as usize % PAGE)).expect("only apply removes a series from its slot");
        let open_len = line.open_len_if_room(sample.timestamp_ms);
        if let Some(freeze) = &mut self.freeze {
            match open_len {
                Some(len) => freeze.note_len(slot, len),
                None => freeze.preserve(slot, line),
            }
        }
        if open_len.is_some() {
            return (line.append(sample, log_index), 0);
        }
        let sealed_before = line.sealed_bytes();
        (line.append(sample, log_index), line.sealed_bytes().cast_signed() - sealed_before.cast_signed())
    }

    /// Frees the page of a slot. It must be full of free slots.
    pub(super) fn free_page(&mut self, slot: u32) {
        if let Some(page) = self.pages.get_mut(slot as usize / PAGE) {
            *page = Vec::new();
        }
    }

    pub(super) fn is_page_freed(&self, slot: u32) -> bool {
        self.pages.get(slot as usize / PAGE).is_some_and(Vec::is_empty)
    }

    /// Starts to track changes, until [`Lines::thaw`].
    pub(super) fn freeze(&mut self) {
        self.freeze = Some(Freeze { next: 0, marks: vec![UNCHANGED; self.len as usize], copies: BTreeMap::new() });
    }

    /// Returns up to `count` further slots as they were at the freeze, and nothing after the last.
    pub(super) fn next_frozen(&mut self, count: u32) -> Vec<(u32, FrozenLine)> {
        let mut freeze = self.freeze.take().expect("a checkpoint reads lines only between freeze and thaw");
        let slots = freeze.next..freeze.next.saturating_add(count).min(freeze.marks.len() as u32);
        freeze.next = slots.end;
        let frozen =
            |slot: u32| freeze.copies.remove(&slot).unwrap_or_else(|| FrozenLine::copy(self.get(slot), freeze.marks[slot as usize]));
        let lines = slots.clone().zip(slots.map(frozen)).collect();
        self.freeze = Some(freeze);
        lines
    }

    pub(super) fn thaw(&mut self) {
        self.freeze = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chunk::Samples;
    use proptest::collection::vec;
    use proptest::prelude::*;

    /// The times in the open chunk, and the numbers of sealed chunks and out-of-order samples.
    fn state(FrozenLine { line, open_len }: &FrozenLine) -> (Vec<i64>, usize, usize) {
        let mut samples = Samples::default();
        line.open().iter().for_each(|(open, _)| open.decode(&mut samples).unwrap());
        samples.ts.truncate(open_len.unwrap_or(usize::MAX));
        (samples.ts, line.sealed().len(), line.out_of_order().map_or(0, |pending| pending.len()))
    }

    fn append(lines: &mut Lines, slot: u32, count: usize, step_ms: i64) {
        for _ in 0..count {
            let timestamp_ms = lines.get(slot).and_then(Line::newest_ms).unwrap_or(10_000) + step_ms;
            lines.append(slot, Sample { timestamp_ms, value: 1.0 }, 1);
        }
    }

    proptest! {
        #[test]
        fn c2_a_checkpoint_reads_lines_as_they_were_at_the_freeze(
            before in vec(0usize..250, 1..12),
            steps in vec((0u8..10, 0u32..12, 1usize..40), 0..80),
        ) {
            let mut lines = Lines::default();
            for (slot, count) in (0..).zip(&before) {
                lines.push(Line::default());
                append(&mut lines, slot, *count, 1000);
            }
            let expected: Vec<_> = (0..lines.len()).map(|slot| (slot, state(&FrozenLine::copy(lines.get(slot), UNCHANGED)))).collect();
            lines.freeze();
            let mut read = Vec::new();
            for (n, (kind, slot, count)) in (0..).zip(steps) {
                let slot = slot % lines.len();
                match kind {
                    0 => read.extend(lines.next_frozen(2)),
                    1 => lines.push(Line::default()),
                    2 => *lines.get_mut(slot).unwrap() = Line::default(),
                    3 => lines.get_mut(slot).unwrap().insert(Sample { timestamp_ms: n, value: 2.0 }, 2),
                    4 => append(&mut lines, slot, 1, 86_400_000),
                    _ => append(&mut lines, slot, count, 1000),
                }
            }
            read.extend(lines.next_frozen(u32::MAX));
            prop_assert!(lines.next_frozen(1).is_empty());
            prop_assert_eq!(read.iter().map(|(slot, line)| (*slot, state(line))).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn appends_during_a_checkpoint_copy_nothing() {
        let mut lines = Lines::default();
        lines.push(Line::default());
        append(&mut lines, 0, 3, 1000);
        lines.freeze();
        append(&mut lines, 0, 100, 1000);
        assert!(lines.freeze.as_ref().unwrap().copies.is_empty());
    }
}
