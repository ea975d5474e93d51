//! Compares the live series of each metric and job with those at earlier times. Reads no clock and no shard.
//!
//! Series are weighed by their estimated memory. A rollout at most doubles the live series of a metric, so only one that has tripled
//! counts as exploding.

use super::{Culprit, Findings, IDLE_MS, JOB, has_vital_name};
use model::Timestamp;
use model::labels::METRIC_NAME;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use tsdb::shard::SampledSeries;

/// A series is live for this long after its newest sample. It exceeds [`IDLE_MS`], so that a culprit stays one until it is evicted.
pub(super) const LIVE_MS: i64 = 5 * 60_000;
/// The earlier times that are compared with the present.
const CUTS: u64 = 48;
/// An explosion is traced back to where it had one in this many of its series.
const TRACED_FACTOR: u64 = 4;
/// A group explodes if it has this many times the series that it had then.
const EXPLODED_FACTOR: u64 = 3;
/// Growth, or idle series, of less than one in this many of the live series do not count.
const SIGNIFICANT_FRACTION: u64 = 32;
/// The sampled values that a label needs in order to count as unbounded.
const UNBOUNDED_VALUES: usize = 64;
/// The newest growth is one in this many of the live series.
const NEWEST_FRACTION: u64 = 4;
/// A group with one in this many of the newest growth has a large part in it.
const LARGE_PART_FRACTION: u64 = 3;
/// Other series need no reserve if they are less than one in this many. Their part of the overdraft is one in 21, and covers them even
/// if the sample is off by a third.
const SMALL_REST_FRACTION: u64 = 32;
/// The other series are established if at most one in [`ARRIVING_FRACTION`] arrived within this time before the explosion.
const SETTLED_MS: i64 = 30_000;
const ARRIVING_FRACTION: u64 = 16;
/// The reserve is at most this many times the growth, so that a small new metric is not refused early.
const RESERVE_PER_GROWTH: u64 = 2;
/// Culprits of each kind.
const CULPRITS_MAX: usize = 4;

/// The moment at which a series was created.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cut {
    sid: u32,
    time_ms: Timestamp,
}

/// A possible [`Culprit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct SeriesGroup<'a> {
    metric: Option<&'a str>,
    job: Option<&'a str>,
}

impl SeriesGroup<'_> {
    /// The weight of its growth. A wider group is blamed only if no narrower one explains enough of its growth.
    fn precision(self) -> u64 {
        match (self.metric, self.job) {
            (Some(_), Some(_)) => 5,
            (Some(_), None) => 4,
            (None, _) => 2,
        }
    }
}

#[derive(Clone, Debug)]
struct Member<'a> {
    series: &'a SampledSeries,
    /// Its places in [`Census::groups`].
    groups: [Option<usize>; 3],
    is_live: bool,
}

impl Member<'_> {
    fn is_in(&self, group: usize) -> bool {
        self.groups.contains(&Some(group))
    }

    /// A short-lived series counts for no longer than it lived. One whose successor comes after a pause still counts as replaced.
    fn was_live(&self, cut: Cut) -> bool {
        let SampledSeries { sid, first_ms, latest_ms, .. } = *self.series;
        let until_ms = latest_ms.saturating_add(latest_ms.saturating_sub(first_ms).min(LIVE_MS));
        sid < cut.sid && (self.is_live || until_ms >= cut.time_ms)
    }
}

/// The bytes of the live series, at a cut and now.
#[derive(Clone, Copy, Debug, Default)]
struct Change {
    before: u64,
    now: u64,
}

impl Change {
    fn add(&mut self, member: &Member<'_>, cut: Cut) {
        self.before += if member.was_live(cut) { member.series.bytes } else { 0 };
        self.now += if member.is_live { member.series.bytes } else { 0 };
    }

    fn of(members: &[Member<'_>], cut: Cut) -> Self {
        let mut change = Self::default();
        members.iter().for_each(|member| change.add(member, cut));
        change
    }

    fn growth(self) -> u64 {
        self.now.saturating_sub(self.before)
    }
}

/// A sample of the head and of the series that have left it.
#[derive(Debug)]
pub(super) struct Census<'a> {
    members: Vec<Member<'a>>,
    groups: Vec<SeriesGroup<'a>>,
    /// Newest first.
    cuts: Vec<Cut>,
    head_bytes: u64,
    live_bytes: u64,
    idle_bytes: u64,
}

