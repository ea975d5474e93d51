//! Reads lists of relabel rules.

use super::reader::{Reader, check_label_name, sections, texts};
use super::{Cause, ConfigError};
use crate::job::tenant;
use model::regex::Regex;
use relabel::compile::Fault;
use relabel::{Action, RelabelRule};
use relabel::{Relabel, RulesError};
use serde::Deserialize;
use yaml::section::Section;

const KEYS: &str = "source_labels separator regex modulus target_label replacement action";

/// Reads and compiles the rules below `key`. `is_legacy` restricts the label names that they set.
pub(super) fn rules(
    parent: &Section<'_>,
    key: &'static str,
    is_legacy: bool,
    reader: &mut Reader<'_>,
) -> Result<Vec<RelabelRule>, ConfigError> {
    let nodes = parent.list(key)?;
    reader.rule_count += nodes.len();
    if reader.is_tenant() && reader.rule_count > tenant::RULES_MAX {
        return Err(Cause::TooMany { what: "relabel rules", max: tenant::RULES_MAX }.at(parent.line_of(key)));
    }
    let mut rules = Vec::new();
    for (node, section) in nodes.iter().zip(sections(parent, key, &[KEYS])?) {
        section.ensure(!section.text_or("action", "replace")?.is_empty(), "action", "relabel action cannot be empty")?;
        for (line, name) in texts(&section, "source_labels")? {
            check_label_name("source label", &name, false).map_err(|cause| cause.at(line))?;
        }
        let rule = RelabelRule::deserialize(node).map_err(|error| yaml::Error { line: error.line.max(node.line), ..error })?;
        if is_legacy {
            check_legacy_name(&rule).map_err(|cause| cause.at(node.line))?;
        }
        rules.push(rule);
    }
    match Relabel::of_job(&rules) {
        Ok(_) => Ok(rules),
        Err(RulesError::Rule { number, fault }) => {
            // Prometheus reports an invalid pattern before the other faults of its rule.
            let fault = Regex::anchored(&rules[number - 1].regex).map_or_else(Fault::Regex, |_| fault);
            Err(Cause::Relabel { key, error: RulesError::Rule { number, fault } }.at(nodes[number - 1].line))
        }
        Err(error) => Err(Cause::Relabel { key, error }.at(parent.line_of(key))),
    }
}

fn check_legacy_name(rule: &RelabelRule) -> Result<(), Cause> {
    let (what, name) =
        if rule.action == Action::LabelMap { ("replacement", &rule.replacement) } else { ("target_label", &rule.target_label) };
    let is_unused = name.is_empty() || matches!(rule.action, Action::Keep | Action::Drop);
    if is_unused || matches!(rule.action, Action::Replace | Action::LabelMap) && is_legacy_template(name) {
        return Ok(());
    }
    check_label_name(what, name, true)
}

/// Returns whether the text is a legacy label name if each `$NAME` and `${NAME}` stands for a letter.
fn is_legacy_template(template: &str) -> bool {
    let is_word = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let is_reference = |text: &str| match text.strip_prefix('{').and_then(|text| text.split_once('}')) {
        Some((name, rest)) => !name.is_empty() && is_word(name) && is_word(rest),
        None => !text.is_empty() && is_word(text),
    };
    let mut parts = template.split('$');
    parts.next().is_some_and(|start| is_word(start) && !start.starts_with(|c: char| c.is_ascii_digit())) && parts.all(is_reference)
}
