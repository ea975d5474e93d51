//! The options of the PromQL parser.

use crate::limits::{QUERY_BYTES_DEFAULT, REGEX_BYTES_DEFAULT};

/// Parts of the language that are off unless asked for, and limits on length.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// `promql-experimental-functions`.
    pub experimental_functions: bool,
    /// `promql-duration-expr`: arithmetic in ranges, steps and offsets.
    pub duration_expressions: bool,
    /// `promql-extended-range-selectors`: `anchored` and `smoothed`.
    pub extended_range_selectors: bool,
    /// `promql-binop-fill-modifiers`: `fill`, `fill_left` and `fill_right`.
    pub binop_fill_modifiers: bool,
    /// The longest query and the longest regular expression.
    pub limits: Limits,
}

impl Options {
    /// The whole language.
    pub const ALL: Self = Self {
        experimental_functions: true,
        duration_expressions: true,
        extended_range_selectors: true,
        binop_fill_modifiers: true,
        limits: Limits::DEFAULT,
    };
}

/// The configurable limits of the parser.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of a query or a selector.
    pub query_bytes: usize,
    /// Bytes of a regular expression.
    pub regex_bytes: usize,
}

impl Limits {
    /// The limits of a node that is not configured otherwise.
    pub const DEFAULT: Self = Self { query_bytes: QUERY_BYTES_DEFAULT, regex_bytes: REGEX_BYTES_DEFAULT };
}

impl Default for Limits {
    fn default() -> Self {
        Self::DEFAULT
    }
}
