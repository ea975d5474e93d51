//! The rule settings of a workspace: the parts of `prometheus.yml` that concern rules and alerts.

use super::destination::{Alertmanager, Route};
use crate::RuleDefinitions;
use base::client::escape;
use base::compute::ComputeError;
use base::config::Config;
use db_client::Workspace;
use meta::state::WorkspaceRecord;
use model::Labels;
use model::time::{TimeError, parse_duration};
use relabel::RelabelRule;
use relabel::{Relabel, RulesError};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

const TEXT_BYTES_MAX: usize = 64 << 10;
const ALERTMANAGERS_MAX: usize = 16;
const TIMEOUT_DEFAULT: &str = "10s";
const SECRET: &str = "<secret>";

/// Why a text is not valid as rule settings.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// It is too long.
    #[error("the settings have {bytes} bytes, which exceeds the limit of {TEXT_BYTES_MAX}")]
    TooLong {
        /// Its length.
        bytes: usize,
    },
    /// It is not YAML, or has an unknown field.
    #[error("{0}")]
    Yaml(#[from] yaml::Error),
    /// A relabel rule is not valid.
    #[error("alert_relabel_configs: {0}")]
    Relabel(#[from] RulesError),
    /// A timeout is not a duration.
    #[error("timeout: {0}")]
    Timeout(#[from] TimeError),
    /// An interval or an offset is not a duration.
    #[error("{field}: {source}")]
    Duration {
        /// The field.
        field: &'static str,
        /// Why.
        source: TimeError,
    },
    /// A field has a value that it cannot have.
    #[error("{field}: expected {expected}, got {value:?}")]
    Value {
        /// The field.
        field: &'static str,
        /// What it can be.
        expected: &'static str,
        /// What it is.
        value: String,
    },
    /// There are too many targets.
    #[error("more than {ALERTMANAGERS_MAX} Alertmanagers are configured")]
    TooManyAlertmanagers,
}

/// Valid rule settings.
#[derive(Debug, Default)]
pub struct Settings {
    /// The external Alertmanagers.
    pub alertmanagers: Vec<Arc<Alertmanager>>,
    /// The labels that are added to alerts.
    pub external_labels: Labels,
    /// The interval of the groups that set none, in place of the node's setting.
    pub(super) evaluation_interval_ms: Option<i64>,
    /// The query offset of the groups that set none, in place of the workspace's configuration.
    pub query_offset_ms: Option<i64>,
    redacted: File,
}

impl Settings {
    /// The step of a subquery that names none.
    #[must_use]
    pub fn subquery_step_ms(&self, config: &Config) -> i64 {
        self.evaluation_interval_ms.unwrap_or_else(|| model::time::millis(config.rules.evaluation_interval))
    }

    /// The labels that `/federate` and remote read add to series that lack them.
    #[must_use]
    pub fn exported_labels(&self, config: &Config) -> Labels {
        // Labels that are stored with the samples can be selected like any others.
        if config.scrape.add_external_labels { Labels::default() } else { self.external_labels.clone() }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct File {
    global: Global,
    alerting: Alerting,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Global {
    external_labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    evaluation_interval: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rule_query_offset: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Alerting {
    alert_relabel_configs: Vec<RelabelRule>,
    alertmanagers: Vec<AlertmanagerConfig>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct AlertmanagerConfig {
    #[serde(skip_serializing_if = "Option::is_none")]
    scheme: Option<String>,
    path_prefix: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    timeout: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    api_version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    basic_auth: Option<BasicAuth>,
    static_configs: Vec<StaticConfig>,
    alert_relabel_configs: Vec<RelabelRule>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct BasicAuth {
    username: String,
    password: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct StaticConfig {
    targets: Vec<String>,
}

/// An empty file or section has the defaults, as in Prometheus.
fn read(text: &str) -> Result<File, yaml::Error> {
    let mut root = yaml::parse(text.as_bytes(), yaml::Dialect::Configuration)?.root;
    if let Some(sections) = root.as_mapping() {
        root.kind = yaml::Kind::Mapping(sections.iter().filter(|section| !section.value.is_null()).cloned().collect());
    }
    File::deserialize(&root)
}

/// Returns settings as a JSON tree with their passwords. Its text is valid as settings, and does not depend on the layout of `text`.
///
/// # Errors
/// A field is unknown or has the wrong type.
pub fn text_to_json(text: &str) -> Result<serde_json::Value, yaml::Error> {
    Ok(serde_json::json!(read(text)?))
}

fn duration_ms(field: &'static str, text: Option<&str>) -> Result<Option<i64>, SettingsError> {
    text.filter(|text| !text.is_empty()).map(parse_duration).transpose().map_err(|source| SettingsError::Duration { field, source })
}

fn require(is_valid: bool, field: &'static str, expected: &'static str, value: &str) -> Result<(), SettingsError> {
    if is_valid { Ok(()) } else { Err(SettingsError::Value { field, expected, value: value.to_owned() }) }
}

impl Settings {
    /// Reads and validates settings. Compiling their regular expressions can take too long for the reactor.
    ///
    /// # Errors
    /// See [`SettingsError`].
    pub fn parse(text: &str) -> Result<Self, SettingsError> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(SettingsError::TooLong { bytes: text.len() });
        }
        let mut file = read(text)?;
        require(!file.global.external_labels.contains_key(""), "external_labels", "a label name", "")?;
        let configs = &mut file.alerting.alertmanagers;
        let targets = configs.iter().flat_map(|config| &config.static_configs).map(|list| list.targets.len()).sum::<usize>();
        if targets.max(configs.len()) > ALERTMANAGERS_MAX {
            return Err(SettingsError::TooManyAlertmanagers);
        }
        let (relabel, mut alertmanagers) = (Arc::new(Relabel::new(&file.alerting.alert_relabel_configs)?), Vec::new());
        for config in configs {
            alertmanagers.extend(config.targets(&relabel)?.into_iter().map(Arc::new));
            config.basic_auth.iter_mut().for_each(|auth| SECRET.clone_into(&mut auth.password));
        }
        let external_labels = Labels::from_pairs(file.global.external_labels.iter().map(|(name, value)| (name.as_str(), value.as_str())));
        Ok(Self {
            alertmanagers,
            external_labels,
            evaluation_interval_ms: duration_ms("evaluation_interval", file.global.evaluation_interval.as_deref())?.filter(|ms| *ms > 0),
            query_offset_ms: duration_ms("rule_query_offset", file.global.rule_query_offset.as_deref())?,
            redacted: file,
        })
    }

    /// Returns the settings in the form that [`Settings::parse`] reads, with `<secret>` for each password.
    #[must_use]
    pub fn redacted(&self) -> impl Serialize + '_ {
        &self.redacted
    }
}

impl AlertmanagerConfig {
    fn targets(&mut self, shared_relabel: &Arc<Relabel>) -> Result<Vec<Alertmanager>, SettingsError> {
        let scheme = &*self.scheme.get_or_insert_with(|| "http".to_owned());
        require(matches!(scheme.as_str(), "http" | "https"), "scheme", "http or https", scheme)?;
        let version = self.api_version.get_or_insert_with(|| "v2".to_owned());
        require(version == "v2", "api_version", "v2", version)?;
        let timeout_text = self.timeout.get_or_insert_with(|| TIMEOUT_DEFAULT.to_owned());
        let timeout = model::time::duration(parse_duration(timeout_text)?);
        require(!timeout.is_zero(), "timeout", "a duration above 0", timeout_text)?;
        if let Some(auth) = &self.basic_auth {
            require(auth.password != SECRET, "password", "the password, which is never shown", SECRET)?;
        }
        let credentials = self.basic_auth.as_ref().map(|auth| format!("{}:{}@", escape(&auth.username), escape(&auth.password)));
        let prefix: String = self.path_prefix.split('/').filter(|part| !part.is_empty()).map(|part| format!("/{}", escape(part))).collect();
        let relabel = [Arc::clone(shared_relabel), Arc::new(Relabel::new(&self.alert_relabel_configs)?)];
        let alertmanager = |target: &String| {
            let is_address = !target.is_empty() && target.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:[]".contains(c));
            require(is_address, "targets", "HOST or HOST:PORT", target)?;
            let url = |credentials: &str| format!("{scheme}://{credentials}{target}{prefix}/api/v2/alerts");
            let route = Route::Workspace { url_with_credentials: url(credentials.as_deref().unwrap_or_default()) };
            Ok(Alertmanager { url: url(""), timeout, relabel: relabel.clone(), route })
        };
        self.static_configs.iter().flat_map(|list| &list.targets).map(alertmanager).collect()
    }
}

/// Returns the settings of a workspace from this node's cache, and parses them first if they have changed.
///
/// # Errors
/// The query threads are overloaded.
pub async fn of(node: &RuleDefinitions, workspace: &Workspace) -> Result<Arc<Settings>, ComputeError> {
    of_record(node, &workspace.record).await
}

/// As [`of`], for the record of a workspace.
///
/// # Errors
/// The query threads are overloaded.
pub async fn of_record(node: &RuleDefinitions, workspace: &WorkspaceRecord) -> Result<Arc<Settings>, ComputeError> {
    let (id, text) = (&workspace.id, workspace.service.rule_settings.as_deref().unwrap_or_default());
    let cached = node.cache.with(id, |cache| cache.settings.as_ref().filter(|(known, _)| known == text).map(|(_, s)| Arc::clone(s)));
    if let Some(settings) = cached {
        return Ok(settings);
    }
    let owned = text.to_owned();
    let settings = Arc::new(node.local.compute(move || Settings::parse(&owned)).await?.unwrap_or_else(|error| {
        tracing::error!(workspace = id, %error, "the stored rule settings are not valid, and are ignored");
        Settings::default()
    }));
    node.cache.with(id, |cache| cache.settings = Some((text.to_owned(), Arc::clone(&settings))));
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alertmanager(fields: &str) -> Result<Settings, SettingsError> {
        Settings::parse(&format!("alerting:\n  alertmanagers:\n  - {{{fields}}}"))
    }

    #[test]
    fn a_password_is_only_in_the_url_that_is_dialled() {
        let fields = "scheme: https, path_prefix: /am/, basic_auth: {username: u, password: 'p@ss'}, static_configs: [{targets: ['a:1']}]";
        let settings = alertmanager(fields).unwrap();
        assert_eq!(settings.alertmanagers[0].url, "https://a:1/am/api/v2/alerts");
        let Route::Workspace { url_with_credentials } = &settings.alertmanagers[0].route else { panic!() };
        assert_eq!(url_with_credentials, "https://u:p%40ss@a:1/am/api/v2/alerts");
        let shown = serde_json::to_string(&settings.redacted()).unwrap();
        assert!(!format!("{shown} {settings:?}").contains("p@ss"));
        assert!(Settings::parse(&shown).unwrap_err().to_string().starts_with("password: "));
        assert!(Settings::parse(&shown.replace(SECRET, "new")).is_ok());
    }

    #[test]
    fn settings_without_a_password_can_be_set_as_they_are_shown() {
        let shown = serde_json::to_string(&alertmanager("static_configs: [{targets: [a]}]").unwrap().redacted()).unwrap();
        assert_eq!(Settings::parse(&shown).unwrap().alertmanagers[0].url, "http://a/api/v2/alerts");
    }

    #[test]
    fn empty_files_and_sections_are_valid() {
        for text in ["", "# nothing\n", "global:\nalerting:\n", "alerting: {alertmanagers: }"] {
            assert!(Settings::parse(text).unwrap().alertmanagers.is_empty(), "{text}");
        }
    }

    #[test]
    fn the_defaults_of_rule_groups_are_durations() {
        let settings = Settings::parse("global: {evaluation_interval: 15s, rule_query_offset: 1500ms}").unwrap();
        assert_eq!((settings.evaluation_interval_ms, settings.query_offset_ms), (Some(15_000), Some(1500)));
        assert_eq!(Settings::parse("global: {evaluation_interval: 0s}").unwrap().evaluation_interval_ms, None);
        assert!(Settings::parse("global: {rule_query_offset: soon}").unwrap_err().to_string().starts_with("rule_query_offset: "));
    }

    #[test]
    fn invalid_settings_name_the_field() {
        for (fields, expected) in [
            ("static_configs: [{targets: ['http://a:1']}]", "targets: expected HOST or HOST:PORT"),
            ("scheme: ftp", "scheme: expected http or https"),
            ("api_version: v1", "api_version: expected v2"),
            ("timeout: soon", "timeout: "),
            ("basic_auth: {password_file: password.txt}", "password_file"),
            ("dns_sd_configs: []", "dns_sd_configs"),
            ("alert_relabel_configs: [{regex: '(', action: drop}]", "alert_relabel_configs: "),
            (&format!("static_configs: [{{targets: [{}]}}]", "a, ".repeat(17)), "more than 16"),
        ] {
            let error = alertmanager(fields).unwrap_err().to_string();
            assert!(error.contains(expected), "{fields}: {error}");
        }
    }
}
