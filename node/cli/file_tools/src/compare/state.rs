//! Compares what two servers show now: their targets, their rules and their firing alerts.
//!
//! Each server notices a change at its own time, so a difference counts only if it lasts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Deserialize;

use super::answer::labels_of;
use super::report::{Outcome, Report};
use super::side::Side;
use crate::transfer::{Progress, TransferError};

const POLL: Duration = Duration::from_secs(2);
const ABSENT: &str = "missing";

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
    #[serde(default)]
    alerts: Vec<ListedAlert>,
}

#[derive(Deserialize)]
struct ListedAlert {
    labels: BTreeMap<String, String>,
    state: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Subject {
    section: &'static str,
    name: String,
}

struct ServerState {
    states: BTreeMap<Subject, String>,
    rules: Vec<ListedRule>,
}

impl ServerState {
    fn read(side: &Side<'_>) -> Result<Self, TransferError> {
        let mut states = BTreeMap::new();
        for target in side.get::<ListedTargets>("targets", &[("state", "active".to_owned())])?.active_targets {
            let name = format!("target {} {}", target.scrape_url, labels_of(&target.labels));
            states.insert(Subject { section: "targets", name }, target.health);
        }
        let mut rules = Vec::new();
        for group in side.get::<ListedGroups>("rules", &[])?.groups {
            for (index, rule) in group.rules.iter().enumerate() {
                let name = format!("rule {} (number {} of the group {})", rule.name, index + 1, group.name);
                states.insert(Subject { section: "rules", name }, rule.health.clone());
                for alert in rule.alerts.iter().filter(|alert| alert.state == "firing") {
                    states.insert(
                        Subject { section: "firing alerts", name: format!("alert {}", labels_of(&alert.labels)) },
                        alert.state.clone(),
                    );
                }
            }
            rules.extend(group.rules);
        }
        Ok(Self { states, rules })
    }

    fn of(&self, subject: &Subject) -> &str {
        self.states.get(subject).map_or(ABSENT, String::as_str)
    }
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
    let all: BTreeSet<Subject> = states.iter().flat_map(|state| state.states.keys().cloned()).collect();
    let at_first: BTreeSet<&Subject> = all.iter().filter(|subject| states[0].of(subject) != states[1].of(subject)).collect();
    let mut lasting = at_first.clone();
    let mut waited = Duration::ZERO;
    while !lasting.is_empty() && waited < wait {
        progress.set_step(format!("waiting up to {} s for {} targets, rules or alerts to agree", (wait - waited).as_secs(), lasting.len()));
        // Long lists are not asked for often.
        let pause = (waited / 4).max(POLL).min(wait - waited);
        sides[0].sleep(pause);
        waited += pause;
        states = read()?;
        lasting.retain(|subject| states[0].of(subject) != states[1].of(subject));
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
