//! The labels and annotations of alerts.

use super::{ALERT_NAME, AlertLoad, EvalError, Evaluation, Omissions, Rule, RuleKind, RuleState, Sample, SampleValue, Scope, Treatment};
use crate::LabelSet;
use crate::template::{Environment, Error, Functions, Limits, ParseError, Queries, Template, Value};
use model::Labels;
use model::labels::METRIC_NAME;
use std::cell::LazyCell;
use std::collections::{BTreeMap, HashSet};

/// Bytes of labels and annotations that a rule may add to its result in one evaluation.
pub(super) const ADDED_BYTES_MAX: usize = 128 << 20;
/// Bytes that a label or annotation takes besides its name and value.
const ENTRY_BYTES: usize = 64;
/// Steps that the labels of one evaluation share, and what each alert adds to them. The annotations share as many again.
const EVALUATION_STEPS: u64 = 5_000_000;
const STEPS_PER_ALERT: u64 = 1_000;

/// The value of a label or annotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Text {
    source: String,
    /// `None` if the value is used as written. Prometheus does not validate group labels, so their error appears on expansion.
    pub(super) template: Option<Result<Template, ParseError>>,
}

impl Text {
    /// Parses `source` if `template_name` is given.
    pub(super) fn new(source: &str, template_name: Option<&str>) -> Self {
        let template = template_name.filter(|_| source.contains("{{")).map(|name| Template::parse(name, source, Functions::Prometheus));
        Self { source: source.to_owned(), template }
    }
}

/// Labels or annotations by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Templates(pub(super) BTreeMap<String, Text>);

impl Templates {
    pub(super) fn sources(&self) -> impl Iterator<Item = (&str, &str)> {
        self.texts().map(|(name, text)| (name, text.source.as_str()))
    }

    fn texts(&self) -> impl Iterator<Item = (&str, &Text)> {
        self.0.iter().map(|(name, text)| (name.as_str(), text))
    }
}

impl Rule {
    /// Returns false if no template of the rule calls the function `query`.
    #[must_use]
    pub fn may_query(&self) -> bool {
        let mut texts = self.group_labels.texts().chain(self.labels.texts()).chain(self.annotations.texts());
        self.kind == RuleKind::Alerting && texts.any(|(_, text)| matches!(&text.template, Some(Ok(template)) if template.calls_query()))
    }

    /// Returns the rule without its annotations. Its alerts have the same labels.
    #[must_use]
    pub fn without_annotations(&self) -> Self {
        Self { annotations: Templates::default(), ..self.clone() }
    }

    /// Returns the rule without its labels and those of its group.
    #[must_use]
    pub fn without_labels(&self) -> Self {
        Self { group_labels: Templates::default().into(), labels: Templates::default(), ..self.clone() }
    }
}

/// A sample with the templates of its rule expanded.
pub(super) struct Expanded {
    pub(super) labels: Labels,
    pub(super) annotations: LabelSet,
    pub(super) value_bits: u64,
}

/// A sample with the labels of its alert.
struct Labelled<'r> {
    sample: &'r Sample,
    key: u64,
    labels: Labels,
}

/// Expands the templates of one evaluation.
pub(super) struct Expander<'a> {
    rule: &'a Rule,
    evaluation: &'a Evaluation<'a>,
    queries: Queries<'a>,
    steps_left: u64,
    bytes: usize,
    pub(super) failures: u64,
    pub(super) omissions: Omissions,
    /// The results that have no alert and get none, because their treatment is [`Treatment::Leave`].
    pub(super) left: usize,
}

impl<'a> Expander<'a> {
    pub(super) fn new(rule: &'a Rule, evaluation: &'a Evaluation<'a>) -> Self {
        Self {
            rule,
            evaluation,
            queries: Queries::new(evaluation.query),
            steps_left: 0,
            bytes: 0,
            failures: 0,
            omissions: Omissions::default(),
            left: 0,
        }
    }

    /// Returns the alerts of a query's result by key: those that `state` has, and as many others as fit.
    ///
    /// Labels identify an alert and decide its route. They are expanded first and have their own limits, so that no annotation can
    /// make them fail.
    pub(super) fn expand_all(
        &mut self,
        result: &[Sample],
        state: &RuleState,
        scope: &Scope<'_>,
    ) -> Result<BTreeMap<u64, Expanded>, EvalError> {
        let Evaluation { external_labels, external_url, .. } = *self.evaluation;
        let external_labels = LazyCell::new(|| Value::labels(external_labels));
        let data_of = |sample: &Sample| Value::alert_data(sample, &external_labels, external_url);
        let mut labelled = self.expand_labels(result, state, scope, &data_of)?;
        self.renew_limits(result.len());
        // The annotations of stored alerts get the room first.
        labelled.sort_by_key(|alert| state.get(alert.key).is_none());
        let rule = self.rule;
        let mut room = scope.load_max - state.load();
        let mut alerts = BTreeMap::new();
        for Labelled { sample, key, labels } in labelled {
            let counted_bytes = self.bytes;
            let texts = self.expand_each(rule.annotations.texts(), || data_of(sample))?;
            let mut annotations = LabelSet::from_pairs(texts.iter().map(|(name, value)| (*name, value.as_str())));
            let load = AlertLoad::of(&labels, &annotations);
            match state.get(key) {
                Some(stored) if stored.annotations == annotations => annotations = stored.annotations.clone(),
                Some(stored) if !self.omissions.take(&mut room, load - stored.load()) => {
                    self.bytes = counted_bytes;
                    self.omissions.annotations += 1;
                    annotations = stored.annotations.clone();
                }
                None if !self.omissions.take(&mut room, load) => {
                    self.bytes = counted_bytes;
                    self.omissions.alerts += 1;
                    continue;
                }
                _ => {}
            }
            let value_bits = if let SampleValue::Float(value) = sample.value { value.to_bits() } else { 0 };
            alerts.insert(key, Expanded { labels, annotations, value_bits });
        }
        Ok(alerts)
    }

