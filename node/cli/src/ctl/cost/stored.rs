//! The generated rules of a workspace: reads them from its three kinds of rules, and writes them back beside the user's own.

use super::{CostError, Workspace, decode};
use crate::ctl::answer::field;
use crate::ctl::rules::namespace_path;
use crate::ctl::versioned::Tag;
use crate::ctl::{CtlError, read, read_confirmed};
use axum::http::{Method, StatusCode};
use base::client::escape;
use bytes::Bytes;
use meta::cost_plan::{DROPPED_METRICS_MAX, MarkError, PlannedMetric, PlannedMetrics, alternation};
use meta::ingest::IngestRecord;
use meta::retention::SELECTOR_BYTES_MAX;
use model::labels::{METRIC_NAME, quote};
use model::limits::SHORT_REGEX_BYTES_MAX;
use relabel::RelabelRule;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use yaml::print::quoted;

/// The namespace of generated recording rules. Each is alone in a group with its name.
pub(super) const NAMESPACE: &str = "cost-plan";

/// What the applied plans do, by metric name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Generated {
    pub(super) drops: PlannedMetrics,
    /// With the days to keep.
    pub(super) retention: BTreeMap<String, (u32, PlannedMetric)>,
    /// The expressions of recording rules.
    pub(super) records: BTreeMap<String, String>,
}

/// A retention rule as the API shows it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RetentionRule {
    selector: String,
    pub(super) days: u32,
    #[serde(default, skip_serializing_if = "PlannedMetrics::is_empty")]
    pub(super) cost_plan: PlannedMetrics,
    #[serde(skip_serializing)]
    pub(super) not_before: Option<String>,
    #[serde(skip_serializing)]
    pub(super) deleted_before: Option<String>,
}

#[derive(Deserialize)]
struct Group {
    name: String,
    #[serde(default)]
    rules: Vec<GroupRule>,
}

#[derive(Deserialize)]
struct GroupRule {
    #[serde(default)]
    record: String,
    expr: String,
}

/// The rules of a workspace at one time.
#[derive(Debug, Default)]
pub(super) struct Stored {
    pub(super) generated: Generated,
    pub(super) retention: Vec<RetentionRule>,
    /// The names of all groups in [`NAMESPACE`].
    pub(super) groups: BTreeSet<String>,
    ingest: IngestRecord,
    ingest_tag: Tag,
    retention_tag: Tag,
}

impl Stored {
    pub(super) async fn read(workspace: &Workspace<'_>) -> Result<Self, CtlError> {
        let (ingest, ingest_tag) = workspace.caller.get_tagged(&workspace.path("ingest-rules")).await?;
        let (retention, retention_tag) = workspace.caller.get_tagged(&workspace.path("retention-rules")).await?;
        // Every field of the record has a default.
        field::<Vec<Value>>(&ingest, "write_relabel_configs")?;
        let (ingest, retention): (IngestRecord, Vec<RetentionRule>) = (decode(&ingest)?, field(&retention, "rules")?);
        let mut generated = Generated { drops: ingest.cost_plan.clone(), ..Generated::default() };
        for rule in &retention {
            generated.retention.extend(rule.cost_plan.iter().map(|(name, metric)| (name.clone(), (rule.days, *metric))));
        }
        let mut groups = BTreeSet::new();
        for Group { name, rules } in read_groups(workspace).await? {
            if let [only] = &rules[..]
                && only.record == name
            {
                generated.records.insert(name.clone(), only.expr.trim().to_owned());
            }
            groups.insert(name);
        }
        Ok(Self { generated, retention, groups, ingest, ingest_tag, retention_tag })
    }

