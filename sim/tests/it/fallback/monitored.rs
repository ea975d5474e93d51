//! A cluster that scrapes targets with planned troubles, and what it tells its receivers and an external Alertmanager.

use crate::support::{NO_USAGE_TRACKING, call, list, wait_level, wait_placement, write};
use alerting::alertmanager::definition::wrap;
use alerting::receivers::Content;
use fetch::FetchError;
use parking_lot::Mutex;
use scrape_config::job::Protocol;
use scrape_config::result::Body;
use serde_json::Value;
use sim::scenario::{Cluster, Node, Series};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

pub(super) const TARGETS: usize = 6;
pub(super) const INTERVAL_MS: i64 = 5_000;
pub(super) const OUTAGE_MS: i64 = 330_000;
/// How much later than that of Prometheus a notification may be.
pub(super) const DELAY_MS_MAX: i64 = 60_000;
pub(super) const RESERVE_BYTES: u64 = 10;
const ALERTMANAGER: &str =
    "route: {receiver: team, group_by: [alertname, instance], group_wait: 0s, group_interval: 1s, repeat_interval: 1d}
inhibit_rules: [{source_matchers: [alertname=Source], target_matchers: [alertname=Inhibited]}]
receivers: [{name: team, webhook_configs: [url: 'http://receiver.invalid/']}]";
const RULES: &str = "groups:
- name: alerts
  interval: 5s
  rules:
  - {alert: Down, expr: up == 0, for: 20s}
  - {alert: Errors, expr: 'instance:errors:nonzero'}
  - {alert: Vanished, expr: 'up == 1 unless on (instance) worker'}
- name: records
  interval: 5s
  rules:
  - {record: 'instance:errors:nonzero', expr: 'sum by (job, instance) (rate(errors[20s])) > 0'}
  - {record: 'targets', expr: 'count(up)'}
- name: pushed
  interval: 5s
  rules:
  - {alert: Silent, expr: 'absent_over_time(beat[30s])'}
  - {alert: Beating, expr: 'rate(beat[20s]) > 0'}";
/// Each alert, with the time from the start of its trouble to its page, and from the end to its "resolved".
pub(super) const TROUBLES: [(&str, i64, i64); 3] = [("Down", 20_000, 0), ("Errors", 0, 10_000), ("Vanished", 0, 0)];

/// By target, the index of its trouble and its times.
pub(super) type Troubles = BTreeMap<usize, (usize, Vec<Range<i64>>)>;
/// By alert and instance, the time of each notification and whether it is a page.
pub(super) type Notifications = BTreeMap<(String, String), Vec<(i64, bool)>>;

pub(super) struct Monitored<'c> {
    files: tempfile::TempDir,
    pub(super) nodes: Vec<Node<'c>>,
    pub(super) troubles: Arc<Mutex<Troubles>>,
    /// The name of a node, with each target to which it has no route.
    pub(super) unreachable: Arc<Mutex<BTreeSet<(String, usize)>>>,
    /// The free space of each disk, if that is short. The reserve is [`RESERVE_BYTES`].
    free_bytes: Arc<Mutex<Option<u64>>>,
    pub(super) notifications: Arc<Mutex<Notifications>>,
    pub(super) external: Arc<Mutex<ExternalAlertmanager>>,
    /// The annotations with which nodes have said that they send on their own.
    pub(super) senders_alone: Arc<Mutex<BTreeSet<String>>>,
}

/// By alert and instance, the times in which an Alertmanager has had it as firing.
#[derive(Debug, Default)]
pub(super) struct ExternalAlertmanager(BTreeMap<(String, String), Vec<Range<i64>>>);

impl ExternalAlertmanager {
    fn post(&mut self, alert: &Value, now_ms: i64) {
        let ends_ms = model::time::parse_time(alert["endsAt"].as_str().unwrap()).unwrap().max(now_ms);
        let times = self.0.entry(key_of(&alert["labels"])).or_default();
        match times.last_mut().filter(|last| last.end > now_ms) {
            Some(last) => last.end = ends_ms,
            None => times.extend((ends_ms > now_ms).then_some(now_ms..ends_ms)),
        }
    }

    /// Returns what it has sent until now, if it sends each change at once.
    pub(super) fn notifications(&self, now_ms: i64) -> Notifications {
        let changes = |time: &Range<i64>| [(time.start, true), (time.end, false)].into_iter().filter(|(at_ms, _)| *at_ms <= now_ms);
        self.0
            .iter()
            .filter(|(_, times)| !times.is_empty())
            .map(|(key, times)| (key.clone(), times.iter().flat_map(changes).collect()))
            .collect()
    }
}

fn key_of(labels: &Value) -> (String, String) {
    ["alertname", "instance"].map(|name| labels[name].as_str().unwrap_or("").to_owned()).into()
}

