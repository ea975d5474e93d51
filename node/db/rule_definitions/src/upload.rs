//! Validates a rule file before it is stored, and enforces the limits of a workspace on the groups and rules of all its namespaces together.

use super::definition::{self, DefinitionError, LoadError};
use crate::RuleDefinitions;
use alerting::rules::{FILE_BYTES_MAX, RuleFile};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use meta::quotas::Quotas;
use std::collections::BTreeMap;

/// Alloy joins a prefix and the namespace, name and UID of a Kubernetes resource.
const NAME_BYTES_MAX: usize = 512;

/// A compiled rule takes about this much, and [`TEXT_COPIES`] times its text.
const RULE_BYTES: u64 = 1536;
const TEXT_COPIES: u64 = 4;
/// No rule is written in fewer bytes.
const RULE_TEXT_BYTES_MIN: u64 = 16;

/// Rule groups and rules.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Count {
    groups: u64,
    rules: u64,
    /// The estimated memory of the compiled rules.
    bytes: u64,
}

impl Count {
    fn add(&mut self, other: Self) {
        self.groups += other.groups;
        self.rules += other.rules;
        self.bytes += other.bytes;
    }
}

/// Why a rule file cannot be stored.
#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    /// An ARN cannot hold the name.
    #[error("1 to {NAME_BYTES_MAX} bytes, without control characters")]
    Name,
    /// The file is empty or too large.
    #[error("a rule file has 1 to {FILE_BYTES_MAX} bytes, but this one has {bytes}")]
    Size {
        /// Its size.
        bytes: usize,
    },
    /// promtool rejects the file.
    #[error(transparent)]
    Invalid(#[from] DefinitionError),
    /// The workspace would exceed a limit. The text is that of Cortex.
    #[error("per-user {what} limit (limit: {limit} actual: {actual}) exceeded")]
    Quota {
        /// What is counted.
        what: &'static str,
        /// The limit.
        limit: u64,
        /// The count with this file.
        actual: u64,
    },
    /// The file cannot be checked now.
    #[error(transparent)]
    Unavailable(#[from] LoadError),
}

/// Checks the name of a namespace.
///
/// # Errors
/// An ARN cannot hold the name.
pub fn check_name(name: &str) -> Result<(), UploadError> {
    if !(1..=NAME_BYTES_MAX).contains(&name.len()) || name.chars().any(char::is_control) {
        return Err(UploadError::Name);
    }
    Ok(())
}

/// Checks the size of a rule file.
///
/// # Errors
/// The file is empty or too large.
pub fn check_size(bytes: usize) -> Result<(), UploadError> {
    if (1..=FILE_BYTES_MAX).contains(&bytes) { Ok(()) } else { Err(UploadError::Size { bytes }) }
}

/// Validates a rule file, given in base64, for the namespace `name` of the workspace `id`, and returns it.
///
/// # Errors
/// See [`UploadError`].
pub async fn check(node: &RuleDefinitions, id: &str, name: &str, data: &str) -> Result<RuleFile, UploadError> {
    let file = parse(node, data).await?;
    check_quotas(node, id, BTreeMap::from([(name.to_owned(), Some(data.to_owned()))])).await?;
    Ok(file)
}

/// Validates the files of namespaces that change in one step, and returns their warnings. `None` removes a namespace.
///
/// # Errors
/// See [`UploadError`].
pub async fn check_together(
    node: &RuleDefinitions,
    id: &str,
    files: &BTreeMap<String, Option<String>>,
) -> Result<Vec<String>, UploadError> {
    let mut warnings = Vec::new();
    for data in files.values().flatten() {
        warnings.extend(parse(node, data).await?.warnings);
    }
    check_quotas(node, id, files.clone()).await?;
    Ok(warnings)
}

async fn parse(node: &RuleDefinitions, data: &str) -> Result<RuleFile, UploadError> {
    check_size(data.trim_end_matches('=').len() * 3 / 4)?;
    let (file, options) = (data.to_owned(), node.local.config().query.parser_options());
    Ok(node.local.compute(move || definition::parse(&file, options)).await.map_err(LoadError::from)??)
}

/// Refuses a definition that would bring the workspace beyond its limits; one that brings it nearer to them again passes.
async fn check_quotas(node: &RuleDefinitions, id: &str, files: BTreeMap<String, Option<String>>) -> Result<(), UploadError> {
    let Some(workspace) = node.metadata.view().workspace(id) else { return Ok(()) };
    let quotas = workspace.record.quotas.clone();
    let bytes_max = node.local.config().storage.memory_bytes;
    let stored_bytes: u64 = workspace.record.service.rules.values().map(|definition| definition.data.bytes() as u64).sum();
    let text_bytes = stored_bytes + files.values().flatten().map(|data| data.len() as u64).sum::<u64>();
    let must_fit = text_bytes * (RULE_BYTES / RULE_TEXT_BYTES_MIN + TEXT_COPIES) <= bytes_max;
    if quotas.max_rule_groups.is_none() && quotas.max_rules.is_none() && must_fit {
        return Ok(());
    }
    let mut known = BTreeMap::new();
    for (other, definition) in &workspace.record.service.rules {
        known.insert(other.clone(), node.metadata.fetch(definition).await.map_err(LoadError::from)?.data);
    }
    let counted = node.local.compute(move || before_and_after(&known, &files));
    let (before, after) = counted.await.map_err(LoadError::from)?;
    exceeded(&quotas, bytes_max, before, after).map_or(Ok(()), Err)
}

/// What all definitions hold before and after `files` replace or remove those of their names.
fn before_and_after(known: &BTreeMap<String, String>, files: &BTreeMap<String, Option<String>>) -> (Count, Count) {
    let (mut before, mut after) = (Count::default(), Count::default());
    files.values().flatten().for_each(|data| after.add(count(data)));
    for (other, definition) in known {
        let of = count(definition);
        before.add(of);
        if !files.contains_key(other) {
            after.add(of);
        }
    }
    (before, after)
}

/// What a definition holds, in base64: it was YAML when it was taken.
fn count(data: &str) -> Count {
    let bytes = STANDARD.decode(data).unwrap_or_default();
    let Ok(document) = yaml::parse(&bytes, yaml::Dialect::Standard) else { return Count::default() };
    let groups = document.root.get("groups").and_then(yaml::Node::as_list).unwrap_or_default();
    let rules = groups.iter().filter_map(|group| group.get("rules")?.as_list()).map(<[_]>::len).sum::<usize>();
    Count { groups: groups.len() as u64, rules: rules as u64, bytes: rules as u64 * RULE_BYTES + bytes.len() as u64 * TEXT_COPIES }
}

/// Returns the limit that is exceeded.
fn exceeded(quotas: &Quotas, bytes_max: u64, before: Count, after: Count) -> Option<UploadError> {
    let limits = [
        ("rule groups", quotas.max_rule_groups, before.groups, after.groups),
        ("rules", quotas.max_rules, before.rules, after.rules),
        ("rule memory (--storage.memory)", Some(bytes_max), before.bytes, after.bytes),
    ];
    limits.into_iter().find_map(|(what, limit, before, after)| {
        let limit = limit.filter(|limit| after > *limit && after > before)?;
        Some(UploadError::Quota { what, limit, actual: after })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn definition(groups: &[usize]) -> String {
        let group = |rules: &usize| format!("- name: g\n  rules: [{}]\n", vec!["{record: a, expr: b}"; *rules].join(", "));
        STANDARD.encode(format!("groups:\n{}", groups.iter().map(group).collect::<String>()))
    }

    #[test]
    fn rules_of_all_definitions_count_together_and_one_that_shrinks_them_passes() {
        let known = BTreeMap::from([("a".to_owned(), definition(&[3, 2])), ("b".to_owned(), definition(&[1]))]);
        let (before, after) = before_and_after(&known, &BTreeMap::from([("b".to_owned(), Some(definition(&[1, 1])))]));
        assert_eq!([before.groups, before.rules, after.groups, after.rules], [3, 6, 4, 7]);
        assert!(exceeded(&Quotas::default(), after.bytes - 1, before, after).unwrap().to_string().contains("--storage.memory"));
        let exceeded = |quotas: &Quotas, before, after| exceeded(quotas, u64::MAX, before, after).map(|error| error.to_string());
        let limits = |max_rule_groups, max_rules| Quotas { max_rule_groups, max_rules, ..Quotas::default() };
        assert_eq!(exceeded(&limits(Some(4), Some(7)), before, after), None);
        let text = exceeded(&limits(Some(4), Some(6)), before, after);
        assert_eq!(text.as_deref(), Some("per-user rules limit (limit: 6 actual: 7) exceeded"));
        assert!(exceeded(&limits(Some(3), None), before, after).unwrap().contains("rule groups limit (limit: 3 actual: 4)"));
        assert_eq!(exceeded(&limits(Some(1), Some(1)), after, before), None, "fewer than before");
        assert_eq!(count(&STANDARD.encode("a: 1")), Count { bytes: 4 * TEXT_COPIES, ..Count::default() });
    }
}
