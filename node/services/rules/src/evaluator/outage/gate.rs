//! Collects what the plan of a rule group depends on: the surveys of its selectors, and the progress of other groups.

use super::catalog::{CatalogRule, RuleCatalog};
use super::cursors::RuleCursors;
use super::fallback::FallbackReader;
use super::inputs::RuleInput;
use super::missing::ReadTimes;
use super::monitor::Stoppage;
use super::needs::{Need, RuleNeeds};
use super::plan::{GroupPlan, GroupPosition, plan};
use super::surveys::{SurveyRequest, SurveySelector, selector_text};
use super::{Outage, REPLAY_MS_MAX, RESCRAPE_MS_MAX, Recovery, SILENCE_MS_MAX, WAIT_MS_MAX};
use crate::RulesHandle;
use crate::evaluator::scheduler::Assignment;
use crate::evaluator::slots::Schedule;
use crate::evaluator::sources;
use crate::evaluator::state::{Cursor, GroupId};
use crate::group::Leader;
use alerting::rules::{AlertState, Rule, RuleKind};
use db_client::CallError;
use db_client::query::QueryScope;
use model::labels::METRIC_NAME;
use model::time::millis;
use model::{MatchOp, Matcher, Timestamp};
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::Instant;

/// How long the surveys of all its selectors may delay a group.
const SURVEYS_TIMEOUT: Duration = Duration::from_secs(20);
/// Selects one series of each scraped target and of each OpenTelemetry resource.
static TARGETS: LazyLock<Vec<Matcher>> = LazyLock::new(|| Vec::from_iter(Matcher::new(METRIC_NAME, MatchOp::Regex, "up|target_info")));

/// One rule group.
pub(crate) struct Gate<'a> {
    pub(crate) node: &'a RulesHandle,
    pub(crate) leader: &'a Leader,
    pub(crate) outages: &'a [Outage],
    pub(crate) id: &'a GroupId,
    pub(crate) revision: u64,
    pub(crate) assignment: &'a Assignment,
}

/// What a rule means to a group that has fallen back.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RuleRole {
    pub(crate) has_inputs: bool,
    /// Whether an alert depends on its results.
    pub(crate) feeds_alerts: bool,
}

/// What a slot of a group that has fallen back is evaluated with.
#[derive(Debug)]
pub(crate) struct FallbackInputs<'a> {
    pub(crate) reader: FallbackReader<'a>,
    /// By the index of the rule.
    pub(crate) roles: Vec<RuleRole>,
    /// The other groups whose results it reads.
    pub(crate) producers: BTreeMap<GroupId, Schedule>,
}

