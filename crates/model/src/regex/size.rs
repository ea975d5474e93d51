//! Estimates of the memory that a pattern takes once it is compiled.

use regex_syntax::hir::{Class, Hir, HirKind};

/// Costly classes in a long pattern. Each takes kilobytes to expand or milliseconds to case-fold, before the limit on the program applies.
pub(super) const COSTLY_CLASSES_MAX: usize = 256;
/// What one costly class is charged.
const COSTLY_CLASS_BYTES: usize = 64 << 10;
/// Bytes of an engine apart from its states.
const ENGINE_BYTES: usize = 2 << 10;
/// Bytes of one state of the automaton.
const STATE_BYTES: usize = 32;
/// Bytes for each state and group during a search: two offsets, for the current and the next position.
const GROUP_BYTES: usize = 4 * size_of::<usize>();
/// States that match one range of characters beyond ASCII.
const WIDE_RANGE_STATES: usize = 3;

/// The size of a pattern.
#[derive(Clone, Copy, Debug)]
pub(super) struct Size {
    states: usize,
    costly_classes: usize,
}

impl Size {
    pub(super) fn of(hir: &Hir, costly_classes: usize) -> Self {
        Self { states: states(hir), costly_classes }
    }

    /// The size of an alternation of literals.
    pub(super) fn of_literals(pattern_bytes: usize) -> Self {
        Self { states: pattern_bytes, costly_classes: 0 }
    }

    pub(super) fn program_bytes(self) -> usize {
        self.states.saturating_mul(STATE_BYTES).saturating_add(ENGINE_BYTES)
    }

    pub(super) fn class_bytes(self) -> usize {
        self.costly_classes * COSTLY_CLASS_BYTES
    }

    /// Bytes that a search takes to track `groups` groups and the whole match.
    pub(super) fn group_table_bytes(self, groups: usize) -> usize {
        self.states.saturating_mul(groups + 1).saturating_mul(GROUP_BYTES)
    }
}

/// The parser limits the depth of the recursion.
fn states(hir: &Hir) -> usize {
    match hir.kind() {
        HirKind::Empty | HirKind::Look(_) | HirKind::Class(Class::Bytes(_)) => 1,
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Class(Class::Unicode(class)) => 1 + WIDE_RANGE_STATES * class.iter().filter(|range| !range.end().is_ascii()).count(),
        HirKind::Capture(capture) => states(&capture.sub).saturating_add(2),
        HirKind::Repetition(repetition) => {
            let copies = repetition.max.unwrap_or(repetition.min).max(1);
            states(&repetition.sub).saturating_add(1).saturating_mul(copies as usize)
        }
        HirKind::Concat(parts) | HirKind::Alternation(parts) => parts.iter().map(states).fold(1, usize::saturating_add),
    }
}
