//! Namespaces, parsed once per version.

use super::settings::Settings;
use crate::RuleDefinitions;
use alerting::rules::{FileErrors, Rule, RuleFile, RuleGroup, RuleKind, parse_file};
use base::compute::ComputeError;
use base::config::Config;
use base::scope::{TENANT_LABEL, WORKSPACE_LABEL};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use db_client::ContentUnavailable;
use meta::service::{Definition, DefinitionVersion};
use model::time::millis;
use promql::ast::Expr;
use promql::{Options, Plan, QueryParams};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Shorter intervals are raised to this one: each slot costs a log entry.
const INTERVAL_MS_MIN: i64 = 100;
/// In a larger group every rule counts as reading the one before it, because finding dependencies takes quadratic time.
const ANALYZED_RULES_MAX: usize = 1000;
/// The most bytes of an [`Output`]'s name, and of its labels. Outputs are replicated.
const OUTPUT_NAME_BYTES_MAX: usize = 16 << 10;
const OUTPUT_LABELS_BYTES_MAX: usize = 256;

/// Why a namespace is not valid.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DefinitionError {
    /// The data is not base64.
    #[error("{0}")]
    Base64(#[from] base64::DecodeError),
    /// The data is not a rule file.
    #[error("{0}")]
    File(FileErrors),
    /// An expression does not parse.
    #[error("{0}")]
    Expr(#[from] promql::ParseErrors),
}

/// Why a stored namespace cannot be loaded now.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// Its content cannot be fetched.
    #[error(transparent)]
    Content(#[from] ContentUnavailable),
    /// The query threads are overloaded.
    #[error(transparent)]
    Compute(#[from] ComputeError),
}

/// A namespace that was parsed, or the reason why it is not valid.
pub type Loaded = Result<Arc<Namespace>, DefinitionError>;

/// A valid namespace.
#[derive(Debug)]
pub struct Namespace {
    /// Its groups by name.
    pub groups: BTreeMap<String, Arc<Group>>,
    /// Their names in the order of the file.
    pub order: Vec<String>,
}

/// A rule group that is ready to be evaluated.
#[derive(Debug)]
pub struct Group {
    /// The group as it was written.
    pub definition: RuleGroup,
    /// `compiled[i]` belongs to `definition.rules[i]`.
    pub compiled: Vec<CompiledRule>,
    /// The indexes of the rules by [depth](RuleGroup::depths).
    pub stages: Vec<Vec<usize>>,
}

/// What is derived from a rule.
#[derive(Debug)]
pub struct CompiledRule {
    /// Identifies the rule's alerts across edits of the group.
    pub key: u64,
    /// The parsed expression.
    pub expr: Expr,
    /// Its text.
    pub text: Arc<str>,
    /// The series that the rule writes.
    pub output: Output,
}

/// Describes the series that one rule writes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Output {
    /// The name of the metric, or of the alert.
    pub name: String,
    /// Whether the series are those of `ALERTS` and `ALERTS_FOR_STATE`.
    pub is_alert: bool,
    /// Labels that all the series have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
}

/// Checks an expression of a rule.
///
/// # Errors
/// The message of the parser.
pub fn check_expr(text: &str, options: Options) -> Result<(), String> {
    promql::parse_with(text, options).map(drop).map_err(|error| error.to_string())
}

/// Reads and validates a rule file that is given in base64. Takes too long for the reactor.
///
/// # Errors
/// promtool rejects the file.
pub fn parse(data: &str, options: Options) -> Result<RuleFile, DefinitionError> {
    parse_bytes(&STANDARD.decode(data)?, options)
}

/// As [`parse`], for the bytes of a file.
///
/// # Errors
/// promtool rejects the file.
pub fn parse_bytes(bytes: &[u8], options: Options) -> Result<RuleFile, DefinitionError> {
    parse_file(bytes, &|text| check_expr(text, options)).map_err(DefinitionError::File)
}

/// Returns a stored namespace from this node's cache, and fetches and parses it first if it is not there.
///
/// # Errors
/// See [`LoadError`].
pub async fn load(node: &RuleDefinitions, workspace: &str, name: &str, stored: &Definition) -> Result<Loaded, LoadError> {
    let cell = node.cache.namespace(workspace, name, DefinitionVersion::from(stored));
    let compile = || async move {
        let (data, options) = (node.metadata.fetch(stored).await?.data, node.local.config().query.parser_options());
        Ok::<_, LoadError>(node.local.compute(move || Namespace::compile(&data, options).map(Arc::new)).await?)
    };
    cell.get_or_try_init(compile).await.cloned()
}

impl Namespace {
    fn compile(data: &str, options: Options) -> Result<Self, DefinitionError> {
        let named = |group: RuleGroup| Ok((group.name.clone(), Arc::new(Group::compile(group, options)?)));
        let groups = parse(data, options)?.groups;
        let order = groups.iter().map(|group| group.name.clone()).collect();
        groups.into_iter().map(named).collect::<Result<_, _>>().map(|groups| Self { groups, order })
    }
}

impl Group {
    /// Parses the expressions of a group, and orders its rules.
    ///
    /// # Errors
    /// An expression does not parse.
    pub fn compile(definition: RuleGroup, options: Options) -> Result<Self, DefinitionError> {
        let mut exprs = definition.rules.iter().map(|rule| promql::parse_with(&rule.expr, options)).collect::<Result<Vec<_>, _>>()?;
        if !definition.mimir.source_tenants.is_empty() {
            exprs.iter_mut().for_each(resolve_workspace_label);
        }
        let selectors = |expr: &Expr| {
            let plan = Plan::new(expr, QueryParams::instant(0));
            plan.map_or_else(|_| vec![Vec::new()], |plan| plan.fragments().iter().map(|select| select.matchers.clone()).collect())
        };
        let depths = match exprs.len() {
            ..=ANALYZED_RULES_MAX => definition.depths(&exprs.iter().map(selectors).collect::<Vec<_>>()),
            count => (0..count).collect(),
        };
        let mut stages = vec![Vec::new(); depths.iter().max().map_or(0, |deepest| deepest + 1)];
        depths.into_iter().enumerate().for_each(|(index, depth)| stages[depth].push(index));
        let derived = definition.rules.iter().zip(definition.rule_keys()).zip(exprs);
        let compiled =
            derived.map(|((rule, key), expr)| CompiledRule { key, expr, text: rule.expr.as_str().into(), output: output_of(rule) });
        Ok(Self { compiled: compiled.collect(), definition, stages })
    }

    /// Returns the rules in their order.
    pub fn rules(&self) -> impl Iterator<Item = (&Rule, &CompiledRule)> {
        self.definition.rules.iter().zip(&self.compiled)
    }

    /// Returns the time between two evaluations.
    #[must_use]
    pub fn interval_ms(&self, settings: &Settings, config: &Config) -> i64 {
        interval_ms(&self.definition, settings, config)
    }
}

/// Lets an expression that reads `source_tenants` use the label by which queries tell workspaces apart.
pub fn resolve_workspace_label(expr: &mut Expr) {
    expr.rename_label(WORKSPACE_LABEL, TENANT_LABEL);
}

/// Returns the interval at which a group is evaluated.
#[must_use]
pub fn interval_ms(group: &RuleGroup, settings: &Settings, config: &Config) -> i64 {
    group.interval_ms.or(settings.evaluation_interval_ms).unwrap_or(millis(config.rules.evaluation_interval)).max(INTERVAL_MS_MIN)
}

fn output_of(rule: &Rule) -> Output {
    let is_alert = rule.kind == RuleKind::Alerting;
    let is_constant = |(name, value): &(&str, &str)| !is_alert || !(value.contains("{{") || matches!(*name, "alertname" | "alertstate"));
    let mut room = OUTPUT_LABELS_BYTES_MAX;
    let fits = |(name, value): &(&str, &str)| room.checked_sub(name.len() + value.len()).map(|left| room = left).is_some();
    let labels = rule.labels().into_iter().filter(is_constant).filter(fits).map(|(name, value)| (name.to_owned(), value.to_owned()));
    Output { name: rule.name[..rule.name.floor_char_boundary(OUTPUT_NAME_BYTES_MAX)].to_owned(), is_alert, labels: labels.collect() }
}

/// Compiles the group `g` with `rules`, which are the items of a YAML flow sequence.
///
/// # Panics
/// The rules are not valid.
#[cfg(any(test, feature = "test-util"))]
#[must_use]
pub fn test_group(rules: &str) -> Arc<Group> {
    let file = STANDARD.encode(format!("groups: [{{name: g, rules: [{rules}]}}]"));
    Arc::clone(&Namespace::compile(&file, Options::default()).expect("the rules are valid").groups["g"])
}

#[cfg(test)]
mod tests {
    use super::test_group as group;
    use super::*;

    #[test]
    fn a_rule_is_in_a_later_stage_than_the_rules_that_it_can_read() {
        let group = group(
            "{record: a, expr: up}, {alert: B, expr: up}, {record: c, expr: 'rate(a[5m:])'}, {record: d, expr: ALERTS}, \
             {record: e, expr: 'count({job=\"x\"})'}",
        );
        assert_eq!(group.stages, [vec![0, 1], vec![2, 3], vec![4]]);
    }

    #[test]
    fn a_rule_overtakes_only_rules_that_cannot_notice() {
        let stages = |third: &str| group(&format!("{{record: a, expr: up}}, {{record: b, expr: a + c}}, {third}")).stages.clone();
        assert_eq!(stages("{record: d, expr: up}"), [vec![0, 2], vec![1]]);
        assert_eq!(stages("{record: c, expr: up}"), [vec![0], vec![1, 2]]);
        assert_eq!(stages("{record: b, expr: up}"), [vec![0], vec![1, 2]]);
    }

    #[test]
    fn an_output_has_only_the_labels_that_are_constant() {
        let group = group("{alert: A, expr: up, labels: {severity: page, value: '{{ $value }}', alertname: other}}");
        assert_eq!(group.compiled[0].output.labels, BTreeMap::from([("severity".to_owned(), "page".to_owned())]));
    }
}