fn label<'a>(series: &'a SampledSeries, wanted: &str) -> &'a str {
    series.labels.iter().find(|(name, _)| &**name == wanted).map_or("", |(_, value)| value)
}

/// Returns the cuts, newest first, between which series of about `step_bytes` were created.
fn cuts(head: &[SampledSeries], step_bytes: u64) -> Vec<Cut> {
    let mut cuts = Vec::new();
    let mut bytes = 0;
    for (at, series) in head.iter().enumerate().rev() {
        bytes += series.bytes;
        if bytes >= step_bytes || at == 0 {
            cuts.push(Cut { sid: series.sid, time_ms: series.first_ms });
            bytes = 0;
        }
    }
    cuts
}

impl<'a> Census<'a> {
    /// `head` is sorted by ID.
    pub(super) fn new(head: &'a [SampledSeries], departed: &'a [SampledSeries], now_ms: Timestamp) -> Self {
        // The series of a sender that is behind are live too, so each metric has its own present.
        let mut present_ms = HashMap::<&str, Timestamp>::new();
        for series in head {
            let newest_ms = present_ms.entry(label(series, METRIC_NAME)).or_insert(Timestamp::MIN);
            *newest_ms = series.latest_ms.min(now_ms).max(*newest_ms);
        }
        let mut groups = Vec::new();
        let mut places = HashMap::new();
        let mut place = |metric: Option<&'a str>, job: Option<&'a str>| {
            *places.entry(SeriesGroup { metric, job }).or_insert_with(|| {
                groups.push(SeriesGroup { metric, job });
                groups.len() - 1
            })
        };
        let mut members = Vec::with_capacity(head.len() + departed.len());
        for (at, series) in head.iter().chain(departed).enumerate() {
            let metric = label(series, METRIC_NAME);
            let job = label(series, JOB);
            let of_job = (!job.is_empty() && !has_vital_name(metric.as_bytes())).then(|| place(None, Some(job)));
            let is_recent = present_ms.get(metric).is_some_and(|present_ms| series.latest_ms >= present_ms.saturating_sub(LIVE_MS));
            let groups = [Some(place(Some(metric), Some(job))), Some(place(Some(metric), None)), of_job];
            members.push(Member { series, groups, is_live: at < head.len() && is_recent });
        }
        let head_bytes = head.iter().map(|series| series.bytes).sum();
        let idle = head.iter().filter(|series| series.latest_ms < now_ms.saturating_sub(IDLE_MS));
        Self {
            cuts: cuts(head, head_bytes / CUTS),
            head_bytes,
            live_bytes: members.iter().filter(|member| member.is_live).map(|member| member.series.bytes).sum(),
            idle_bytes: idle.map(|series| series.bytes).sum(),
            members,
            groups,
        }
    }

    /// Looks for explosions since `kept`, or else for the newest one. The sample is complete since `horizon_ms`.
    pub(super) fn findings(&self, horizon_ms: Timestamp, kept: Option<Cut>) -> Findings {
        let mut is_unbounded = HashMap::new();
        let mut has_multiplied = |group: usize, change: Change, factor: u64| {
            change.now >= factor * change.before
                && change.growth() > self.live_bytes / SIGNIFICANT_FRACTION
                && *is_unbounded.entry(group).or_insert_with(|| self.widest_label(group).is_unbounded)
        };
        let mut shows_explosion = |cut: Cut, factor: u64| {
            let is_known = cut.time_ms >= horizon_ms;
            is_known && self.changes(&self.members, cut).into_iter().enumerate().any(|(at, change)| has_multiplied(at, change, factor))
        };
        let kept = kept.filter(|cut| shows_explosion(*cut, EXPLODED_FACTOR));
        let since = kept.or_else(|| self.cuts.iter().copied().find(|cut| shows_explosion(*cut, TRACED_FACTOR)));
        let mut findings =
            Findings { since, has_idle_series: self.idle_bytes > self.live_bytes / SIGNIFICANT_FRACTION, ..Findings::default() };
        let mut rest = self.members.clone();
        if let Some(cut) = since {
            findings.exploding = self.take_culprits(&mut rest, cut, |group, change| has_multiplied(group, change, EXPLODED_FACTOR));
            findings.reserve_ratio = self.reserve_bytes(&rest, cut) as f64 / self.head_bytes.max(1) as f64;
        }
        if let Some(cut) = self.newest_growth(since) {
            let growth_min = (Change::of(&self.members, cut).growth() / LARGE_PART_FRACTION).max(self.live_bytes / SIGNIFICANT_FRACTION);
            findings.growing = self.take_culprits(&mut rest, cut, |_, change| change.growth() > growth_min);
        }
        findings
    }

