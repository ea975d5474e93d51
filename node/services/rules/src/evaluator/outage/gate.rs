//! Decides whether a slot waits for samples, and which of its rules are skipped.

use super::catalog::{CatalogRule, RuleCatalog, metric_of};
use super::inputs::{InputWindow, RuleInput};
use super::survey::{Arrival, LIVE_MS, Survey};
use super::surveys::{SurveyRequest, selector_text};
use super::{MEMORY_MS, Outage, Recovery, RuleGaps, SampleGap, WAIT_MS_MAX};
use crate::RulesHandle;
use crate::evaluator::scheduler::Assignment;
use crate::evaluator::sources;
use crate::evaluator::state::{Cursor, GroupId};
use crate::group::Leader;
use db_client::CallError;
use db_client::query::QueryScope;
use model::labels::METRIC_NAME;
use model::time::{format_time, millis};
use model::{MatchOp, Matcher, Timestamp};
use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

/// The time that groups have to replay their slots in order, after the longest wait.
const REPLAY_MS_MAX: i64 = 60_000;
/// A slot counts as replayed if the next one has been due for this long.
const REPLAY_AGE_MS: i64 = 10_000;

/// Selects one series of each scraped target and of each OpenTelemetry resource.
static TARGETS: LazyLock<Vec<Matcher>> = LazyLock::new(|| Vec::from_iter(Matcher::new(METRIC_NAME, MatchOp::Regex, "up|target_info")));

/// How a slot is evaluated.
#[derive(Debug, Default)]
pub(crate) struct SlotPlan {
    /// The indexes of the rules that are skipped.
    pub(crate) skipped: BTreeSet<usize>,
    /// The time of the preceding slots that an outage has cost the whole group.
    pub(crate) missed_ms: i64,
    /// The gaps of the group's rules, including this slot.
    pub(crate) gaps: RuleGaps,
    /// Whether groups still wait for each other.
    is_recovering: bool,
    pub(crate) is_replay: bool,
}

/// Why a slot is not evaluated yet.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SlotWait {
    #[error(
        "waiting after an outage for the samples of {selector}: {}; {}",
        missing_text(*behind, *live),
        end_text(*deadline_ms, *limit_ms)
    )]
    Samples { selector: String, behind: u64, live: u64, deadline_ms: Option<Timestamp>, limit_ms: Timestamp },
    /// The text omits the group, whose namespace the reader may not be allowed to see.
    #[error("waiting after an outage for another group, whose results this one reads")]
    Group { id: GroupId, sequence: u64 },
}

fn missing_text(behind: u64, live: u64) -> String {
    match behind {
        0 => "samples that are due may still arrive".to_owned(),
        _ => format!("{behind} of {live} series have not reached its end"),
    }
}

fn end_text(deadline_ms: Option<Timestamp>, limit_ms: Timestamp) -> String {
    let Some(deadline_ms) = deadline_ms else { return "writes still fail".to_owned() };
    let deadline = format_time(deadline_ms);
    let limit = format_time(limit_ms);
    format!("this wait ends by {deadline}, or by {limit} if a backlog arrives or the leader changes")
}

/// One slot that is due.
pub(crate) struct Gate<'a> {
    pub(crate) node: &'a RulesHandle,
    pub(crate) leader: &'a Leader,
    pub(crate) outages: &'a [Outage],
    pub(crate) id: &'a GroupId,
    pub(crate) revision: u64,
    pub(crate) assignment: &'a Assignment,
    pub(crate) slot: Cursor,
    /// The slots before it that are not evaluated.
    pub(crate) missed: u64,
}

/// What the inputs of a slot have shown so far.
#[derive(Default)]
struct Findings {
    plan: SlotPlan,
    wait: Option<SlotWait>,
}

