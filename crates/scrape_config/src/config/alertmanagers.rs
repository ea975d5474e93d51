//! Reads the section `alerting`.

use super::reader::{Purpose, Reader, duration, parsed, sections};
use super::{ConfigError, Global, client, discovery, relabel, remote_write};
use crate::alertmanager::{Alerting, Entry};
use crate::discovery::Discovery;
use std::path::Path;
use yaml::section::Section;

const KEYS: [&str; 5] = [
    "scheme path_prefix timeout api_version sigv4 relabel_configs alert_relabel_configs",
    http_config::KEYS,
    http_config::PROXY_KEYS,
    discovery::KEYS,
    discovery::UNSUPPORTED_KEYS,
];
const TIMEOUT_MS_DEFAULT: i64 = 10_000;

pub(super) fn parse(file: &Section<'_>, global: &Global, reader: &mut Reader<'_>) -> Result<Alerting, ConfigError> {
    let Some(section) = file.nested("alerting", &["alert_relabel_configs alertmanagers"])? else { return Ok(Alerting::default()) };
    let alert_relabel = relabel::rules(&section, "alert_relabel_configs", global.has_legacy_names(), reader)?;
    reader.purpose = Purpose::Alerting;
    let entries = sections(&section, "alertmanagers", &KEYS)?.iter().map(|item| entry(item, global, reader)).collect::<Result<_, _>>();
    reader.purpose = Purpose::Scraping;
    Ok(Alerting { alert_relabel, entries: entries? })
}

fn entry(section: &Section<'_>, global: &Global, reader: &mut Reader<'_>) -> Result<Entry, ConfigError> {
    let is_legacy = global.has_legacy_names();
    parsed(section, "api_version", "v2", |version| (version == "v2").then_some(()))?;
    let scheme = parsed(section, "scheme", "http or https", |scheme| {
        Some(scheme.to_ascii_lowercase()).filter(|scheme| matches!(scheme.as_str(), "http" | "https"))
    })?;
    let timeout_ms = duration(section, "timeout")?.filter(|ms| *ms > 0).unwrap_or(TIMEOUT_MS_DEFAULT);
    let http = client::parse(section, reader)?;
    if section.node("sigv4").is_some() {
        let rule = "at most one of basic_auth, authorization, oauth2, & sigv4 must be configured";
        section.ensure(http.authentication.is_none(), "sigv4", rule)?;
        if !global.signs_alerts {
            reader.warn(section.line_of("sigv4"), "only `flotilla prometheus` applies sigv4; other nodes send alerts without a signature");
        }
    }
    let sigv4 = if global.signs_alerts { remote_write::sigv4(section, reader)? } else { None };
    let alert_relabel = relabel::rules(section, "alert_relabel_configs", is_legacy, reader)?;
    let relabel = relabel::rules(section, "relabel_configs", is_legacy, reader)?;
    let discovery = discovery::parse(section, !relabel.is_empty(), reader)?;
    let path = super::reader::cleaned(Path::new(&format!("/{}/api/v2/alerts", section.text("path_prefix")?)));
    Ok(Entry {
        scheme: scheme.unwrap_or_else(|| "http".to_owned()),
        path: path.to_string_lossy().into_owned(),
        timeout_ms,
        http,
        sigv4,
        discovery: reader.missing_feature.take().map_or(discovery, |key| vec![Discovery::Unsupported { key }]),
        relabel,
        alert_relabel,
    })
}
