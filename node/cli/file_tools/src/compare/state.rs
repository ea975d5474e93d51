//! Compares what two servers show now: their targets, their rules and their firing alerts.
//!
//! Each server notices a change at its own time, so a difference counts only if it lasts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::clock::SystemClock;
use model::time::parse_time;
use model::{Clock, Timestamp};
use serde::Deserialize;

use super::pair::first_separate_scrape;
use super::report::{Outcome, Report};
use super::samples::TAKEOVER_MS;
use super::side::Side;
use crate::transfer::{Progress, TransferError, labels_of};

const POLL: Duration = Duration::from_secs(2);
const ABSENT: &str = "missing";
const TARGETS: &str = "targets";
/// How long after its `for` an alert may still wait for the evaluation that fires it.
const EVALUATION_MS: i64 = 300_000;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListedTargets {
    active_targets: Vec<ListedTarget>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListedTarget {
    scrape_url: String,
    labels: BTreeMap<String, String>,
    health: String,
}

#[derive(Deserialize)]
struct ListedGroups {
    groups: Vec<ListedGroup>,
}

#[derive(Deserialize)]
struct ListedGroup {
    name: String,
    rules: Vec<ListedRule>,
}

/// A rule as `api/v1/rules` has it.
#[derive(Deserialize)]
pub(super) struct ListedRule {
    pub(super) name: String,
    pub(super) query: String,
    health: String,
    /// Its `for` in seconds.
    #[serde(default)]
    duration: f64,
    #[serde(default)]
    alerts: Vec<ListedAlert>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ListedAlert {
    labels: BTreeMap<String, String>,
    state: String,
    active_at: Option<String>,
}

/// An alert that is pending or firing.
#[derive(Clone, Copy, Debug)]
struct ActiveAlert {
    since_ms: Timestamp,
    for_ms: i64,
    is_firing: bool,
}

/// Returns since when an alert is active where it fires, if on the other server it became active later and still waits for the same `for`.
fn firing_since(both: [Option<&ActiveAlert>; 2], now_ms: Timestamp) -> Option<Timestamp> {
    let firing = both.into_iter().flatten().find(|alert| alert.is_firing)?;
    let pending = both.into_iter().flatten().find(|alert| !alert.is_firing)?;
    let is_waiting = now_ms.saturating_sub(pending.since_ms) < pending.for_ms.saturating_add(EVALUATION_MS);
    (is_waiting && firing.for_ms == pending.for_ms && firing.since_ms < pending.since_ms).then_some(firing.since_ms)
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Subject {
    section: &'static str,
    name: String,
}

struct ServerState {
    states: BTreeMap<Subject, String>,
    alerts: BTreeMap<Subject, ActiveAlert>,
    rules: Vec<ListedRule>,
    /// Whether the server has the endpoint.
    shows_targets: bool,
    shows_rules: bool,
}

impl ServerState {
    fn read(side: &Side<'_>) -> Result<Self, TransferError> {
        let targets = match side.get_optional::<ListedTargets>("targets", &[("state", "active".to_owned())]) {
            // The usual policies for queries do not allow it.
            Err(TransferError::Request { source, .. }) if source.is_forbidden() => None,
            result => result?,
        };
        let groups = side.get_optional::<ListedGroups>("rules", &[])?;
        let (shows_targets, shows_rules) = (targets.is_some(), groups.is_some());
        let (mut states, mut alerts) = (BTreeMap::new(), BTreeMap::new());
        for target in targets.into_iter().flat_map(|listed| listed.active_targets) {
            let name = format!("target {} {}", target.scrape_url, labels_of(&target.labels));
            states.insert(Subject { section: TARGETS, name }, target.health);
        }
        let mut rules = Vec::new();
        for group in groups.into_iter().flat_map(|listed| listed.groups) {
            for (index, rule) in group.rules.iter().enumerate() {
                let name = format!("rule {} (number {} of the group {})", rule.name, index + 1, group.name);
                states.insert(Subject { section: "rules", name }, rule.health.clone());
                for alert in &rule.alerts {
                    let subject = Subject { section: "firing alerts", name: format!("alert {}", labels_of(&alert.labels)) };
                    let is_firing = alert.state == "firing";
                    if let Some(since_ms) = alert.active_at.as_deref().and_then(|text| parse_time(text).ok()) {
                        alerts.insert(subject.clone(), ActiveAlert { since_ms, for_ms: (rule.duration * 1e3) as i64, is_firing });
                    }
                    if is_firing {
                        states.insert(subject, alert.state.clone());
                    }
                }
            }
            rules.extend(group.rules);
        }
        Ok(Self { states, alerts, rules, shows_targets, shows_rules })
    }

    fn of(&self, subject: &Subject) -> &str {
        self.states.get(subject).map_or(ABSENT, String::as_str)
    }
}

/// Removes the alerts that were active before the trial began, and for whose `for` it is still waiting.
fn excuse_late_alerts(lasting: &mut BTreeSet<&Subject>, states: &[ServerState; 2], sides: &[Side<'_>; 2]) -> Result<(), TransferError> {
    let now_ms = SystemClock::default().now_ms();
    let since = |subject: &Subject| firing_since(states.each_ref().map(|state| state.alerts.get(subject)), now_ms);
    if lasting.iter().any(|subject| since(subject).is_some())
        && let Some(began_ms) = first_separate_scrape(sides, now_ms)?
    {
        lasting.retain(|subject| since(subject).is_none_or(|since_ms| since_ms > began_ms + TAKEOVER_MS));
    }
    Ok(())
}

/// Waits for up to `wait` while something differs. Returns the rules of the first server.
pub(super) fn compare(
    sides: &[Side<'_>; 2],
    wait: Duration,
    report: &mut Report,
    progress: &Progress,
) -> Result<Vec<ListedRule>, TransferError> {
    let read = || Ok::<_, TransferError>([ServerState::read(&sides[0])?, ServerState::read(&sides[1])?]);
    progress.set_step("targets, rules and alerts".to_owned());
    let mut states = read()?;
    let mut all: BTreeSet<Subject> = states.iter().flat_map(|state| state.states.keys().cloned()).collect();
    for (state, side) in states.iter().zip(sides) {
        if !state.shows_targets {
            all.retain(|subject| subject.section != TARGETS);
            report.notes.push(format!("{} does not list targets, so only their metric `up` is compared.", side.name()));
        }
        if !state.shows_rules && all.iter().any(|subject| subject.section != TARGETS) {
            all.retain(|subject| subject.section == TARGETS);
            report.record("rules", "rules and alerts", &Outcome::Unknown(format!("{} does not list them", side.name())));
        }
    }
    let at_first: BTreeSet<&Subject> = all.iter().filter(|subject| states[0].of(subject) != states[1].of(subject)).collect();
    let mut lasting = at_first.clone();
    excuse_late_alerts(&mut lasting, &states, sides)?;
    let mut waited = Duration::ZERO;
    while !lasting.is_empty() && waited < wait {
        progress.set_step(format!("waiting up to {} s for {} targets, rules or alerts to agree", (wait - waited).as_secs(), lasting.len()));
        // Long lists are not asked for often.
        let pause = (waited / 4).max(POLL).min(wait - waited);
        sides[0].sleep(pause);
        waited += pause;
        states = read()?;
        lasting.retain(|subject| states[0].of(subject) != states[1].of(subject));
        excuse_late_alerts(&mut lasting, &states, sides)?;
    }
    for subject in &all {
        let outcome = if lasting.contains(subject) {
            Outcome::Different(format!("{} on the first server, {} on the second", states[0].of(subject), states[1].of(subject)))
        } else if at_first.contains(subject) {
            Outcome::ScrapeTimes
        } else {
            Outcome::Same
        };
        report.record(subject.section, &subject.name, &outcome);
    }
    let [first, _] = states;
    Ok(first.rules)
}
