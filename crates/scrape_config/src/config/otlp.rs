//! Checks the section `otlp` as Prometheus does.

use super::ConfigError;
use super::reader::parsed;
use yaml::section::Section;

const OTLP_KEYS: &str = "promote_all_resource_attributes promote_resource_attributes ignore_resource_attributes translation_strategy \
    keep_identifying_resource_attributes convert_histograms_to_nhcb promote_scope_metadata label_name_underscore_sanitization \
    label_name_preserve_multiple_underscores";

pub(super) fn check(file: &Section<'_>, is_legacy: bool) -> Result<(), ConfigError> {
    const KEY: &str = "translation_strategy";
    let Some(otlp) = file.nested("otlp", &[OTLP_KEYS])? else { return Ok(()) };
    let expected = "UnderscoreEscapingWithSuffixes, UnderscoreEscapingWithoutSuffixes, NoUTF8EscapingWithSuffixes or NoTranslation";
    let needs_utf8 = parsed(&otlp, KEY, expected, |strategy| match strategy {
        "" | "UnderscoreEscapingWithSuffixes" | "UnderscoreEscapingWithoutSuffixes" => Some(false),
        "NoUTF8EscapingWithSuffixes" | "NoTranslation" => Some(true),
        _ => None,
    })?;
    Ok(otlp.ensure(!is_legacy || needs_utf8 != Some(true), KEY, "this OTLP translation strategy is not allowed when UTF8 is disabled")?)
}