impl Gate<'_> {
    /// Reads nothing unless there has been an outage. All inputs are checked, so that their waits run at the same time.
    pub(crate) async fn check(&self) -> Result<Result<SlotPlan, SlotWait>, CallError> {
        let Some(outage) = self.outages.last() else { return Ok(Ok(SlotPlan::default())) };
        let Some(scope) = self.scope() else { return Ok(Ok(SlotPlan::default())) };
        let request = SurveyRequest { node: self.node, scope, outages: self.outages, catalog: self.catalog().await? };
        let now_ms = self.leader.now()?;
        let is_recovering = now_ms < outage.end_ms + WAIT_MS_MAX + REPLAY_MS_MAX;
        let Cursor { slot_ms, interval_ms, .. } = self.slot;
        let time_ms = self.slot.sample_ms();
        let mut findings = Findings::default();
        findings.plan.is_recovering = is_recovering;
        if is_recovering {
            findings.plan.missed_ms = self.missed.cast_signed().saturating_mul(interval_ms);
            findings.plan.is_replay = now_ms - slot_ms > interval_ms + REPLAY_AGE_MS;
        }
        for rule in &self.assignment.group.compiled {
            let mut gaps = self.gaps_of(self.id, rule.key);
            gaps.retain(|gap| gap.first_ms <= time_ms && gap.next_ms > time_ms - MEMORY_MS);
            if findings.plan.missed_ms > 0 {
                SampleGap::between(time_ms - findings.plan.missed_ms - interval_ms, time_ms, interval_ms).add_to(&mut gaps);
            }
            findings.plan.gaps.extend((!gaps.is_empty()).then_some((rule.key, gaps)));
        }
        for (index, number) in request.catalog.rules_of(self.id).enumerate() {
            let rule = &request.catalog.rules[number];
            let mut is_skipped = false;
            for (input, producers) in rule.inputs.iter().zip(&rule.producers) {
                let is_recorded = !producers.is_empty() && metric_of(&input.matchers).is_some();
                is_skipped |= self.lacks_samples(&request, input, is_recorded, &mut findings).await?;
                for &producer in producers {
                    if is_recovering && findings.wait.is_none() {
                        findings.wait = self.wait_for(&request.catalog.rules[producer], now_ms);
                    }
                    is_skipped = is_skipped || self.lacks_results(&request.catalog, number, producer, input, &findings.plan);
                }
            }
            if is_skipped {
                findings.plan.skipped.insert(index);
                SampleGap::between(time_ms - interval_ms, time_ms + interval_ms, interval_ms)
                    .add_to(findings.plan.gaps.entry(rule.key).or_default());
            }
        }
        if let Some(wait) = findings.wait {
            return Ok(Err(wait));
        }
        self.recovery().gaps.lock().insert(self.id.clone(), findings.plan.gaps.clone());
        Ok(Ok(findings.plan))
    }

    /// Returns the indexes of the rules whose results depend on samples from before a time, if one is given.
    pub(crate) async fn rules_reading_before(&self, time_ms: Option<Timestamp>) -> Result<Vec<usize>, CallError> {
        let Some(time_ms) = time_ms else { return Ok(Vec::new()) };
        let catalog = self.catalog().await?;
        let age_ms = self.slot.sample_ms().saturating_sub(time_ms);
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
        let is_sole_server = self.node.local.config().replacement.is_some() && self.node.peers.others().is_empty();
        let mut cached = self.recovery().catalog.lock().await;
        if let Some(catalog) =
            cached.clone().filter(|catalog| catalog.revision == self.revision && catalog.is_sole_server == is_sole_server)
        {
            return Ok(catalog);
        }
        let revision = self.revision;
        let groups = self.leader.evaluator().assignments(revision).ok_or_else(|| CallError::unavailable("the rules have changed"))?;
        self.recovery().gaps.lock().retain(|id, _| groups.contains_key(id));
        let workspace = self.leader.workspace().to_owned();
        let lookback_ms = millis(self.node.local.config().query.lookback_delta);
        let catalog = self.node.local.compute(move || RuleCatalog::new(&workspace, revision, &groups, lookback_ms)).await;
        let mut catalog = catalog.map_err(CallError::unavailable)?;
        if is_sole_server {
            catalog.adapt_to_sole_server();
        }
        Ok(Arc::clone(cached.insert(Arc::new(catalog))))
    }

    fn gaps_of(&self, group: &GroupId, rule: u64) -> Vec<SampleGap> {
        let own = self.recovery().gaps.lock().get(group).map(|gaps| gaps.get(&rule).cloned());
        own.unwrap_or_else(|| self.leader.read(|state| state.evaluator.group(group)?.gaps.get(&rule).cloned())).unwrap_or_default()
    }

    /// Groups keep the order of their slots. The oldest slot waits for no group, so a cycle cannot block.
    fn wait_for(&self, producer: &CatalogRule, now_ms: Timestamp) -> Option<SlotWait> {
        self.leader.read(|state| {
            let group = state.evaluator.group(&producer.group).filter(|_| producer.group != *self.id)?;
            let is_earlier = producer.schedule.next(group.cursor, now_ms, false).0.slot_ms < self.slot.slot_ms;
            is_earlier.then(|| SlotWait::Group { id: producer.group.clone(), sequence: group.sequence })
        })
    }

    /// Whether the rule `producer` has skipped a slot that an input of the rule `reader` needs.
    fn lacks_results(&self, catalog: &RuleCatalog, reader: usize, producer: usize, input: &RuleInput, plan: &SlotPlan) -> bool {
        let rule = &catalog.rules[producer];
        let is_in_group = rule.group == *self.id;
        let mut gaps =
            if is_in_group { plan.gaps.get(&rule.key).cloned().unwrap_or_default() } else { self.gaps_of(&rule.group, rule.key) };
        // The reader sees the last slot of the producer that precedes its own evaluation.
        let seen = rule.schedule.at(self.slot.slot_ms - i64::from(!is_in_group || producer >= reader));
        let cursor = self.leader.read(|state| Some(state.evaluator.group(&rule.group)?.cursor));
        if let Some(cursor) = cursor.filter(|cursor| plan.is_recovering && !is_in_group && cursor.slot_ms < seen.slot_ms) {
            // The producer resumes later, because these slots are too old for it.
            gaps.push(SampleGap::between(cursor.sample_ms(), seen.sample_ms() + seen.interval_ms, seen.interval_ms));
        }
        let window = input.window.shifted(self.slot.sample_ms());
        let window = InputWindow { end_ms: window.end_ms.min(seen.sample_ms()), ..window };
        // In a cycle, each skipped slot would cause the next.
        gaps.iter().any(|gap| window.lacks(gap)) && !catalog.depends_on(producer, reader)
    }

    /// Whether samples that senders or scrapes should have written for an input are lost. Notes a wait if some are still expected.
    async fn lacks_samples(
        &self,
        request: &SurveyRequest<'_>,
        input: &RuleInput,
        is_recorded: bool,
        findings: &mut Findings,
    ) -> Result<bool, CallError> {
        let window = input.window.shifted(self.slot.sample_ms());
        if !self.outages.iter().any(|outage| window.end_ms >= outage.start_ms - LIVE_MS && window.start_ms < outage.end_ms + WAIT_MS_MAX) {
            return Ok(false);
        }
        let own = self.survey(request, &input.matchers, window, findings).await?;
        let is_lost = own.arrival(window) == Arrival::Lost;
        if is_recorded {
            return Ok(is_lost);
        }
        // A backlog can contain new series, so the targets that could have such series must have caught up too.
        let of_targets = input.matchers.iter().filter(|matcher| matches!(matcher.name.as_str(), "job" | "instance"));
        let mut substitutes = vec![TARGETS.iter().chain(of_targets).cloned().collect()];
        if own.live == 0 {
            substitutes.extend([TARGETS.clone(), Vec::from_iter(Matcher::new(METRIC_NAME, MatchOp::NotEqual, ""))]);
        }
        for matchers in substitutes {
            let survey = self.survey(request, &matchers, window, findings).await?;
            if survey.live > 0 {
                return Ok(is_lost || (own.live == 0 && survey.arrival(window) == Arrival::Lost));
            }
        }
        Ok(is_lost)
    }

    async fn survey(
        &self,
        request: &SurveyRequest<'_>,
        matchers: &[Matcher],
        window: InputWindow,
        findings: &mut Findings,
    ) -> Result<Arc<Survey>, CallError> {
        let survey = self.recovery().surveys.get(request, matchers, window).await.map_err(CallError::unavailable)?;
        if findings.wait.is_none() && survey.arrival(window) == Arrival::Expected {
            let Survey { behind, live, .. } = *survey;
            findings.wait = Some(SlotWait::Samples {
                selector: selector_text(matchers),
                behind,
                live,
                deadline_ms: survey.deadline_ms(),
                limit_ms: survey.limit_ms(),
            });
        }
        Ok(survey)
    }
}
