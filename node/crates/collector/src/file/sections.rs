//! The sections of `prometheus.yml` that become settings of the workspace.
//!
//! A tag of the workspace marks each section that the file has set. The tag is added before the setting changes, and removed after the setting
//! is reset, so a new leader completes what its predecessor began. Sections that the file lacks and that have no tag belong to users.

use super::OWNER;
use super::inputs::{FileError, Inputs};
use crate::definitions::Problem;
use crate::owned_rules::problem;
use meta::otlp::OtlpSettings;
use meta::service::ServiceCommand;
use meta::state::WorkspaceRecord;
use model::time::format_duration;
use rules::evaluator::settings::{self, Settings};
use scrape::config::Config;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use yaml::{Entry, Kind, Node};

/// The settings that Prometheus has for an Alertmanager and Flotilla lacks, besides service discovery.
const UNSUPPORTED: [&str; 14] = [
    "authorization",
    "bearer_token",
    "bearer_token_file",
    "enable_http2",
    "follow_redirects",
    "http_headers",
    "no_proxy",
    "oauth2",
    "proxy_connect_header",
    "proxy_from_environment",
    "proxy_url",
    "relabel_configs",
    "sigv4",
    "tls_config",
];

/// A part of `prometheus.yml` that the file and the API can both set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Section {
    /// `global.external_labels`.
    ExternalLabels,
    /// `global.evaluation_interval`.
    EvaluationInterval,
    /// `global.rule_query_offset`.
    RuleQueryOffset,
    /// `alerting`.
    Alerting,
    /// `otlp`.
    Otlp,
}

impl Section {
    /// The sections of the rule settings.
    pub const RULE_SETTINGS: [Self; 4] = [Self::ExternalLabels, Self::EvaluationInterval, Self::RuleQueryOffset, Self::Alerting];

    pub(super) fn all() -> impl Iterator<Item = Self> {
        Self::RULE_SETTINGS.into_iter().chain([Self::Otlp])
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::ExternalLabels => "external_labels",
            Self::EvaluationInterval => "evaluation_interval",
            Self::RuleQueryOffset => "rule_query_offset",
            Self::Alerting => "alerting",
            Self::Otlp => "otlp",
        }
    }

    fn tag(self) -> String {
        format!("flotilla:{}-applied-by", self.name())
    }

    pub(super) fn is_owned(self, workspace: &WorkspaceRecord) -> bool {
        workspace.tags.get(&self.tag()).is_some_and(|owner| owner == OWNER)
    }

    /// Sets or removes this section in the tree of the rule settings.
    fn set(self, settings: &mut Value, value: Option<&Value>) {
        let parent = if self == Self::Alerting { settings } else { &mut settings["global"] };
        match (value, parent.as_object_mut()) {
            (Some(value), _) => parent[self.name()] = value.clone(),
            (None, Some(fields)) => drop(fields.remove(self.name())),
            (None, None) => {}
        }
    }
}

/// Returns a warning for a user who sets `sections`, if the file has any of them.
#[must_use]
pub fn override_warning(workspace: &WorkspaceRecord, sections: &[Section]) -> Option<String> {
    let owned: Vec<&str> = sections.iter().filter(|section| section.is_owned(workspace)).map(|section| section.name()).collect();
    (!owned.is_empty()).then(|| format!("the operator's {OWNER} overrides {}", owned.join(", ")))
}

/// The valid sections that a file has.
#[derive(Default)]
pub(super) struct Sections {
    rule_settings: BTreeMap<Section, Value>,
    otlp: Option<OtlpSettings>,
    /// Where the external Alertmanagers take alerts.
    pub(super) alertmanager_urls: Vec<String>,
}

