//! `--compat.legacy`: behavior of feature level 8 that programs may depend on.

use super::value::ValueError;

/// The names that the setting takes, for its error message.
pub(super) const NAMES: &str =
    "alerts-without-external-labels, credentials-403, empty-rules-404, redirects-as-delivered, series-memory-503";

/// The earlier behavior that is turned on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Legacy {
    /// The alerts of rules get no external labels in the workspace's own Alertmanager.
    pub alerts_without_external_labels: bool,
    /// A write with credentials that may become valid gets 403 instead of 503, and one to a workspace that a restore may bring gets 404.
    pub credentials_403: bool,
    /// The list of all rule groups is 404 if there are none.
    pub empty_rules_404: bool,
    /// A notification that is answered with 301, 302 or 303 counts as delivered.
    pub redirects_as_delivered: bool,
    /// A write gets 503 instead of 400 if there is no memory for its new series.
    pub series_memory_503: bool,
}

impl Legacy {
    pub(super) fn parse(text: &str) -> Result<Self, ValueError> {
        let mut legacy = Self::default();
        for name in text.split(',').map(str::trim).filter(|name| !name.is_empty()) {
            match name {
                "alerts-without-external-labels" => legacy.alerts_without_external_labels = true,
                "credentials-403" => legacy.credentials_403 = true,
                "empty-rules-404" => legacy.empty_rules_404 = true,
                "redirects-as-delivered" => legacy.redirects_as_delivered = true,
                "series-memory-503" => legacy.series_memory_503 = true,
                unknown => return Err(ValueError::Legacy { name: unknown.to_owned() }),
            }
        }
        Ok(legacy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_turns_something_on_and_a_typo_is_an_error() {
        assert!(NAMES.split(',').all(|name| Legacy::parse(name).unwrap() != Legacy::default()));
        assert!(super::super::settings::COMPAT_LEGACY.help.contains(NAMES));
        assert!(Legacy::parse("empty-rules").unwrap_err().to_string().contains(NAMES));
    }
}
