//! Reads lists of target groups: `static_configs`, the files of file discovery, and the responses of HTTP discovery.

use super::TargetGroup;
use crate::LabelSet;
use crate::config::{ConfigError, labels, sections_of};
use crate::target::ADDRESS;
use serde::Deserialize;
use std::collections::BTreeMap;
use yaml::section::Section;

/// The keys of a group.
pub(crate) const KEYS: &str = "targets labels";

/// Why a text is not a list of target groups. Its `Display` form may quote the text.
#[derive(Debug, thiserror::Error)]
pub enum GroupsError {
    /// The encoding, the YAML syntax or a group in YAML is invalid.
    #[error(transparent)]
    Yaml(#[from] ConfigError),
    /// The JSON syntax or a type is invalid.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// A group in JSON is null or has a label without a name.
    #[error("target group {number} {problem}")]
    Group {
        /// Its position, from 1.
        number: usize,
        /// What is wrong.
        problem: &'static str,
    },
}

impl GroupsError {
    /// Describes the error without quoting the text, for users who may not read it.
    #[must_use]
    pub fn without_body(&self) -> String {
        const EXPECTED: &str = "expected a list of target groups, each with a list \"targets\" and optional \"labels\"";
        match self {
            Self::Yaml(ConfigError { line: 0, .. }) => EXPECTED.to_owned(),
            Self::Yaml(error) => format!("line {}: {EXPECTED}", error.line),
            Self::Json(error) => {
                format!("line {}, column {}: {}", error.line(), error.column(), if error.is_data() { EXPECTED } else { "invalid JSON" })
            }
            Self::Group { .. } => self.to_string(),
        }
    }
}

/// Prometheus also accepts the names of the fields capitalized, as Go programs write them.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a target group")]
struct JsonGroup {
    #[serde(alias = "Targets", alias = "TARGETS")]
    targets: Option<Vec<Option<String>>>,
    #[serde(alias = "Labels", alias = "LABELS")]
    labels: Option<BTreeMap<String, Option<String>>>,
}

/// Reads a list of target groups in JSON or YAML. The caller bounds the size of `bytes`.
///
/// # Errors
/// Prometheus would refuse the text.
pub fn parse_groups(bytes: &[u8], is_json: bool) -> Result<Vec<TargetGroup>, GroupsError> {
    if !is_json {
        return Ok(from_yaml(bytes)?);
    }
    let groups: Option<Vec<Option<JsonGroup>>> = serde_json::from_str(&yaml::decode(bytes).map_err(ConfigError::from)?)?;
    (1..)
        .zip(groups.unwrap_or_default())
        .map(|(number, group)| from_json(group).map_err(|problem| GroupsError::Group { number, problem }))
        .collect()
}

fn from_json(group: Option<JsonGroup>) -> Result<TargetGroup, &'static str> {
    let JsonGroup { targets, labels } = group.ok_or("is null")?;
    let labels: LabelSet = labels.into_iter().flatten().map(|(name, value)| (name, value.unwrap_or_default())).collect();
    if labels.contains_key("") {
        return Err("has a label without a name");
    }
    Ok(TargetGroup { targets: targets.into_iter().flatten().map(|address| target(address.unwrap_or_default())).collect(), labels })
}

fn from_yaml(bytes: &[u8]) -> Result<Vec<TargetGroup>, ConfigError> {
    let root = yaml::parse(bytes, yaml::Dialect::Configuration)?.root;
    let not_a_list = yaml::section::Cause::Violation { rule: "expected a list of target groups" };
    let items = root.as_list().ok_or(ConfigError { line: root.line, cause: not_a_list.into() })?;
    sections_of(items, "a list of target groups", &[KEYS])?.iter().map(group).collect()
}

/// Reads one group in YAML.
pub(crate) fn group(section: &Section<'_>) -> Result<TargetGroup, ConfigError> {
    Ok(TargetGroup { targets: section.text_list("targets")?.into_iter().map(target).collect(), labels: labels(section, "labels", false)? })
}

fn target(address: String) -> LabelSet {
    LabelSet::from([(ADDRESS.to_owned(), address)])
}