fn scrape(troubles: &Troubles, target: usize, now_ms: i64) -> Result<Body, FetchError> {
    let (kind, times) = troubles.get(&target).cloned().unwrap_or_default();
    let alert = times.iter().any(|time| time.contains(&now_ms)).then_some(TROUBLES[kind].0);
    let errors: i64 =
        times.iter().filter(|_| TROUBLES[kind].0 == "Errors").map(|time| now_ms.clamp(time.start, time.end) - time.start).sum();
    let worker = if alert == Some("Vanished") { "" } else { "worker 1\n" };
    let body = Body { bytes: format!("errors {errors}\n{worker}").into(), protocol: Protocol::Text0 };
    if alert == Some("Down") { Err(FetchError::Timeout { timeout: Duration::ZERO }) } else { Ok(body) }
}

/// Gives each target troubles that begin before, in or after an outage from `start_ms`.
pub(super) fn generate_troubles(cluster: &Cluster, start_ms: i64) -> Troubles {
    let mut random = cluster.random("troubles");
    let mut troubles = Troubles::new();
    for target in 0..TARGETS {
        let mut time_ms = start_ms - 20_000;
        let mut next = |pause_s: std::ops::RangeInclusive<u64>| {
            let from_ms = time_ms + random.within(pause_s).cast_signed() * 1000;
            time_ms = from_ms + random.within(60..=150).cast_signed() * 1000;
            from_ms..time_ms
        };
        let times = vec![next(0..=120), next(70..=120)];
        troubles.insert(target, (target % TROUBLES.len(), times));
    }
    troubles
}

/// Returns two nodes that are the majority of a group of `owner`, and of none of `spared`.
pub(super) async fn fatal_pair<'c>(nodes: &[Node<'c>], owner: &str, spared: &[&str]) -> [Node<'c>; 2] {
    wait_placement(nodes[0], "no replica moves", |_| true).await;
    let groups = list(nodes[0], "/cluster/shards").await;
    let pairs = nodes.iter().flat_map(|a| nodes.iter().filter(|b| a.id() < b.id()).map(|b| [*a, *b]));
    let is_fatal = |pair: &[Node<'_>; 2]| {
        let loses_majority = |group: &&Value| {
            let replicas = group["replicas"].as_array().unwrap();
            2 * replicas.iter().filter(|replica| pair.iter().any(|node| replica["store"] == node.id())).count() > replicas.len()
        };
        let lost: Vec<&Value> = groups.iter().filter(loses_majority).collect();
        let has_lost = |workspace: &str| lost.iter().any(|group| group["workspace"] == workspace);
        has_lost(owner) && !spared.iter().any(|other| has_lost(other))
    };
    let fatal: Vec<_> = pairs.filter(is_fatal).collect();
    *nodes[0].cluster.random("pair").pick(&fatal).unwrap_or_else(|| panic!("{groups:?}"))
}

impl<'c> Monitored<'c> {
    pub(super) async fn start<const N: usize>(cluster: &'c Cluster, shards: usize) -> Self {
        let (troubles, unreachable, free_bytes, notifications, external, senders_alone) = Default::default();
        let this = Self {
            files: tempfile::tempdir().unwrap(),
            nodes: Vec::new(),
            troubles,
            unreachable,
            free_bytes,
            notifications,
            external,
            senders_alone,
        };
        let (planned, unreachable) = (Arc::clone(&this.troubles), Arc::clone(&this.unreachable));
        let receivers = (Arc::clone(&this.notifications), Arc::clone(&this.external), Arc::clone(&this.senders_alone));
        let free_bytes = Arc::clone(&this.free_bytes);
        cluster.on_start(move |node| {
            free_bytes.lock().iter().for_each(|bytes| _ = node.cluster().disk_state().record(*bytes, RESERVE_BYTES));
            let (planned, unreachable, time) = (Arc::clone(&planned), Arc::clone(&unreachable), Arc::clone(node.cluster().time()));
            let name = node.cluster().config().node.name.clone();
            node.scraper().fetcher().intercept(Arc::new(move |url| {
                let target = url.split(['-', '.']).nth(1).unwrap().parse().unwrap();
                let result = match unreachable.lock().contains(&(name.clone(), target)) {
                    true => Err(FetchError::Timeout { timeout: Duration::ZERO }),
                    false => scrape(&planned.lock(), target, time.latest()),
                };
                Box::pin(async { result })
            }));
            let ((received, external, senders_alone), time) = (receivers.clone(), Arc::clone(node.cluster().time()));
            node.rules().notifier().intercept(move |_, message| {
                let Content::Http(http) = &message.content else { panic!("the only integration is a webhook") };
                let body: Value = serde_json::from_str(http.requests[0].body.expose()).unwrap();
                for alert in body.as_array().or(body["alerts"].as_array()).unwrap() {
                    senders_alone.lock().extend(alert["annotations"]["sent_by_minority"].as_str().map(str::to_owned));
                }
                match body.as_array() {
                    Some(alerts) => alerts.iter().for_each(|alert| external.lock().post(alert, time.latest())),
                    None => {
                        received.lock().entry(key_of(&body["groupLabels"])).or_default().push((time.latest(), body["status"] == "firing"))
                    }
                }
                Box::pin(async { Ok(Default::default()) })
            });
        });
        let file = this.files.path().join("prometheus.yml");
        let targets: Vec<String> =
            (0..TARGETS).map(|n| format!("{{targets: ['target-{n}.invalid:80'], labels: {{instance: '{n}'}}}}")).collect();
        let job = format!("{{job_name: a, scrape_interval: {INTERVAL_MS}ms, static_configs: [{}]}}", targets.join(", "));
        std::fs::write(&file, format!("scrape_configs: [{job}]")).unwrap();
        let (shards, file) = (format!("--cluster.initial-shards={shards}"), format!("--scrape.config-file={}", file.display()));
        let nodes = cluster.start::<N>(&[&shards, NO_USAGE_TRACKING, &file]).await;
        wait_level(&nodes).await;
        call(nodes[0], "POST", "/mimir/api/v1/alerts", &wrap(ALERTMANAGER, &[])).await.assert_status(201);
        let settings = "alerting: {alertmanagers: [static_configs: [targets: ['alertmanager.invalid:9093']]]}";
        call(nodes[0], "PUT", "/config/v1/rule-settings", settings).await.assert_status(202);
        Self::beat(nodes[0], 3).await;
        call(nodes[0], "PUT", "/config/v1/rules/main", RULES).await.assert_status(202);
        Self::beat(nodes[0], 8).await;
        Self { nodes: nodes.into(), ..this }
    }