    /// Returns where the newest growth began, which is not before an explosion.
    fn newest_growth(&self, explosion: Option<Cut>) -> Option<Cut> {
        let has_enough = |cut: &Cut| Change::of(&self.members, *cut).growth() >= self.live_bytes / NEWEST_FRACTION;
        self.cuts.iter().copied().find(has_enough).into_iter().chain(explosion).max_by_key(|cut| cut.sid)
    }

    /// Returns the change of each group.
    fn changes(&self, members: &[Member<'_>], cut: Cut) -> Vec<Change> {
        let mut changes = vec![Change::default(); self.groups.len()];
        for member in members {
            member.groups.iter().flatten().for_each(|group| changes[*group].add(member, cut));
        }
        changes
    }

    /// Returns the guilty groups, those that grew most first, and removes their series from `rest`.
    fn take_culprits(&self, rest: &mut Vec<Member<'a>>, cut: Cut, mut is_guilty: impl FnMut(usize, Change) -> bool) -> Vec<Culprit> {
        let mut culprits = Vec::new();
        while culprits.len() < CULPRITS_MAX {
            let guilty = self.changes(rest, cut).into_iter().enumerate().filter(|(group, change)| is_guilty(*group, *change));
            let Some((group, _)) = guilty.max_by_key(|(group, change)| change.growth() * self.groups[*group].precision()) else { break };
            rest.retain(|member| !member.is_in(group));
            let SeriesGroup { metric, job } = self.groups[group];
            culprits.push(Culprit { metric: metric.map(Arc::from), job: job.map(Arc::from), label: self.widest_label(group).name.into() });
        }
        culprits
    }

    /// Returns the memory in which the series in `rest` could be replaced. There is none while everything grows, as in a migration.
    fn reserve_bytes(&self, rest: &[Member<'_>], cut: Cut) -> u64 {
        let Change { before, now } = Change::of(rest, cut);
        let settled_ms = cut.time_ms.saturating_sub(SETTLED_MS);
        let is_arriving =
            |member: &&Member<'_>| member.was_live(cut) && member.series.is_first_exact && member.series.first_ms > settled_ms;
        let arriving: u64 = rest.iter().filter(is_arriving).map(|member| member.series.bytes).sum();
        // A rollout of all of them doubles them.
        let is_established = 2 * now < 5 * before && arriving <= before / ARRIVING_FRACTION;
        if !is_established || before < self.live_bytes / SMALL_REST_FRACTION {
            return 0;
        }
        before.min(RESERVE_PER_GROWTH * (self.live_bytes - now))
    }

    fn widest_label(&self, group: usize) -> WidestLabel<'a> {
        let mut values = BTreeMap::<&'a str, HashSet<&'a str>>::new();
        for member in self.members.iter().filter(|member| member.is_live && member.is_in(group)) {
            let series: &'a SampledSeries = member.series;
            for (name, value) in &series.labels {
                values.entry(name).or_default().insert(value);
            }
        }
        let targets = values.get("instance").map_or(0, HashSet::len);
        let widest = values.iter().map(|(name, values)| (*name, values.len())).min_by_key(|(_, count)| Reverse(*count));
        let (name, count) = widest.unwrap_or((METRIC_NAME, 0));
        // A new job has many metrics, and one that scales out has many targets.
        WidestLabel { name, is_unbounded: name != METRIC_NAME && count >= UNBOUNDED_VALUES && count > 2 * targets }
    }
}

/// The label with the most values among the series of a group.
#[derive(Clone, Copy, Debug)]
struct WidestLabel<'a> {
    name: &'a str,
    is_unbounded: bool,
}
