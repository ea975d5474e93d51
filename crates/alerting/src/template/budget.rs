//! The limits of one execution.

use super::ExecuteCause;
use std::cell::Cell;

pub(super) type Result<T> = std::result::Result<T, ExecuteCause>;

/// Bytes that count as one step.
const STEP_BYTES: u64 = 32;
/// What appending to a text costs besides its bytes.
const APPEND_BYTES: usize = 8;

/// What one execution may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Steps. An action, an operand, an iteration, an element of a new list, and 32 bytes that are read or written take one each.
    pub steps_max: u64,
    /// Bytes of the output, and of each text that a function returns.
    pub text_bytes_max: usize,
}

impl Limits {
    /// The limits of a label or annotation.
    pub const RULE: Self = Self { steps_max: 200_000, text_bytes_max: 1 << 20 };
    /// The limits of a field of a notification, which may list thousands of alerts.
    pub const NOTIFICATION: Self = Self { steps_max: 5_000_000, text_bytes_max: 16 << 20 };
}

/// Counts the work of an execution, in bytes.
pub(super) struct Budget {
    limits: Limits,
    used: Cell<u64>,
}

impl Budget {
    pub(super) fn new(limits: Limits) -> Self {
        Self { limits, used: Cell::new(0) }
    }

    pub(super) fn steps_used(&self) -> u64 {
        (self.used.get() / STEP_BYTES).min(self.limits.steps_max)
    }

    pub(super) fn steps(&self, steps: usize) -> Result<()> {
        self.bytes(steps.saturating_mul(STEP_BYTES as usize))
    }

    pub(super) fn bytes(&self, bytes: usize) -> Result<()> {
        self.used.set(self.used.get().saturating_add(bytes as u64));
        let steps_max = self.limits.steps_max;
        if self.used.get() / STEP_BYTES > steps_max { Err(ExecuteCause::TooManySteps { steps_max }) } else { Ok(()) }
    }

    pub(super) fn check_length(&self, bytes: usize) -> Result<()> {
        let bytes_max = self.limits.text_bytes_max;
        if bytes > bytes_max { Err(ExecuteCause::TooLong { bytes_max }) } else { Ok(()) }
    }

    pub(super) fn buffer(&self) -> Buffer<'_> {
        Buffer { budget: self, text: String::new() }
    }
}

/// A text that grows within a budget.
pub(super) struct Buffer<'a> {
    pub(super) budget: &'a Budget,
    pub(super) text: String,
}

impl Buffer<'_> {
    pub(super) fn push(&mut self, text: &str) -> Result<()> {
        self.budget.check_length(self.text.len() + text.len())?;
        self.budget.bytes(text.len() + APPEND_BYTES)?;
        self.text.push_str(text);
        Ok(())
    }

    /// Writes each item, with `separator` between them.
    pub(super) fn join<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        separator: &str,
        mut write: impl FnMut(&mut Self, T) -> Result<()>,
    ) -> Result<()> {
        items.into_iter().enumerate().try_for_each(|(index, item)| {
            self.push(if index == 0 { "" } else { separator })?;
            write(self, item)
        })
    }
}
