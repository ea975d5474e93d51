//! Tells a node that has lost its network from one that has lost its peers.
//!
//! A node that reaches no peer, and has lost targets on several hosts at the same time, takes itself for cut off. It sends one alert about
//! that in place of the alerts about those targets.

use super::StateCopy;
use crate::RulesHandle;
use crate::alertmanager;
use crate::evaluator::external::post::post_unqueued;
use crate::group::Leader;
use alerting::alertmanager::alert::{self, Expiry, NEVER};
use alerting::rules::{Alert, Lifecycle};
use db_client::TargetScope;
use db_client::recent::RecentRead;
use futures::{StreamExt, stream};
use model::labels::METRIC_NAME;
use model::time::millis;
use model::{Labels, Matcher, Timestamp};
use parking_lot::Mutex;
use promql::{MemorySource, RawSeries};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::{Instant, timeout};

const ALERT_NAME: &str = "FlotillaNodeCutOff";
/// The pause between two surveys, and the time limit for one workspace.
const INTERVAL: Duration = Duration::from_secs(5);
const CONCURRENT_READS: usize = 8;
/// So many hosts do not fail together by chance.
const SEVERAL: usize = 2;
/// A scrape up to this long after the last reply of a peer may have preceded the loss of the network.
const MARGIN_MS: i64 = 2000;
/// How far a survey looks back for the last scrape of a target.
const LOOKBACK_MS: i64 = 300_000;
/// How many hosts the alert names.
const NAMED_MAX: usize = 10;

/// What a node that takes itself for cut off has lost of one workspace. Otherwise it is empty.
#[derive(Clone, Debug, Default)]
pub(super) struct Isolation {
    /// The keys of the targets.
    pub(super) targets: BTreeSet<u64>,
    hosts: BTreeSet<Arc<str>>,
    /// Whether it reaches hardly any other host. A local exporter would then report the same fault, so nothing is evaluated.
    pub(super) is_total: bool,
}

/// A target on another machine that was up when the peers were lost.
#[derive(Debug)]
struct WatchedTarget {
    key: u64,
    host: Arc<str>,
    /// Whether any scrape has succeeded since, once there has been one.
    is_reached: Option<bool>,
}

/// The targets of one copy, by the labels of their `up`.
#[derive(Debug, Default)]
struct WatchedTargets {
    made_ms: Timestamp,
    targets: Option<HashMap<Labels, WatchedTarget>>,
}

/// Follows the targets of all copies on this node.
#[derive(Debug, Default)]
pub(super) struct Survey {
    workspaces: BTreeMap<String, WatchedTargets>,
    updated_at: Option<Instant>,
}

impl Survey {
    /// Sets the isolation of each copy, if that is due or `is_urgent`.
    pub(super) async fn update(&mut self, node: &RulesHandle, is_urgent: bool) {
        if !is_urgent && self.updated_at.is_some_and(|at| at.elapsed() < INTERVAL) {
            return;
        }
        self.updated_at = Some(Instant::now());
        let (leaders, mut before) = (node.copies.list(), std::mem::take(&mut self.workspaces));
        // The verdict of a silent copy stands, because the lost targets have failed in its memory.
        let copies: Vec<&StateCopy> = leaders.iter().filter_map(|leader| leader.copy()).filter(|copy| !copy.is_silent()).collect();
        let is_alone = !copies.is_empty() && node.peers.others().into_keys().all(|store| !node.peers.health().is_reachable(store));
        let surveyed = copies.iter().filter(|copy| is_alone || !copy.isolation.lock().targets.is_empty());
        let mut reads = Vec::new();
        for copy in surveyed {
            let known = before.remove(&copy.origin.workspace).filter(|known| known.made_ms == copy.made_ms);
            let mut watched = known.unwrap_or(WatchedTargets { made_ms: copy.made_ms, targets: None });
            reads.push(async move {
                let _ = timeout(INTERVAL, Box::pin(watched.update(node, copy))).await;
                (copy.origin.workspace.clone(), watched)
            });
        }
        self.workspaces = stream::iter(reads).buffer_unordered(CONCURRENT_READS).collect().await;
        let has_several = |is_reached: bool| {
            let hosts = self.workspaces.values().flat_map(|watched| watched.with(is_reached)).map(|target| &target.host);
            hosts.collect::<BTreeSet<_>>().len() >= SEVERAL
        };
        let (is_cut_off, is_total) = (has_several(false), !has_several(true));
        for copy in copies {
            let watched = self.workspaces.get(&copy.origin.workspace).filter(|_| is_cut_off);
            let (targets, hosts): (BTreeSet<u64>, _) =
                watched.iter().flat_map(|watched| watched.with(false)).map(|target| (target.key, Arc::clone(&target.host))).unzip();
            *copy.isolation.lock() = Isolation { is_total: is_total && !targets.is_empty(), targets, hosts };
        }
    }
}

impl WatchedTargets {
    fn with(&self, is_reached: bool) -> impl Iterator<Item = &WatchedTarget> {
        self.targets.iter().flat_map(HashMap::values).filter(move |target| target.is_reached == Some(is_reached))
    }