impl<'a> Gate<'a> {
    pub(crate) async fn fallback(&self, stoppage: Stoppage, slot: Cursor) -> Result<FallbackInputs<'a>, CallError> {
        let workspace = self.node.metadata.view().workspace(self.leader.workspace()).ok_or(CallError::NotAssigned)?;
        let catalog = self.catalog().await?;
        let numbers = catalog.rules_of(self.id);
        let role = |number: usize| RuleRole {
            has_inputs: !catalog.rules[number].inputs.is_empty(),
            feeds_alerts: catalog.feeding_alerts.contains(&number),
        };
        let roles = numbers.clone().map(role).collect();
        let read = catalog.rules[numbers].iter().flat_map(|rule| &rule.producers).map(|number| &catalog.rules[*number]);
        let producers = read.filter(|rule| rule.group != *self.id).map(|rule| (rule.group.clone(), rule.schedule)).collect();
        let health = self.node.peers.health();
        let processes = health.process_starts().into_iter().filter(|(store, _)| health.is_reachable(*store)).collect();
        self.recovery().fallback.lock().note_processes(processes, self.leader.now()?);
        let pending_ms = self.leader.read(|state| state.evaluator.oldest_pending_ms());
        let alive_ms = pending_ms.max(self.outages.first().map(|first| first.start_ms)).unwrap_or(stoppage.start_ms).min(stoppage.start_ms);
        let times = ReadTimes { outage_ms: stoppage.start_ms, alive_ms, end_ms: slot.sample_ms() };
        let reader = FallbackReader {
            node: self.node,
            workspace,
            recovery: &self.leader.evaluator().recovery,
            copy: self.leader.copy(),
            catalog,
            times,
            current_targets: OnceCell::new(),
        };
        Ok(FallbackInputs { reader, roles, producers })
    }

    /// Plans the next pass, and tells the other groups how far the rules of this one are.
    pub(crate) async fn plan(&self, cursors: &Arc<RuleCursors>, position: GroupPosition) -> Result<GroupPlan, CallError> {
        let catalog = self.catalog().await?;
        let scope = self.scope().filter(|_| !self.outages.is_empty());
        let deadline = Instant::now() + SURVEYS_TIMEOUT;
        let has_fallen_back = || self.recovery().fallback.lock().has_happened;
        let awaits_scrapes = has_fallen_back() && self.outages.last().is_some_and(|last| position.now_ms < last.end_ms + RESCRAPE_MS_MAX);
        let (node, outages) = (self.node, self.outages);
        let request = scope.map(|scope| SurveyRequest { node, scope, outages, catalog: Arc::clone(&catalog), deadline, awaits_scrapes });
        let numbers = catalog.rules_of(self.id);
        let mut rules = Vec::new();
        for (number, definition) in numbers.clone().zip(&self.assignment.group.definition.rules) {
            let rule = &catalog.rules[number];
            let producers = rule.producers.iter().filter(|producer| numbers.contains(producer)).map(|producer| producer - numbers.start);
            let starts = rule.inputs.iter().map(|input| input.window.start_ms.saturating_sub(rule.schedule.query_offset_ms));
            let mut needs = RuleNeeds {
                key: rule.key,
                is_alert: definition.kind == RuleKind::Alerting,
                has_scopes: definition.kind == RuleKind::Alerting && keeps_target_labels(definition),
                for_ms: definition.for_ms,
                reach_ms: starts.min().unwrap_or(0).saturating_neg(),
                producers: producers.collect(),
                ..RuleNeeds::default()
            };
            if let Some(request) = &request {
                self.survey(request, number, &mut needs).await?;
            }
            rules.push(needs);
        }
        // The surveys take time, in which other groups go on, and a copy can hand over.
        let now_ms = self.leader.now()?;
        for (needs, rule) in rules.iter_mut().zip(&catalog.rules[numbers]) {
            let foreign = rule.producers.iter().map(|producer| &catalog.rules[*producer]).filter(|producer| producer.group != *self.id);
            needs.has_fallen_back = has_fallen_back();
            needs.foreign_next_ms = foreign.filter_map(|producer| self.next_slot_ms(producer, now_ms)).min();
        }
        let cursors = Arc::clone(cursors);
        let outages = self.outages.to_vec();
        let work = move || plan(&rules, &cursors, &outages, &GroupPosition { now_ms, ..position });
        let mut planned = self.node.local.compute(work).await.map_err(CallError::unavailable)?;
        self.recovery().publish(self.id, std::mem::take(&mut planned.next_ms));
        Ok(planned)
    }

    /// Returns the indexes of the rules whose results for a slot depend on samples from before a time, if one is given.
    pub(crate) async fn rules_reading_before(&self, slot: Cursor, time_ms: Option<Timestamp>) -> Result<Vec<usize>, CallError> {
        let Some(time_ms) = time_ms else { return Ok(Vec::new()) };
        let catalog = self.catalog().await?;
        let age_ms = slot.sample_ms().saturating_sub(time_ms);
        let rules = catalog.rules_of(self.id).enumerate();
        Ok(rules.filter(|(_, number)| catalog.reads_older_than(*number, age_ms)).map(|(index, _)| index).collect())
    }

    fn recovery(&self) -> &Recovery {
        &self.leader.evaluator().recovery
    }

    /// Returns `None` if the group may not read its sources. Its rules then fail.
    fn scope(&self) -> Option<QueryScope> {
        let workspace = self.node.metadata.view().workspace(self.leader.workspace())?;
        let sources = sources::of(self.node, &workspace, &self.id.namespace, &self.assignment.group.definition).ok()?;
        Some(QueryScope { workspace, sources, barriers: None })
    }

    async fn catalog(&self) -> Result<Arc<RuleCatalog>, CallError> {
        let mut cached = self.recovery().catalog.lock().await;
        if let Some(catalog) = cached.clone().filter(|catalog| catalog.revision == self.revision) {
            return Ok(catalog);
        }
        let revision = self.revision;
        let groups = self.leader.evaluator().assignments(revision).ok_or_else(|| CallError::unavailable("the rules have changed"))?;
        self.recovery().next_slots.lock().retain(|id, _| groups.contains_key(id));
        let workspace = self.leader.workspace().to_owned();
        let lookback_ms = millis(self.node.local.config().query.lookback_delta);
        let catalog = self.node.local.compute(move || RuleCatalog::new(&workspace, revision, &groups, lookback_ms)).await;
        Ok(Arc::clone(cached.insert(Arc::new(catalog.map_err(CallError::unavailable)?))))
    }

    /// Returns the next slot of a rule of another group, if an outage has left it behind.
    fn next_slot_ms(&self, rule: &CatalogRule, now_ms: Timestamp) -> Option<Timestamp> {
        let end_ms = self.outages.last().map(|outage| outage.end_ms).filter(|end_ms| now_ms < end_ms + WAIT_MS_MAX + REPLAY_MS_MAX)?;
        let published = self.recovery().next_slots.lock().get(&rule.group).and_then(|rules| rules.get(&rule.key).copied());
        published.or_else(|| {
            self.leader.read(|state| {
                let group = state.evaluator.group(&rule.group)?;
                let stored_ms = group.waiting.get(&rule.key).map(|evaluated_ms| evaluated_ms + group.cursor.interval_ms);
                let next_ms = rule.schedule.next(group.cursor, now_ms, false).0.slot_ms;
                stored_ms.or((next_ms <= end_ms + SILENCE_MS_MAX).then_some(next_ms))
            })
        })
    }

    /// Adds the surveys of a rule's selectors, and of those of the rules whose results it reads.
    async fn survey(&self, request: &SurveyRequest<'_>, number: usize, needs: &mut RuleNeeds) -> Result<(), CallError> {
        let rule = &request.catalog.rules[number];
        for source in request.catalog.sources_of(number) {
            let reader = &request.catalog.rules[source];
            for input in &reader.inputs {
                let need = self.need(request, reader, input, false).await?;
                needs.needs.push(Need { producer: (source != number).then_some(reader.schedule), ..need });
            }
        }
        // A backlog can bring the first series of a rule. Until then, the rule has nothing that a wait for the targets could delay.
        let is_empty = |needs: &RuleNeeds| needs.needs.iter().all(|need| need.survey.targets == 0);
        let state = self.leader.read(|state| Some(state.evaluator.group(self.id)?.rules.get(&rule.key)?.alerts.0.state()));
        let is_quiet = state.is_none_or(|state| state == AlertState::Inactive);
        if !(is_quiet && rule.needs_series && rule.producers.is_empty() && is_empty(needs)) {
            return Ok(());
        }
        for input in &rule.inputs {
            let of_targets = input.matchers.iter().filter(|matcher| matches!(matcher.name.as_str(), "job" | "instance"));
            let targets = RuleInput { matchers: TARGETS.iter().chain(of_targets).cloned().collect(), window: input.window };
            needs.targets.push(self.need(request, rule, &targets, false).await?);
        }
        if needs.targets.iter().any(|need| !need.survey.awaited.is_empty()) {
            for (need, input) in needs.needs.iter_mut().zip(&rule.inputs) {
                *need = self.need(request, rule, input, true).await?;
            }
        }
        if !is_empty(needs) {
            needs.targets.clear();
        }
        Ok(())
    }

    async fn need(&self, request: &SurveyRequest<'_>, rule: &CatalogRule, input: &RuleInput, may_grow: bool) -> Result<Need, CallError> {
        let window = input.window.shifted(-rule.schedule.query_offset_ms);
        let selector = SurveySelector { matchers: &input.matchers, offset_ms: window.end_ms.saturating_neg(), may_grow };
        let survey = self.recovery().surveys.get(request, selector).await?;
        Ok(Need { selector: selector_text(&input.matchers).into(), survey, window, producer: None })
    }
}

/// Whether the labels of a rule leave `job` and `instance` as they are.
pub(crate) fn keeps_target_labels(rule: &Rule) -> bool {
    let labels = rule.labels();
    ["job", "instance"].iter().all(|name| labels.get(name).is_none_or(|text| text.replace(' ', "") == format!("{{{{$labels.{name}}}}}")))
}
