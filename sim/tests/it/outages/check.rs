//! Compares the notifications and the recorded values of a cluster with the references.

use super::bounds::{Bounds, GRACE_MS};
use super::reference::{Incidents, Namespaces, Reference, Server};
use super::sources::{Input, NEVER, labels};
use alerting::receivers::Content;
use api::ApiHandle;
use model::sample::is_stale;
use model::{Clock, Labels};
use parking_lot::Mutex;
use promql::RawSeries;
use serde_json::Value;
use sim::clock::SimClock;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// An incident that has ended before its late page is resolved this long after it.
const SHOWN_MS: i64 = 35_000;
/// A cluster and the references disagree by this much about the start and the end of an outage.
const EDGE_MS: i64 = 6000;
/// No older slots of an outage are evaluated.
const REPLAYED_MS: i64 = 590_000;

/// The webhook.
#[derive(Clone, Default)]
pub(super) struct Notifications(Arc<Mutex<Incidents>>);

impl Notifications {
    pub(super) fn receive_from(&self, node: &ApiHandle) {
        let incidents = Arc::clone(&self.0);
        node.rules().notifier().intercept(move |_, message| {
            let Content::Http(http) = &message.content else { panic!("not a webhook") };
            let body: Value = serde_json::from_str(http.requests[0].body.expose()).unwrap();
            let now_ms = SimClock::default().now_ms();
            incidents.lock().set(&labels(&body["commonLabels"]), now_ms, if body["status"] == "firing" { NEVER } else { now_ms });
            Box::pin(async { Ok(Default::default()) })
        });
    }

    pub(super) fn get(&self) -> Incidents {
        self.0.lock().clone()
    }
}

pub(super) struct Run {
    pub(super) rules: Namespaces,
    pub(super) inputs: Vec<Input>,
    pub(super) outages: Vec<Range<i64>>,
    /// From the creation of the rules to the end.
    pub(super) times: Range<i64>,
    pub(super) recorded: Vec<RawSeries>,
    pub(super) incidents: Incidents,
}

struct References<'a> {
    ideal: Reference<'a>,
    plain: Reference<'a>,
    patient: Reference<'a>,
    /// The others whose notifications are not false where samples are missing.
    doubtful: [Reference<'a>; 3],
}

impl Run {
    pub(super) fn check(&self) {
        let reference = |server| Reference::new(server, &self.rules, &self.inputs, &self.outages, self.times.clone());
        let references = References {
            ideal: reference(Server::Ideal),
            plain: reference(Server::Plain),
            doubtful: [Server::Resumed, Server::Eager, Server::Belated].map(reference),
            patient: reference(Server::Patient),
        };
        let alerts: BTreeSet<&Labels> = references.ideal.incidents.0.keys().chain(self.incidents.0.keys()).collect();
        assert!(alerts.len() > 10 && self.recorded.len() > 5, "the rules have results");
        let mut faults: Vec<String> = alerts.into_iter().flat_map(|alert| self.faults_of_alert(alert, &references)).collect();
        faults.extend(references.ideal.recorded.keys().flat_map(|series| self.faults_of_series(series, &references)));
        let unknown = self.recorded.iter().filter(|series| !references.ideal.recorded.contains_key(&series.labels));
        faults.extend(unknown.map(|series| format!("{} is recorded", series.labels)));
        assert!(faults.is_empty(), "{} faults with the outages {}\n{}", faults.len(), self.show(&self.outages), faults.join("\n"));
    }

    /// Shows times as seconds since the creation of the rules.
    fn show(&self, ranges: &[Range<i64>]) -> String {
        let second = |time_ms: i64| if time_ms == NEVER { String::new() } else { ((time_ms - self.times.start) / 1000).to_string() };
        format!("[{}]", ranges.iter().map(|range| format!("{}..{}", second(range.start), second(range.end))).collect::<Vec<_>>().join(" "))
    }

    fn is_forgotten(&self, time_ms: i64) -> bool {
        self.outages.iter().any(|outage| (outage.start - 10_000..outage.end - REPLAYED_MS).contains(&time_ms))
    }