    /// Changes nothing if a read fails.
    async fn update(&mut self, node: &RulesHandle, copy: &StateCopy) -> Option<()> {
        let queues = node.scrape_queues.get().and_then(Weak::upgrade)?;
        let (id, start_ms, now_ms) = (&copy.origin.workspace, copy.origin.start_ms, node.metadata.time().latest());
        if self.targets.is_none() {
            self.targets = Some(working_targets(node, copy, queues.remote_hosts(id).await).await?);
        }
        let targets = self.targets.as_mut().filter(|targets| !targets.is_empty())?;
        let read = RecentRead { matchers: up(), start_ms: start_ms.max(now_ms - LOOKBACK_MS), end_ms: now_ms };
        for series in queues.recent(id, &read).await.ok()?.series {
            let Some(target) = targets.get_mut(&series.labels) else { continue };
            for (time_ms, value) in series.timestamps.iter().zip(&series.values) {
                if *value == 0.0 {
                    target.is_reached.get_or_insert(false);
                } else if *time_ms > start_ms + MARGIN_MS {
                    target.is_reached = Some(true);
                }
            }
        }
        Some(())
    }
}

fn up() -> Vec<Matcher> {
    vec![Matcher::equal(METRIC_NAME, "up")]
}

/// Returns the targets on `hosts` whose last stored scrape has succeeded.
async fn working_targets(node: &RulesHandle, copy: &StateCopy, hosts: BTreeMap<u64, Arc<str>>) -> Option<HashMap<Labels, WatchedTarget>> {
    if hosts.is_empty() {
        return Some(HashMap::new());
    }
    let (workspace, start_ms) = (node.metadata.view().workspace(&copy.origin.workspace)?, copy.origin.start_ms);
    let (parts, hosts) = (Arc::new(Mutex::new(Vec::new())), Arc::new(hosts));
    let (collected, known) = (Arc::clone(&parts), Arc::clone(&hosts));
    let visitor = move |part: RawSeries| {
        collected.lock().extend(known.contains_key(&TargetScope::of(&part.labels).key()).then(|| part.view().newest().to_raw()));
    };
    node.querier.scan_remaining(&workspace, up(), start_ms - LOOKBACK_MS..=start_ms + MARGIN_MS, Arc::new(visitor)).await.ok()?;
    let stored = MemorySource::new(std::mem::take(&mut *parts.lock()));
    let watch = |series: &RawSeries| {
        let key = TargetScope::of(&series.labels).key();
        Some((series.labels.clone(), WatchedTarget { key, host: Arc::clone(hosts.get(&key)?), is_reached: None }))
    };
    Some(stored.series().filter(|series| series.values.last() == Some(&1.0)).filter_map(watch).collect())
}

/// The alert that tells the receivers of one workspace that this node is cut off.
#[derive(Debug, Default)]
pub(super) struct Report {
    /// Since when it fires, and when it was last sent.
    firing_ms: Option<(Timestamp, Timestamp)>,
}

impl Report {
    /// Fires, repeats or resolves the alert.
    pub(super) async fn update(&mut self, node: &RulesHandle, leader: &Leader, copy: &StateCopy) {
        let (now_ms, resend_ms) = (node.metadata.time().latest(), millis(node.local.config().rules.resend_delay));
        let hosts: Vec<Arc<str>> = copy.isolation.lock().hosts.iter().take(NAMED_MAX + 1).cloned().collect();
        let is_firing = !hosts.is_empty() && !copy.is_silent();
        let since_ms = match self.firing_ms {
            Some((since_ms, sent_ms)) if !is_firing || now_ms - sent_ms >= resend_ms => since_ms,
            None if is_firing => now_ms,
            _ => return,
        };
        self.firing_ms = is_firing.then_some((since_ms, now_ms));
        let resolved_at_ms = (!is_firing).then_some(now_ms);
        let lifecycle = Lifecycle { active_at_ms: since_ms, fired_at_ms: Some(since_ms), resolved_at_ms, ..Lifecycle::default() };
        let external = describe(node, &hosts, lifecycle);
        let built_in = alert::Alert {
            labels: leader.read(|state| state.alertmanager.labels_of_rule_alert((&external.labels).into())),
            annotations: external.annotations.clone(),
            generator_url: Default::default(),
            starts_at_ms: since_ms,
            ends_at_ms: resolved_at_ms.unwrap_or(NEVER),
            expiry: Expiry::Rule,
        };
        // A copy applies every command.
        let _ = leader.propose_alertmanager(alertmanager::Command::PutAlerts(vec![built_in])).await;
        let external = Alert { annotations: copy.annotate(&external.annotations), ..external };
        post_unqueued(node, leader.workspace(), &[external], now_ms + 4 * resend_ms.max(millis(INTERVAL))).await;
    }
}

fn describe(node: &RulesHandle, hosts: &[Arc<str>], lifecycle: Lifecycle) -> Alert {
    let name = node.local.config().node.name.as_str();
    let named = hosts[..hosts.len().min(NAMED_MAX)].join(", ") + if hosts.len() > NAMED_MAX { " and others" } else { "" };
    let description = format!(
        "Node {name} has lost all other nodes, and at the same time its targets on {named}. Either its network is down, or those hosts have \
         failed together. It sends no alerts about them."
    );
    Alert {
        labels: Labels::from_pairs([("alertname", ALERT_NAME), ("node", name), ("severity", "critical")]),
        annotations: [("description".to_owned(), description), ("summary".to_owned(), format!("Flotilla node {name} is cut off."))].into(),
        value_bits: 1f64.to_bits(),
        lifecycle,
    }
}