impl Sections {
    /// Takes the sections of the file `path`, whose paths are relative to `directory`.
    pub(super) fn read(
        config: &Config,
        path: &Path,
        directory: &Path,
        inputs: &mut Inputs,
        warnings: &mut Vec<Problem>,
    ) -> Result<Self, FileError> {
        let in_section =
            |node: &Node, name: &str, error: &dyn Display| FileError::new(path, format!("line {}: {name}: {error}", node.line));
        let globals = [
            (Section::ExternalLabels, (!config.external_labels.is_empty()).then(|| json!(config.external_labels))),
            (Section::EvaluationInterval, config.evaluation_interval_ms.map(|ms| json!(format_duration(ms)))),
            (Section::RuleQueryOffset, config.rule_query_offset_ms.map(|ms| json!(format_duration(ms)))),
        ];
        let mut rule_settings: BTreeMap<_, _> = globals.into_iter().filter_map(|(section, value)| Some((section, value?))).collect();
        let alerting = config.alerting.as_ref().filter(|node| !node.is_null());
        if let Some(node) = alerting {
            let value = AlertingReader { path, directory, inputs, warnings }.section(node)?;
            let root = Node { line: node.line, kind: Kind::Mapping([Entry { key: "alerting".into(), line: node.line, value }].into()) };
            let mut tree = settings::to_json(&root).map_err(|error| FileError::new(path, error))?;
            rule_settings.insert(Section::Alerting, tree["alerting"].take());
        }
        let mut tree = json!({});
        rule_settings.iter().for_each(|(section, value)| section.set(&mut tree, Some(value)));
        let parsed = Settings::parse(&tree.to_string())
            .map_err(|error| alerting.map_or_else(|| FileError::new(path, &error), |node| in_section(node, "alerting", &error)))?;
        let otlp = config.otlp.as_ref().filter(|node| !node.is_null()).map(|node| {
            let given = edit_entries(node, |entry| Ok(Some(entry.clone())))?;
            let settings = OtlpSettings::deserialize(&given).map_err(|error| FileError::new(path, error))?;
            settings.validated().map_err(|error| in_section(node, "otlp", &error))
        });
        let alertmanager_urls = parsed.alertmanagers.iter().map(|alertmanager| alertmanager.url.clone()).collect();
        Ok(Self { rule_settings, otlp: otlp.transpose()?, alertmanager_urls })
    }

    pub(super) fn present(&self) -> impl Iterator<Item = Section> {
        self.rule_settings.keys().copied().chain(self.otlp.as_ref().map(|_| Section::Otlp))
    }

    /// Returns the commands that make a workspace follow the sections, in their order. Returns none if it does.
    pub(super) fn commands(&self, workspace: &WorkspaceRecord) -> Result<Vec<ServiceCommand>, yaml::Error> {
        let added = self.present().filter(|section| !section.is_owned(workspace));
        let tags: BTreeMap<String, String> = added.map(|section| (section.tag(), OWNER.to_owned())).collect();
        let is_removed = |section: &Section| section.is_owned(workspace) && self.present().all(|present| present != *section);
        let keys: Vec<String> = Section::all().filter(is_removed).map(Section::tag).collect();

        let mut commands = Vec::new();
        commands.extend((!tags.is_empty()).then_some(ServiceCommand::Tag { namespace: None, tags }));
        let followed = Section::RULE_SETTINGS.into_iter().filter(|section| self.rule_settings.contains_key(section) || is_removed(section));
        commands.extend(self.rule_settings_command(workspace, &followed.collect::<Vec<_>>())?);
        let otlp = self.otlp.clone().or_else(|| is_removed(&Section::Otlp).then(OtlpSettings::default));
        commands.extend(otlp.filter(|otlp| *otlp != workspace.service.otlp).map(|settings| ServiceCommand::PutOtlp { settings }));
        commands.extend((!keys.is_empty()).then_some(ServiceCommand::Untag { namespace: None, keys }));
        Ok(commands)
    }

