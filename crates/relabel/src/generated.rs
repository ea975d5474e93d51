//! The drop rules that cost plans generate.

use crate::{Action, RelabelRule};
use model::labels::METRIC_NAME;

/// The `replacement` of a generated drop rule. The action `drop` ignores this field, so the rule is also valid for Prometheus.
pub const DROP_MARK: &str = "flotilla:cost-plan";

impl RelabelRule {
    /// Returns the generated rule that drops the metrics whose names match `regex`.
    #[must_use]
    pub fn generated(regex: String) -> Self {
        let (source_labels, replacement) = (vec![METRIC_NAME.to_owned()], DROP_MARK.to_owned());
        Self { source_labels, regex, replacement, action: Action::Drop, ..Self::default() }
    }

    /// Whether the rule has the mark of a cost plan.
    #[must_use]
    pub fn is_generated(&self) -> bool {
        self.replacement == DROP_MARK
    }
}
