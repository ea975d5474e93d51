//! `targets/relabel_steps`.

use super::{envelope, gather, redact};
use crate::ApiHandle;
use crate::http::error::ApiError;
use crate::http::params::Params;
use crate::prometheus::ruler::unavailable;
use crate::prometheus::status::only;
use api_types::targets::Step;
use model::labels::quote;
use query::federation::Federation;
use relabel::RelabelRule;
use scrape_config::LabelSet;
use scrape_config::target::relabel_steps;
use scraper::status::{Filter, PoolStatus};
use serde_json::{Value, json};

pub(super) async fn answer(node: &ApiHandle, workspaces: &Federation, params: &Params) -> Result<Vec<u8>, ApiError> {
    only(workspaces)?;
    let required = |name: &str| {
        Some(params.get(name)).filter(|text| !text.is_empty()).ok_or_else(|| ApiError::bad_data(format!("no {name} parameter provided")))
    };
    let (name, labels) = (required("scrapePool")?, required("labels")?);
    let labels: LabelSet = serde_json::from_str(labels).map_err(|error| ApiError::bad_data(format!("error parsing labels: {error}")))?;
    // The rules must see the labels as they were discovered, so those of a redacted target are looked up.
    let is_redacted = labels.values().any(|value| value.contains(redact::MASK));
    let filter = Filter { pool: Some(name.to_owned()), active: is_redacted, dropped: is_redacted, metadata: None };
    let pool = gather(node, workspaces, &filter).await?.pop().and_then(|mut seen| seen.status.pools.pop());
    let pool = pool.ok_or_else(|| ApiError::bad_data(format!("error retrieving scrape config: scrape pool {} not found", quote(name))))?;
    base::task::blocking(move || body(&pool, &labels)).await.map_err(unavailable)
}

fn body(pool: &PoolStatus, given: &LabelSet) -> Vec<u8> {
    let flow = redact::SecretFlow::of(&pool.job.relabel);
    let rule = |rule: &RelabelRule| shown_rule(rule, &flow);
    let mut known = pool.active.iter().map(|active| &active.target.discovered).chain(&pool.dropped);
    let discovered = known.find(|labels| labels.len() == given.len() && flow.discovered(labels) == *given).unwrap_or(given);
    let (rules, steps) = (&pool.job.relabel, relabel_steps(&pool.job, discovered));
    let secrets = redact::Secrets::of(steps.iter().map(|step| &step.output).chain([discovered]));
    let mut shown: Vec<_> = steps
        .iter()
        .map(|step| Step { rule: rule(&step.rule), output: flow.discovered(&secrets.hide(&step.output)), keep: step.is_kept })
        .collect();
    let mut warnings = Vec::new();
    if steps.last().is_some_and(|step| !step.is_kept) {
        shown.extend(rules.iter().skip(steps.len()).map(|unused| Step { rule: rule(unused), output: LabelSet::new(), keep: false }));
    } else if steps.len() < rules.len() {
        warnings.push(format!("only {} of {} steps are shown, because the labels are too large", steps.len(), rules.len()));
    }
    envelope(json!({"steps": shown}), &warnings)
}

/// A rule with its defaults, and without the empty fields that Prometheus omits.
fn shown_rule(rule: &RelabelRule, flow: &redact::SecretFlow) -> Value {
    let shown = |field: &str, text: &str| json!(if flow.hides_field(rule, field) { redact::MASK.to_owned() } else { redact::text(text) });
    let fields = [
        ("source_labels", json!(rule.source_labels)),
        ("separator", shown("separator", &rule.separator)),
        ("regex", shown("regex", &rule.regex)),
        ("modulus", json!(rule.modulus)),
        ("target_label", json!(rule.target_label)),
        ("replacement", shown("replacement", &rule.replacement)),
        ("action", json!(rule.action)),
    ];
    let empty = [json!([]), json!(""), json!(0)];
    fields.into_iter().filter(|(name, value)| ["separator", "regex", "replacement"].contains(name) || !empty.contains(value)).collect()
}
