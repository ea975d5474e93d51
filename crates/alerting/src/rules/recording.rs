//! The samples of a recording rule.

use super::expand::ADDED_BYTES_MAX;
use super::{EvalError, Rule, Sample};
use model::labels::METRIC_NAME;
use std::collections::HashSet;

impl Rule {
    /// Gives the result of a recording rule's query the name and the labels of the rule. `limit` is the most series; 0 for no limit.
    ///
    /// # Errors
    /// Two samples have the same labels afterwards, or there are too many.
    pub fn record(&self, mut result: Vec<Sample>, limit: u64) -> Result<Vec<Sample>, EvalError> {
        let mut added = self.labels();
        added.insert(METRIC_NAME, &self.name);
        let added_bytes: usize = added.iter().map(|(name, value)| name.len() + value.len()).sum();
        if added_bytes.saturating_mul(result.len()) > ADDED_BYTES_MAX {
            return Err(EvalError::TooLarge { bytes_max: ADDED_BYTES_MAX });
        }
        for sample in &mut result {
            sample.labels = super::merge_labels(sample.labels.iter().chain(added.iter().map(|(name, value)| (*name, *value))));
        }
        let series = result.len();
        if result.iter().map(|sample| &sample.labels).collect::<HashSet<_>>().len() < series {
            return Err(EvalError::DuplicateSeries);
        }
        if limit > 0 && series as u64 > limit {
            return Err(EvalError::TooManySeries { limit, series });
        }
        Ok(result)
    }
}