    /// Replaces the generated rules, and adds each change to `done`. Drops come last, because they alone lose samples at once.
    pub(super) async fn write(&self, workspace: &Workspace<'_>, wanted: &Generated, done: &mut Vec<String>) -> Result<(), CtlError> {
        let (caller, (retention, ingest)) = (&workspace.caller, self.lists(wanted)?);
        if let Some(body) = retention {
            caller.put_tagged(&workspace.path("retention-rules"), &body, &self.retention_tag).await?;
            done.push("the retention rules".to_owned());
        }
        let path = namespace_path(workspace.id, NAMESPACE);
        for (name, expr) in wanted.records.iter().filter(|(name, _)| !self.generated.records.contains_key(*name)) {
            let group = format!("name: {0}\nrules:\n- record: {0}\n  expr: {1}\n", quoted(name), quoted(expr));
            let response = caller.send_yaml(Method::POST, &path, group.into()).await?;
            read_confirmed(&response).map_err(|error| CtlError::Refused(format!("recording rule {name:?}: {error}")))?;
            done.push(format!("the recording rule {name:?}"));
        }
        if let Some(body) = ingest {
            caller.put_tagged(&workspace.path("ingest-rules"), &body, &self.ingest_tag).await?;
            done.push("the ingest rules".to_owned());
        }
        for name in self.generated.records.keys().filter(|name| !wanted.records.contains_key(*name)) {
            caller.ask_confirmed(Method::DELETE, &format!("{path}/{}", escape(name)), &[]).await?;
            done.push(format!("the recording rule {name:?}"));
        }
        Ok(())
    }

    /// Returns the new retention rules and ingest rules, each only if it changes.
    pub(super) fn lists(&self, wanted: &Generated) -> Result<(Option<Value>, Option<Value>), CtlError> {
        let check =
            |kind, count, count_max| if count > count_max { Err(CostError::TooManyRules { kind, count, count_max }) } else { Ok(()) };
        let mut retention: Vec<_> = self.retention.iter().filter(|rule| rule.cost_plan.is_empty()).cloned().collect();
        retention.extend(retention_rules(&wanted.retention));
        check("retention", retention.len(), meta::retention::RULES_MAX)?;
        let mut ingest = IngestRecord { cost_plan: wanted.drops.clone(), ..self.ingest.clone() };
        // The report has the names of stored series, so the generated rules must follow those that rename metrics.
        ingest.write_relabel_configs.retain(|rule| !rule.is_generated());
        ingest.write_relabel_configs.extend(drop_patterns(wanted.drops.keys()).into_iter().map(RelabelRule::generated));
        check("ingest", ingest.write_relabel_configs.len(), relabel::compile::RULES_MAX)?;
        if wanted.drops.len() > DROPPED_METRICS_MAX {
            return Err(CtlError::Refused(MarkError::TooMany.to_string()));
        }
        let retention = (wanted.retention != self.generated.retention).then(|| json!({"rules": retention}));
        Ok((retention, (wanted.drops != self.generated.drops).then(|| json!(ingest))))
    }
}

async fn read_groups(workspace: &Workspace<'_>) -> Result<Vec<Group>, CtlError> {
    let response = workspace.caller.send_yaml(Method::GET, &namespace_path(workspace.id, NAMESPACE), Bytes::new()).await?;
    if response.status() == StatusCode::NOT_FOUND {
        return Ok(Vec::new());
    }
    read(&response)?;
    let namespaces: BTreeMap<String, Vec<Group>> =
        yaml::from_slice(response.body()).map_err(|error| CostError::Response(error.to_string()))?;
    Ok(namespaces.into_values().flatten().collect())
}

/// Splits `names` into runs that take at most `bytes_max` with their separators. A longer name is alone in its run.
fn pack<'a>(names: impl IntoIterator<Item = &'a String>, bytes_max: usize, bytes_of: impl Fn(&str) -> usize) -> Vec<Vec<&'a str>> {
    let (mut runs, mut used): (Vec<Vec<&str>>, usize) = (Vec::new(), 0);
    for name in names {
        let bytes = bytes_of(name);
        match runs.last_mut().filter(|_| used + 1 + bytes <= bytes_max) {
            Some(run) => {
                run.push(name);
                used += 1 + bytes;
            }
            None => {
                runs.push(vec![name]);
                used = bytes;
            }
        }
    }
    runs
}

