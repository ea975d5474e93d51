//! The memory that a split takes. A few bytes of a request can stand for many: symbols, relabel rules and buckets expand.
//!
//! A split that exceeds its budget goes on without keeping rows, and reports what it needs. So a request that can never fit takes no more.

use super::Splitting;
use super::parts::Adding;
use crate::decode::{DecodeError, SeriesMetadata};
use crate::known::{Entry, Learned};
use std::borrow::Cow;
use tsdb::metadata::{HELP_BYTES_MAX, NAME_BYTES_MAX};

/// The budget is checked after this many series, which can have 4 MiB of labels.
pub(super) const CHECK_SERIES: u32 = 128;
/// The series that the cache learns from one request. It learns the others from the next ones.
const LEARNED_MAX: usize = 128 << 10;
/// The reference to a symbol, its copy while the list is built, and its hash.
const SYMBOL_BYTES: usize = 48;
/// The entry of a family, without its texts.
const FAMILY_BYTES: usize = 128;

impl<'b> Splitting<'_, 'b> {
    fn needed_bytes(&self) -> usize {
        let learned_bytes = self.request.learned.len() * size_of::<Learned>();
        self.discarded_bytes + self.parts.bytes() + learned_bytes + self.family_bytes + self.symbols.len() * SYMBOL_BYTES
    }

    /// Discards the rows if they exceed the budget, and fails if there is no point in measuring more.
    pub(super) fn check_budget(&mut self) -> Result<(), DecodeError> {
        let needed = self.needed_bytes();
        if needed > self.rules.bytes_max {
            self.discarded_bytes += self.parts.bytes();
            self.parts.discard();
        }
        if needed > self.rules.measured_bytes_max { self.require_budget() } else { Ok(()) }
    }

    /// Fails if the split has exceeded its budget at any time.
    pub(super) fn require_budget(&self) -> Result<(), DecodeError> {
        let needed = self.needed_bytes();
        let limit = self.rules.bytes_max;
        if needed > limit || self.discarded_bytes > 0 { Err(DecodeError::OverBudget { needed, limit }) } else { Ok(()) }
    }

    /// Whether the part of a series alone exceeds the budget. The rest of the series can be skipped, because the split will fail.
    pub(super) fn is_part_over_budget(&mut self, adding: &Adding<'_>) -> bool {
        adding.current.is_some_and(|(_, part)| self.parts.rows(part).bytes() > self.rules.bytes_max)
    }

    pub(super) fn learn(&mut self, ordinal: u32, missed: Option<Entry>) {
        if self.request.learned.len() < LEARNED_MAX {
            self.request.learned.extend(missed.map(|entry| Learned { ordinal, entry }));
        }
    }

    pub(super) fn keep_family(&mut self, family: Cow<'b, str>, says: SeriesMetadata<'b>) {
        let entry_bytes = FAMILY_BYTES + family.len();
        let bytes_of = |says: SeriesMetadata<'_>| entry_bytes + says.help.len().min(HELP_BYTES_MAX) + says.unit.len().min(NAME_BYTES_MAX);
        self.family_bytes += bytes_of(says);
        self.family_bytes -= self.families.insert(family, says).map_or(0, bytes_of);
    }
}