    /// Leaves out the new alerts that do not fit even without their annotations. Of those, only the key takes memory.
    fn expand_labels<'r>(
        &mut self,
        result: &'r [Sample],
        state: &RuleState,
        scope: &Scope<'_>,
        data_of: &dyn Fn(&Sample) -> Value,
    ) -> Result<Vec<Labelled<'r>>, EvalError> {
        let rule = self.rule;
        let texts: BTreeMap<_, _> = rule.group_labels.texts().chain(rule.labels.texts()).collect();
        let no_annotations = LabelSet::default();
        let mut room = scope.load_max - state.load();
        let mut keys = HashSet::with_capacity(result.len());
        let mut labelled = Vec::new();
        self.renew_limits(result.len());
        for sample in result {
            let counted_bytes = self.bytes;
            let added = self.expand_each(texts.iter().map(|(name, text)| (*name, *text)), || data_of(sample))?;
            let kept = sample.labels.iter().filter(|(name, _)| *name != METRIC_NAME);
            let added = added.iter().map(|(name, value)| (*name, value.as_str()));
            let labels = super::merge_labels(kept.chain(added).chain([(ALERT_NAME, rule.name.as_str())]));
            self.count(rule.name.len())?;
            let key = super::group::hash(&labels);
            if !keys.insert(key) {
                return Err(EvalError::DuplicateAlerts);
            }
            if let Some(stored) = state.get(key) {
                labelled.push(Labelled { sample, key, labels: stored.labels.clone() });
            } else if (scope.treatment_of)(&labels) == Treatment::Leave {
                self.bytes = counted_bytes;
                self.left += 1;
            } else if self.omissions.take(&mut room, AlertLoad::of(&labels, &no_annotations)) {
                labelled.push(Labelled { sample, key, labels });
            } else {
                self.bytes = counted_bytes;
                self.omissions.alerts += 1;
            }
        }
        Ok(labelled)
    }

    fn renew_limits(&mut self, alerts: usize) {
        self.steps_left = EVALUATION_STEPS + STEPS_PER_ALERT * alerts as u64;
        self.queries.renew_limit();
    }

    fn expand_each(
        &mut self,
        texts: impl Iterator<Item = (&'a str, &'a Text)>,
        data: impl FnOnce() -> Value,
    ) -> Result<Vec<(&'a str, String)>, EvalError> {
        let data = LazyCell::new(data);
        texts.map(|(name, text)| self.expand(name, text, &|| Value::clone(&data)).map(|value| (name, value))).collect()
    }

    fn expand(&mut self, name: &str, text: &Text, data: &dyn Fn() -> Value) -> Result<String, EvalError> {
        let result = match &text.template {
            None => Ok(text.source.clone()),
            Some(Err(error)) => Err(Error::Parse(error.clone())),
            Some(Ok(template)) => {
                let Evaluation { time_ms, external_url, .. } = *self.evaluation;
                let limits = Limits { steps_max: Limits::RULE.steps_max.min(self.steps_left), ..Limits::RULE };
                let environment = Environment { shared: None, limits, now_ms: time_ms, external_url, query: Some(&self.queries) };
                let (result, steps) = template.execute(&data(), &environment);
                self.steps_left = self.steps_left.saturating_sub(steps);
                result
            }
        };
        let value = result.unwrap_or_else(|error| {
            self.failures += 1;
            let verb = if matches!(error, Error::Parse(_)) { "parsing" } else { "executing" };
            format!("<error expanding template: error {verb} template __alert_{}: {error}>", self.rule.name)
        });
        // An empty value counts as its template, which `ALERTS` has in its place.
        self.count(ENTRY_BYTES + name.len() + if value.is_empty() { text.source.len() } else { value.len() })?;
        Ok(value)
    }

    fn count(&mut self, bytes: usize) -> Result<(), EvalError> {
        self.bytes += bytes;
        if self.bytes > ADDED_BYTES_MAX { Err(EvalError::TooLarge { bytes_max: ADDED_BYTES_MAX }) } else { Ok(()) }
    }
}
