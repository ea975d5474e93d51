//! The sections of `prometheus.yml` that become settings of the workspace.
//!
//! A tag of the workspace marks each section that the file has set. The tag is added before the setting changes, and removed after the setting
//! is reset, so a new leader completes what its predecessor began. Sections that the file lacks and that have no tag belong to users.

use super::OWNER;
use super::inputs::FileError;
use meta::otlp::OtlpSettings;
use meta::service::ServiceCommand;
use meta::state::WorkspaceRecord;
use model::time::{format_duration, parse_duration};
use rule_definitions::settings::{self, Settings};
use scrape_config::config::Config;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use yaml::{Kind, Node};

/// A part of `prometheus.yml` that the file and the API can both set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Section {
    /// `global.external_labels`.
    ExternalLabels,
    /// `global.evaluation_interval`.
    EvaluationInterval,
    /// `global.rule_query_offset`.
    RuleQueryOffset,
    /// `otlp`.
    Otlp,
}

impl Section {
    /// The sections of the rule settings.
    pub const RULE_SETTINGS: [Self; 3] = [Self::ExternalLabels, Self::EvaluationInterval, Self::RuleQueryOffset];

    pub(super) fn all() -> impl Iterator<Item = Self> {
        Self::RULE_SETTINGS.into_iter().chain([Self::Otlp])
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::ExternalLabels => "external_labels",
            Self::EvaluationInterval => "evaluation_interval",
            Self::RuleQueryOffset => "rule_query_offset",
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
        let parent = &mut settings["global"];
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
}

impl Sections {
    /// Takes the sections of the file `path`.
    pub(super) fn read(config: &Config, path: &Path) -> Result<Self, FileError> {
        let globals = [
            (Section::ExternalLabels, (!config.external_labels.is_empty()).then(|| json!(config.external_labels))),
            (Section::EvaluationInterval, config.evaluation_interval_ms.map(|ms| json!(format_duration(ms)))),
            (Section::RuleQueryOffset, config.rule_query_offset_ms.map(|ms| json!(format_duration(ms)))),
        ];
        let rule_settings: BTreeMap<_, _> = globals.into_iter().filter_map(|(section, value)| Some((section, value?))).collect();
        let mut tree = json!({});
        rule_settings.iter().for_each(|(section, value)| section.set(&mut tree, Some(value)));
        Settings::parse(&tree.to_string()).map_err(|error| FileError::new(path, error))?;
        let otlp = config.otlp.as_ref().filter(|node| !node.is_null()).map(|node| {
            let settings = OtlpSettings::deserialize(&without_empty_entries(node)).map_err(|error| FileError::new(path, error))?;
            settings.validated().map_err(|error| FileError::new(path, format_args!("line {}: otlp: {error}", node.line)))
        });
        Ok(Self { rule_settings, otlp: otlp.transpose()? })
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

    /// Whether the sections contradict a command. Rule settings may leave a section out, unless they are meant to remove everything.
    pub(super) fn reverts(&self, command: &ServiceCommand) -> bool {
        match command {
            ServiceCommand::PutOtlp { settings } => self.otlp.as_ref().is_some_and(|own| own != settings),
            ServiceCommand::PutRuleSettings { text } => {
                let [asked, empty] = [text.as_deref().unwrap_or_default(), ""].map(|text| settings::text_to_json(text).unwrap_or_default());
                let duration = |value: &Value| parse_duration(value.as_str()?).ok();
                self.rule_settings.iter().any(|(section, own)| {
                    let value = &asked["global"][section.name()];
                    let is_same = value == own || duration(own).is_some_and(|ms| duration(value) == Some(ms));
                    asked == empty || (!is_same && *value != empty["global"][section.name()])
                })
            }
            _ => false,
        }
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

/// An entry without a value has its default.
fn without_empty_entries(node: &Node) -> Node {
    let Kind::Mapping(entries) = &node.kind else { return node.clone() };
    Node { line: node.line, kind: Kind::Mapping(entries.iter().filter(|entry| !entry.value.is_null()).cloned().collect()) }
}

#[cfg(test)]
mod tests;