    fn faults_of_alert(&self, alert: &Labels, references: &References<'_>) -> Option<String> {
        let bounds = Bounds::of(alert, &self.rules, &self.inputs, &self.outages);
        let own = self.incidents.of(alert);
        let [ideal, plain, patient] = [&references.ideal, &references.plain, &references.patient].map(|one| one.incidents.of(alert));
        let is_complete = bounds.is_complete(self.times.end) && !self.outages.iter().any(|outage| self.is_forgotten(outage.start));
        let [resumed, eager, belated] = references.doubtful.each_ref().map(|one| one.incidents.of(alert));
        let allowed = if is_complete { ideal.to_vec() } else { [ideal, plain, patient, resumed, eager, belated].concat() };
        let mut faults = Vec::new();
        let mut fault = |what: &str, time_ms: i64| faults.push(format!("{what} at {}", (time_ms - self.times.start) / 1000));
        for incident in ideal {
            let seen = incident.start..incident.end.saturating_add(bounds.lag_ms());
            let paged_ms = plain.iter().map(|plain| plain.start).find(|start_ms| seen.contains(start_ms));
            let due_ms = if is_complete { Some(incident.start) } else { paged_ms };
            let deadline_ms = due_ms.map_or(NEVER, |due_ms| bounds.deadline_ms(due_ms));
            // An incident that is shorter than a steady lag may not be paged.
            let may_be_lost = incident.end - incident.start < bounds.lag_ms() / 2
                && self.outages.iter().any(|outage| outage.start < deadline_ms && incident.start < bounds.deadline_ms(outage.end));
            if deadline_ms < self.times.end && !may_be_lost && !own.iter().any(|own| own.start <= deadline_ms && own.end > incident.start) {
                fault("lost or late page", incident.start);
            }
            let resolved_ms = plain.iter().find(|plain| plain.start < seen.end && plain.end >= incident.end).map(|plain| plain.end);
            let Some(due_ms) = (if is_complete { Some(incident.end) } else { resolved_ms }).filter(|due_ms| *due_ms < NEVER) else {
                continue;
            };
            let shown_until_ms = Some(bounds.deadline_ms(incident.start)).filter(|paged_ms| *paged_ms > incident.start + GRACE_MS);
            // Nothing is sent during a further outage.
            let deadline_ms = bounds.deadline_ms(due_ms.max(shown_until_ms.map_or(0, |paged_ms| paged_ms + SHOWN_MS - GRACE_MS)));
            let is_followed = allowed.iter().any(|next| (next.end > due_ms || next.start > incident.end) && next.start <= deadline_ms);
            if deadline_ms < self.times.end && !is_followed && own.iter().any(|own| own.start <= incident.end && own.end > deadline_ms) {
                fault("lost or late \"resolved\"", incident.end);
            }
        }
        // Samples that nothing has waited for can still be found while other alerts of the rule wait.
        let rule = Labels::from_pairs(alert.iter().filter(|(name, _)| is_complete || *name == "alertname"));
        let bounds = Bounds::of(&rule, &self.rules, &self.inputs, &self.outages);
        for incident in own {
            let explains = |other: &Range<i64>| {
                other.start <= incident.start + 1000 && incident.start <= bounds.deadline_ms(other.end + bounds.lag_ms())
            };
            if !allowed.iter().any(explains) {
                fault("false page", incident.start);
            }
            let ends = |other: &Range<i64>| other.end <= incident.end + 1000 && explains(other) || incident.contains(&(other.end - 1000));
            let is_firing = ideal.iter().any(|ideal| ideal.contains(&incident.end));
            if incident.end < self.times.end - 10_000 && (is_firing || is_complete) && !allowed.iter().any(ends) {
                fault("false \"resolved\"", incident.end);
            }
        }
        if is_complete && own.len() > ideal.len() + usize::from(own.last().is_some_and(|last| last.start > self.times.end - 2000)) {
            fault("repeated page", self.times.start);
        }
        let [own, ideal, plain, patient] = [own, ideal, plain, patient].map(|incidents| self.show(incidents));
        let delays = self.show(&Bounds::of(alert, &self.rules, &self.inputs, &self.outages).delays());
        let timelines = format!("\n  cluster {own}\n  ideal   {ideal}\n  plain   {plain}\n  patient {patient}\n  delayed {delays}");
        (!faults.is_empty()).then(|| format!("{alert} (complete: {is_complete}): {}{timelines}", faults.join(", ")))
    }

    /// With complete inputs, every slot has the ideal's value, unless it lies in an outage after the end of an input. Otherwise a slot in
    /// an outage has none if its newest sample is lost, and any other slot has that of the plain Prometheus, unless late samples could
    /// change it.
    fn faults_of_series(&self, series: &Labels, references: &References<'_>) -> Option<String> {
        let bounds = Bounds::of(series, &self.rules, &self.inputs, &self.outages);
        let is_complete = bounds.is_complete(self.times.end);
        // Without an offset, a slot precedes the samples that are on their way.
        let has_offset = self.rules["main"].iter().flat_map(|group| &group.rules).any(|rule| rule.name == series.metric_name());
        let own = self.recorded.iter().find(|own| own.labels == *series);
        let settled = self.times.start + 30_000..self.times.end - 45_000;
        let slots = references.ideal.recorded[series].timestamps.iter().filter(|time_ms| settled.contains(time_ms));
        let mut faults = Vec::new();
        for &time_ms in slots.filter(|_| series.metric_name().contains(':')) {
            let value_in = |series: Option<&RawSeries>| {
                let value = series?.values[series?.timestamps.binary_search(&time_ms).ok()?];
                (!is_stale(value)).then(|| value.to_string())
            };
            let [ideal, plain, patient] =
                [&references.ideal, &references.plain, &references.patient].map(|one| value_in(one.recorded.get(series)));
            let own = value_in(own);
            // The slot is later than its samples by the query offset.
            let is_down = self.outages.iter().any(|outage| (outage.start - EDGE_MS - 15_000..outage.end + EDGE_MS).contains(&time_ms));
            let is_inside = self.outages.iter().any(|outage| time_ms > outage.start && time_ms + 15_000 < outage.end - EDGE_MS);
            let is_right = match is_complete {
                true if is_down && own.is_none() && plain.is_none() && bounds.has_ended(time_ms) => true,
                true => {
                    own == ideal || !has_offset && own.is_some() && own == plain || own.is_none() && self.is_forgotten(time_ms + 15_000)
                }
                false if is_down => own.is_none() || !(is_inside && bounds.is_unfilled(time_ms)),
                false => own == plain || plain != patient,
            };
            let second = (time_ms - self.times.start) / 1000;
            faults.extend((!is_right).then(|| format!("{own:?} at {second} (ideal {ideal:?}, plain {plain:?}, patient {patient:?})")));
        }
        let first = faults.first()?;
        Some(format!("{series} (complete: {is_complete}) is wrong in {} slots, first with {first}", faults.len()))
    }
}