    fn rule_settings_command(&self, workspace: &WorkspaceRecord, followed: &[Section]) -> Result<Option<ServiceCommand>, yaml::Error> {
        if followed.is_empty() {
            return Ok(None);
        }
        let before = settings::text_to_json(workspace.service.rule_settings.as_deref().unwrap_or_default())?;
        let mut edited = before.clone();
        followed.iter().for_each(|section| section.set(&mut edited, self.rule_settings.get(section)));
        let after = settings::text_to_json(&edited.to_string())?;
        let text = (after != settings::text_to_json("")?).then(|| after.to_string());
        Ok((after != before).then_some(ServiceCommand::PutRuleSettings { text }))
    }
}

/// Reduces the section `alerting` to what the rule settings accept. Fields that Prometheus lacks too stay, and are refused later.
struct AlertingReader<'a> {
    path: &'a Path,
    directory: &'a Path,
    inputs: &'a mut Inputs,
    warnings: &'a mut Vec<Problem>,
}

impl AlertingReader<'_> {
    fn section(&mut self, node: &Node) -> Result<Node, FileError> {
        edit_entries(node, |entry| match &*entry.key {
            "alertmanagers" => Ok(with_value(entry, edit_items(&entry.value, |item| edit_entries(item, |entry| self.setting(entry)))?)),
            _ => Ok(Some(entry.clone())),
        })
    }

    fn setting(&mut self, entry: &Entry) -> Result<Option<Entry>, FileError> {
        match &*entry.key {
            key if key.ends_with("_sd_configs") || UNSUPPORTED.contains(&key) => {
                let message = format!("line {}: {key} is not supported for Alertmanagers, and has no effect", entry.line);
                self.warnings.push(problem(self.path.display(), message));
                Ok(None)
            }
            "basic_auth" => Ok(with_value(entry, edit_entries(&entry.value, |field| self.credential(&entry.value, field).map(Some))?)),
            // In Prometheus too, only `relabel_configs` reads the labels.
            "static_configs" => {
                let without_labels = |group: &Node| edit_entries(group, |field| Ok((&*field.key != "labels").then(|| field.clone())));
                Ok(with_value(entry, edit_items(&entry.value, without_labels)?))
            }
            _ => Ok(Some(entry.clone())),
        }
    }

    /// Replaces `username_file` and `password_file` with the content of the file.
    fn credential(&mut self, basic_auth: &Node, entry: &Entry) -> Result<Entry, FileError> {
        let (Some(key), Some(file)) = (entry.key.strip_suffix("_file"), entry.value.as_text()) else { return Ok(entry.clone()) };
        if basic_auth.get(key).is_some_and(|inline| !inline.is_null()) {
            return Err(FileError::new(self.path, format_args!("line {}: at most one of {key} and {key}_file may be set", entry.line)));
        }
        let text = String::from_utf8_lossy(&self.inputs.read(&self.directory.join(file))?).trim().into();
        Ok(Entry { key: key.into(), line: entry.line, value: Node { line: entry.line, kind: Kind::Scalar { text, is_string: true } } })
    }
}

fn with_value(entry: &Entry, value: Node) -> Option<Entry> {
    Some(Entry { value, ..entry.clone() })
}

/// Replaces or removes the entries of a mapping. An entry without a value is removed, so that it has its default.
fn edit_entries(node: &Node, edit: impl FnMut(&Entry) -> Result<Option<Entry>, FileError>) -> Result<Node, FileError> {
    let Kind::Mapping(entries) = &node.kind else { return Ok(node.clone()) };
    let edited = entries.iter().filter(|entry| !entry.value.is_null()).map(edit).filter_map(Result::transpose);
    Ok(Node { line: node.line, kind: Kind::Mapping(edited.collect::<Result<_, _>>()?) })
}

fn edit_items(node: &Node, edit: impl FnMut(&Node) -> Result<Node, FileError>) -> Result<Node, FileError> {
    let Kind::List(items) = &node.kind else { return Ok(node.clone()) };
    Ok(Node { line: node.line, kind: Kind::List(items.iter().map(edit).collect::<Result<_, _>>()?) })
}

#[cfg(test)]
mod tests;