    /// Adds the target [`TARGETS`].
    pub(super) async fn add_slow_target(&self, interval_ms: i64) {
        let file = self.files.path().join("prometheus.yml");
        let target = format!("{{targets: ['target-{TARGETS}.invalid:80'], labels: {{instance: '{TARGETS}'}}}}");
        let job = format!("scrape_configs: [{{job_name: slow, scrape_interval: {interval_ms}ms, static_configs: [{target}]}}, ");
        std::fs::write(&file, std::fs::read_to_string(&file).unwrap().replace("scrape_configs: [", &job)).unwrap();
        for node in &self.nodes {
            call(*node, "POST", "/-/reload", "").await.assert_status(200);
        }
    }

    pub(super) fn set_free_bytes(&self, bytes: u64) {
        *self.free_bytes.lock() = Some(bytes);
        self.nodes.iter().for_each(|node| _ = node.inspect(|node| node.cluster().disk_state().record(bytes, RESERVE_BYTES)));
    }

    /// Pushes a counter, as a sender without a queue does.
    pub(super) async fn beat(node: Node<'_>, count: usize) {
        for _ in 0..count {
            node.cluster.sleep(model::time::duration(INTERVAL_MS)).await;
            let now_ms = node.cluster.now_ms();
            write(node, "default", &[Series::new("beat", &[], &[(now_ms, now_ms as f64)])]).await.assert_status(204);
        }
    }

    /// Returns the notifications of the built-in Alertmanager and of the external one.
    pub(super) fn sent(&self) -> [Notifications; 2] {
        [self.notifications.lock().clone(), self.external.lock().notifications(self.nodes[0].cluster.now_ms())]
    }

    /// Checks that each trouble has had one page and one "resolved", in time, and that nothing else was sent.
    pub(super) fn check(&self) {
        self.sent().into_iter().for_each(|notifications| self.check_exact(notifications));
    }

    fn check_exact(&self, mut notifications: Notifications) {
        for (target, (kind, times)) in &*self.troubles.lock() {
            let (alert, page_ms, resolve_ms) = TROUBLES[*kind];
            let expected: Vec<_> = times.iter().flat_map(|time| [(time.start + page_ms, true), (time.end + resolve_ms, false)]).collect();
            let sent = notifications.remove(&(alert.to_owned(), target.to_string())).unwrap_or_default();
            let latest_ms = DELAY_MS_MAX + 2 * INTERVAL_MS;
            let mut pairs = sent.iter().zip(&expected);
            let is_right = pairs.all(|(sent, due)| sent.1 == due.1 && (-INTERVAL_MS..=latest_ms).contains(&(sent.0 - due.0)));
            assert!(sent.len() == expected.len() && is_right, "{alert} {target}: {sent:?}, not {expected:?}");
        }
        let beating = notifications.remove(&("Beating".to_owned(), String::new())).unwrap();
        assert!(matches!(beating[..], [(_, true)]), "a frozen alert neither resolves nor pages again: {beating:?}");
        assert_eq!(notifications, Notifications::new());
    }
}