/// Returns regular expressions that together match exactly `names`, and that are short enough for any node's settings.
pub(super) fn drop_patterns<'a>(names: impl IntoIterator<Item = &'a String>) -> Vec<String> {
    pack(names, SHORT_REGEX_BYTES_MAX, |name| alternation([name]).len()).into_iter().map(alternation).collect()
}

fn retention_rules(metrics: &BTreeMap<String, (u32, PlannedMetric)>) -> Vec<RetentionRule> {
    let selector = |names: &[&str]| format!("{{{METRIC_NAME}=~{}}}", quote(&alternation(names.iter().copied())));
    let (frame_bytes, mut rules) = (selector(&[]).len(), Vec::new());
    // New metrics come last, so that the rules of the earlier ones keep their selectors and their progress.
    let mut ordered: Vec<_> = metrics.iter().map(|(name, (days, metric))| (*days, metric.since_ms == 0, metric.since_ms, name)).collect();
    ordered.sort_unstable();
    for same_days in ordered.chunk_by(|a, b| a.0 == b.0) {
        for names in pack(same_days.iter().map(|one| one.3), SELECTOR_BYTES_MAX - frame_bytes, |name| selector(&[name]).len() - frame_bytes)
        {
            let cost_plan = names.iter().map(|name| ((*name).to_owned(), metrics[*name].1)).collect();
            rules.push(RetentionRule { selector: selector(&names), days: same_days[0].0, cost_plan, ..RetentionRule::default() });
        }
    }
    rules
}

#[cfg(test)]
mod tests {
    use super::*;
    use meta::cost_plan::names_of;

    fn names(count: usize) -> impl Iterator<Item = String> {
        (0..count).map(|n| format!("größe.\"{n:05}\"|\n(seconds)"))
    }

    #[test]
    fn names_are_packed_within_the_limits_of_rules() {
        let drops: PlannedMetrics = names(1000).map(|name| (name, PlannedMetric::default())).collect();
        let patterns = drop_patterns(drops.keys());
        assert!(patterns.len() == 8 && patterns.iter().all(|pattern| pattern.len() <= SHORT_REGEX_BYTES_MAX), "{}", patterns.len());
        assert!(patterns.iter().flat_map(|pattern| names_of(pattern).unwrap()).eq(names(1000)));

        let mut retention: BTreeMap<_, _> =
            names(1000).map(|name| (name, (7, PlannedMetric { since_ms: 1, ..PlannedMetric::default() }))).collect();
        let rules = retention_rules(&retention);
        for rule in &rules {
            let matchers = promql::parse_selector(&rule.selector).unwrap();
            assert!(rule.selector.len() <= SELECTOR_BYTES_MAX && names_of(&matchers[0].value).unwrap().iter().eq(rule.cost_plan.keys()));
        }
        retention.insert("a".to_owned(), (7, PlannedMetric::default()));
        let kept = rules.iter().zip(retention_rules(&retention)).filter(|(old, new)| old.selector == new.selector);
        assert!(kept.count() >= rules.len() - 1);
    }

    #[test]
    fn the_users_rules_stay_and_count_against_the_limit() {
        let own = RetentionRule { selector: "own".to_owned(), days: 3, ..RetentionRule::default() };
        let stored = Stored { retention: vec![own; 15], ..Stored::default() };
        let wanted = |days: &[u32]| Generated {
            retention: names(2).zip(days).map(|(name, days)| (name, (*days, PlannedMetric::default()))).collect(),
            ..Generated::default()
        };
        let (retention, ingest) = stored.lists(&wanted(&[7, 7])).unwrap();
        assert_eq!((&retention.unwrap()["rules"][14], ingest), (&json!({"selector": "own", "days": 3}), None));
        assert!(stored.lists(&wanted(&[7, 8])).unwrap_err().to_string().contains("17 retention rules"));
    }
}
