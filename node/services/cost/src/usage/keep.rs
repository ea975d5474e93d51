//! The keep list: patterns of metric names that always count as read.

use documents::Document;
use model::regex::{Regex, RegexError};
use serde::{Deserialize, Serialize};

/// The name of the list among the [documents](documents::Kind::Cost) of cost control.
pub const DOCUMENT: &str = "keep";

const PATTERNS_MAX: usize = 500;
const PATTERN_BYTES_MAX: usize = 1024;
/// The memory of all compiled patterns.
const COST_MAX: usize = 16 << 20;

/// Why a list is not valid.
#[derive(Debug, thiserror::Error)]
pub enum KeepError {
    /// It exceeds a limit.
    #[error("a keep list can have {PATTERNS_MAX} patterns of 1 to {PATTERN_BYTES_MAX} bytes, which compile to {COST_MAX} bytes in total")]
    Limit,
    /// A pattern is not a regular expression.
    #[error("pattern {pattern:?}: {source}")]
    Pattern {
        /// Its text.
        pattern: String,
        /// The error.
        source: RegexError,
    },
}

/// The list, as it is stored and as the API shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeepList {
    /// Regular expressions that match whole names.
    pub patterns: Vec<String>,
}

impl KeepList {
    /// Reads the stored list, or returns the default one if none is stored.
    ///
    /// # Errors
    /// The document is not a list.
    pub fn of(stored: Option<&Document>) -> serde_json::Result<Self> {
        let default = || Ok(Self { patterns: ["up", "ALERTS.*", "target_info"].map(str::to_owned).into() });
        stored.map_or_else(default, |document| serde_json::from_str(&document.text))
    }

    /// Returns the text of its document.
    #[must_use]
    pub fn text(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Checks the patterns. Too slow for the reactor.
    ///
    /// # Errors
    /// See [`KeepError`].
    pub fn validate(&self) -> Result<(), KeepError> {
        let mut cost = 0;
        for pattern in &self.patterns {
            if self.patterns.len() > PATTERNS_MAX || !(1..=PATTERN_BYTES_MAX).contains(&pattern.len()) {
                return Err(KeepError::Limit);
            }
            cost += Regex::anchored(pattern).map_err(|source| KeepError::Pattern { pattern: pattern.clone(), source })?.cost();
            if cost > COST_MAX {
                return Err(KeepError::Limit);
            }
        }
        Ok(())
    }
}
