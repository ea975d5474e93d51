//! The parameters of `GET /api/v1/rules`.

use crate::ApiHandle;
use crate::http::error::ApiError;
use crate::http::params::Params;
use crate::prometheus::query_api::matcher_sets;
use alerting::rules::{Rule, RuleKind};
use model::Matcher;
use model::labels::quote;
use ring::digest::{SHA256, digest};
use rules::evaluator::GroupId;
use std::collections::BTreeSet;

/// Which rules are listed. An empty set admits everything.
#[derive(Debug)]
pub(super) struct Filter {
    kind: Option<RuleKind>,
    files: BTreeSet<String>,
    groups: BTreeSet<String>,
    names: BTreeSet<String>,
    matcher_sets: Vec<Vec<Matcher>>,
    state: Option<&'static str>,
    health: Option<&'static str>,
    pub(super) has_alerts: bool,
    /// The most groups of a page.
    pub(super) limit: usize,
    pub(super) token: Option<String>,
}

/// Returns the token of the page that starts with this group. `workspace` is given if the request names several.
pub(super) fn page_token(workspace: Option<&str>, GroupId { namespace, name }: &GroupId) -> String {
    let workspace = workspace.map(|id| format!("{id};")).unwrap_or_default();
    hex::encode(digest(&SHA256, format!("{workspace}{namespace};{name}").as_bytes()))
}

impl Filter {
    pub(super) async fn read(node: &ApiHandle, params: &Params) -> Result<Self, ApiError> {
        let set = |name| params.all(name).map(str::to_owned).collect();
        let kind = choice(params, "type", &["alert", "record"])?;
        let excluded = choice(params, "exclude_alerts", &["1", "t", "true", "0", "f", "false"])?;
        let token = Some(params.get("group_next_token")).filter(|token| !token.is_empty());
        let limit = match params.get("group_limit") {
            "" if token.is_some() => {
                return Err(ApiError::bad_data("group_limit needs to be present in order to paginate over the groups"));
            }
            "" => usize::MAX,
            text => match text.parse::<i64>() {
                Ok(limit @ 1..) => usize::try_from(limit).unwrap_or(usize::MAX),
                Ok(_) => return Err(ApiError::bad_data("group_limit needs to be greater than 0")),
                Err(error) => return Err(ApiError::bad_data(format_args!("group_limit needs to be a valid number: {error}"))),
            },
        };
        Ok(Self {
            kind: kind.map(|kind| if kind == "alert" { RuleKind::Alerting } else { RuleKind::Recording }),
            files: set("file[]"),
            groups: set("rule_group[]"),
            names: set("rule_name[]"),
            matcher_sets: matcher_sets(node, &params.all("match[]").collect::<Vec<_>>()).await?,
            state: choice(params, "state", &["firing", "pending", "inactive", "unknown"])?,
            health: choice(params, "health", &["ok", "err", "unknown"])?,
            has_alerts: !matches!(excluded, Some("1" | "t" | "true")),
            limit,
            token: token.map(str::to_owned),
        })
    }

    pub(super) fn admits_file(&self, namespace: &str) -> bool {
        admits(&self.files, namespace)
    }

    pub(super) fn admits_group(&self, name: &str) -> bool {
        admits(&self.groups, name)
    }

    pub(super) fn admits_rule(&self, rule: &Rule) -> bool {
        let has_labels = || {
            let labels = rule.labels();
            let holds = |matcher: &Matcher| matcher.matches(labels.get(matcher.name.as_str()).copied().unwrap_or_default());
            self.matcher_sets.iter().any(|set| set.iter().all(holds))
        };
        self.kind.is_none_or(|kind| kind == rule.kind) && admits(&self.names, &rule.name) && (self.matcher_sets.is_empty() || has_labels())
    }

    pub(super) fn depends_on_status(&self) -> bool {
        self.state.is_some() || self.health.is_some()
    }

    /// `state` is none for a recording rule.
    pub(super) fn admits_status(&self, health: &str, state: Option<&str>) -> bool {
        self.health.is_none_or(|wanted| wanted == health) && self.state.is_none_or(|wanted| Some(wanted) == state)
    }
}

fn admits(set: &BTreeSet<String>, value: &str) -> bool {
    set.is_empty() || set.contains(value)
}

/// Reads a parameter that has one of a few values, in any case.
fn choice(params: &Params, name: &str, values: &[&'static str]) -> Result<Option<&'static str>, ApiError> {
    let given = params.get(name).to_lowercase();
    match values.iter().find(|value| **value == given) {
        None if !given.is_empty() => Err(ApiError::invalid_parameter(name, format_args!("not supported value {}", quote(&given)))),
        value => Ok(value.copied()),
    }
}
