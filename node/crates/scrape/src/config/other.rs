//! Checks the sections `alerting` and `otlp` as Prometheus does. The code that applies them reports what has no effect.

use super::reader::{Reader, duration, parsed};
use super::{Author, ConfigError, client, discovery, relabel};
use alerting::receivers::http_config;
use alerting::receivers::section::Section;

const ALERTMANAGER_KEYS: [&str; 5] = [
    "scheme path_prefix timeout api_version sigv4 relabel_configs alert_relabel_configs",
    http_config::KEYS,
    http_config::PROXY_KEYS,
    discovery::KEYS,
    discovery::UNSUPPORTED_KEYS,
];
const OTLP_KEYS: &str = "promote_all_resource_attributes promote_resource_attributes ignore_resource_attributes translation_strategy \
    keep_identifying_resource_attributes convert_histograms_to_nhcb promote_scope_metadata label_name_underscore_sanitization \
    label_name_preserve_multiple_underscores";

pub(super) fn check_alerting(file: &Section<'_>, author: Author<'_>, is_legacy: bool) -> Result<(), ConfigError> {
    let Some(alerting) = file.nested("alerting", &["alert_relabel_configs alertmanagers"])? else { return Ok(()) };
    let reader = &mut Reader::new(author);
    relabel::rules(&alerting, "alert_relabel_configs", is_legacy, reader)?;
    for section in super::reader::sections(&alerting, "alertmanagers", &ALERTMANAGER_KEYS)? {
        parsed(&section, "api_version", "v2", |version| (version == "v2").then_some(()))?;
        duration(&section, "timeout")?;
        let has_credentials = client::parse(&section, reader)?.authentication.is_some();
        let rule = "at most one of basic_auth, authorization, oauth2, & sigv4 must be configured";
        section.ensure(!has_credentials || section.node("sigv4").is_none(), "sigv4", rule)?;
        relabel::rules(&section, "alert_relabel_configs", is_legacy, reader)?;
        let has_rules = !relabel::rules(&section, "relabel_configs", is_legacy, reader)?.is_empty();
        discovery::parse(&section, has_rules, reader)?;
    }
    Ok(())
}

pub(super) fn check_otlp(file: &Section<'_>, is_legacy: bool) -> Result<(), ConfigError> {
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
