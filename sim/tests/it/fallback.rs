//! Alerts while two of five nodes have taken a shard with them.

use crate::support::{NO_USAGE_TRACKING, call, control_leader, list, value, wait_level, wait_placement, write};
use alerting::alertmanager::definition::wrap;
use alerting::receivers::Content;
use fetch::FetchError;
use parking_lot::Mutex;
use scrape_config::job::Protocol;
use scrape_config::result::Body;
use serde_json::Value;
use sim::scenario::{self, Cluster, Node, Series};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

const TARGETS: usize = 6;
const INTERVAL_MS: i64 = 5_000;
const OUTAGE_MS: i64 = 330_000;
/// How much later than that of Prometheus a notification may be.
const DELAY_MS_MAX: i64 = 60_000;
const ALERTMANAGER: &str =
    "route: {receiver: team, group_by: [alertname, instance], group_wait: 0s, group_interval: 1s, repeat_interval: 1d}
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
const TROUBLES: [(&str, i64, i64); 3] = [("Down", 20_000, 0), ("Errors", 0, 10_000), ("Vanished", 0, 0)];

/// By target, the index of its trouble and its times.
type Troubles = BTreeMap<usize, (usize, Vec<Range<i64>>)>;
/// By alert and instance, the time of each notification and whether it is a page.
type Notifications = BTreeMap<(String, String), Vec<(i64, bool)>>;

struct Monitored<'c> {
    _files: tempfile::TempDir,
    nodes: [Node<'c>; 5],
    troubles: Arc<Mutex<Troubles>>,
    notifications: Arc<Mutex<Notifications>>,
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
fn generate_troubles(cluster: &Cluster, start_ms: i64) -> Troubles {
    let mut random = cluster.random("troubles");
    let mut troubles = Troubles::new();
    for target in 0..TARGETS {
        let mut time_ms = start_ms - 20_000;
        let mut next = |pause_s: std::ops::RangeInclusive<u64>| {
            let from_ms = time_ms + random.within(pause_s).cast_signed() * 1000;
            // A series that vanishes while its target changes hands gets no stale marker, also without an outage.
            let handovers = [start_ms, start_ms + OUTAGE_MS].map(|at_ms| at_ms - INTERVAL_MS..at_ms + 3 * INTERVAL_MS);
            let from_ms = handovers.iter().find(|times| times.contains(&from_ms)).map_or(from_ms, |times| times.end);
            time_ms = from_ms + random.within(60..=150).cast_signed() * 1000;
            from_ms..time_ms
        };
        let times = vec![next(0..=120), next(70..=120)];
        troubles.insert(target, (target % TROUBLES.len(), times));
    }
    troubles
}

/// Returns two nodes that are the majority of a shard of `workspace`, but neither of the meta group nor of a control group.
async fn fatal_pair<'c>(nodes: &[Node<'c>], workspace: &str) -> [Node<'c>; 2] {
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
        has_lost(workspace) && !has_lost("(meta)") && !has_lost("(control)")
    };
    let fatal: Vec<_> = pairs.filter(is_fatal).collect();
    *nodes[0].cluster.random("pair").pick(&fatal).unwrap_or_else(|| panic!("{groups:?}"))
}

impl<'c> Monitored<'c> {
    async fn start(cluster: &'c Cluster) -> Self {
        let (troubles, notifications) = (Arc::<Mutex<Troubles>>::default(), Arc::<Mutex<Notifications>>::default());
        let (planned, received) = (Arc::clone(&troubles), Arc::clone(&notifications));
        cluster.on_start(move |node| {
            let (planned, time) = (Arc::clone(&planned), Arc::clone(node.cluster().time()));
            node.scraper().fetcher().intercept(Arc::new(move |url| {
                let result = scrape(&planned.lock(), url.split(['-', '.']).nth(1).unwrap().parse().unwrap(), time.latest());
                Box::pin(async { result })
            }));
            let (received, time) = (Arc::clone(&received), Arc::clone(node.cluster().time()));
            node.rules().notifier().intercept(move |_, message| {
                let Content::Http(http) = &message.content else { panic!("the only integration is a webhook") };
                let body: Value = serde_json::from_str(http.requests[0].body.expose()).unwrap();
                let [alert, instance] = ["alertname", "instance"].map(|name| body["groupLabels"][name].as_str().unwrap_or("").to_owned());
                received.lock().entry((alert, instance)).or_default().push((time.latest(), body["status"] == "firing"));
                Box::pin(async { Ok(Default::default()) })
            });
        });
        let files = tempfile::tempdir().unwrap();
        let file = files.path().join("prometheus.yml");
        let targets: Vec<String> =
            (0..TARGETS).map(|n| format!("{{targets: ['target-{n}.invalid:80'], labels: {{instance: '{n}'}}}}")).collect();
        let job = format!("{{job_name: a, scrape_interval: {INTERVAL_MS}ms, static_configs: [{}]}}", targets.join(", "));
        std::fs::write(&file, format!("scrape_configs: [{job}]")).unwrap();
        let nodes =
            cluster.start(&["--cluster.initial-shards=5", NO_USAGE_TRACKING, &format!("--scrape.config-file={}", file.display())]).await;
        wait_level(&nodes).await;
        call(nodes[0], "POST", "/mimir/api/v1/alerts", &wrap(ALERTMANAGER, &[])).await.assert_status(201);
        Self::beat(nodes[0], 3).await;
        call(nodes[0], "PUT", "/config/v1/rules/main", RULES).await.assert_status(202);
        Self::beat(nodes[0], 8).await;
        Self { _files: files, nodes, troubles, notifications }
    }

    /// Pushes a counter, as a sender without a queue does.
    async fn beat(node: Node<'_>, count: usize) {
        for _ in 0..count {
            node.cluster.sleep(model::time::duration(INTERVAL_MS)).await;
            let now_ms = node.cluster.now_ms();
            write(node, "default", &[Series::new("beat", &[], &[(now_ms, now_ms as f64)])]).await.assert_status(204);
        }
    }

    /// Checks that each trouble has had one page and one "resolved", in time, and that nothing else was sent.
    fn check(&self) {
        let mut notifications = self.notifications.lock().clone();
        for (target, (kind, times)) in &*self.troubles.lock() {
            let (alert, page_ms, resolve_ms) = TROUBLES[*kind];
            let expected: Vec<_> = times.iter().flat_map(|time| [(time.start + page_ms, true), (time.end + resolve_ms, false)]).collect();
            let sent = notifications.remove(&(alert.to_owned(), target.to_string())).unwrap_or_default();
            let latest_ms = DELAY_MS_MAX + 2 * INTERVAL_MS;
            let is_right =
                |(sent, due): (&(i64, bool), &(i64, bool))| sent.1 == due.1 && (-INTERVAL_MS..=latest_ms).contains(&(sent.0 - due.0));
            assert!(
                sent.len() == expected.len() && sent.iter().zip(&expected).all(is_right),
                "{alert} {target}: {sent:?}, not {expected:?}"
            );
        }
        let beating = notifications.remove(&("Beating".to_owned(), String::new())).unwrap();
        assert!(matches!(beating[..], [(_, true)]), "a frozen alert neither resolves nor pages again: {beating:?}");
        assert_eq!(notifications, Notifications::new());
    }
}

async fn waiting(node: Node<'_>) -> String {
    let groups = node.get("/api/v1/rules").await.assert_status(200).json()["data"]["groups"].take();
    let rules = groups.as_array().unwrap().iter().flat_map(|group| group["rules"].as_array().unwrap().iter().chain([group]));
    rules.filter_map(|one| Some(format!("{}: {}\n", one["name"].as_str()?, one["waiting"].as_str()?))).collect()
}

/// A time in which two nodes are dead.
struct Outage<'m, 'c> {
    monitored: &'m Monitored<'c>,
    dead: [Node<'c>; 2],
    survivors: Vec<Node<'c>>,
    start_ms: i64,
}

impl<'m, 'c> Outage<'m, 'c> {
    async fn begin(monitored: &'m Monitored<'c>, troubles: impl FnOnce(i64) -> Troubles) -> Self {
        let dead = fatal_pair(&monitored.nodes, "default").await;
        let survivors: Vec<Node<'_>> = monitored.nodes.into_iter().filter(|node| !dead.contains(node)).collect();
        let start_ms = dead[0].cluster.now_ms() + 4 * INTERVAL_MS;
        *monitored.troubles.lock() = troubles(start_ms);
        Monitored::beat(survivors[0], 4).await;
        dead.iter().for_each(|node| node.kill());
        Self { monitored, dead, survivors, start_ms }
    }

    async fn last_for(&self, length_ms: i64) {
        let cluster = self.dead[0].cluster;
        cluster.sleep(model::time::duration(self.start_ms + length_ms - cluster.now_ms())).await;
    }

    /// With full disks, the spool is in memory, and its oldest scrapes are dropped.
    fn lose_spools(&self) {
        for node in &self.survivors {
            let folder = node.inspect(|node| node.cluster().config().node.data.join("scrape-spool")).unwrap();
            std::fs::read_dir(folder).into_iter().flatten().for_each(|file| std::fs::write(file.unwrap().path(), "").unwrap());
        }
    }

    async fn end(&self) {
        let waits = waiting(self.survivors[0]).await;
        assert!(waits.contains("alerts: only alerts are evaluated, because a shard has no majority"), "{waits}");
        assert!(waits.contains("Silent: frozen during an outage, because samples of") && !waits.contains("Down:"), "{waits}");
        futures::future::join(self.dead[0].restart(), self.dead[1].restart()).await;
        // The sender backs off.
        self.survivors[0].cluster.sleep(Duration::from_secs(15)).await;
        Monitored::beat(self.survivors[0], 49).await;
        self.monitored.check();
        assert_eq!(waiting(self.survivors[0]).await, "");
    }
}

#[test]
fn generated_troubles_of_scraped_targets_page_once_while_a_shard_has_no_majority() {
    scenario::run(async |cluster| {
        let monitored = Monitored::start(cluster).await;
        let outage = Outage::begin(&monitored, |start_ms| generate_troubles(cluster, start_ms)).await;
        outage.last_for(OUTAGE_MS).await;
        outage.end().await;
        // At most 60 slots are made up for, and the nodes need a moment to return.
        let query = format!("sum_over_time(targets[{}ms])", 57 * INTERVAL_MS);
        assert_eq!(value(outage.survivors[0], "default", &query, outage.start_ms + OUTAGE_MS).await, (57 * TARGETS) as f64);
    });
}

#[test]
fn generated_alerts_that_have_fallen_back_do_not_change_when_the_spooled_scrapes_are_lost() {
    scenario::run(async |cluster| {
        let monitored = Monitored::start(cluster).await;
        let outage = Outage::begin(&monitored, |start_ms| generate_troubles(cluster, start_ms)).await;
        outage.last_for(OUTAGE_MS).await;
        outage.lose_spools();
        outage.end().await;
    });
}

#[test]
fn restarts_that_lose_all_unwritten_scrapes_neither_page_nor_resolve() {
    scenario::run(async |cluster| {
        let monitored = Monitored::start(cluster).await;
        // Of each kind, one trouble ends before the restarts, and one outlasts the outage.
        let times = [-20_000..50_000, 20_000..OUTAGE_MS + 100_000];
        let trouble = |start_ms: i64, target: usize| {
            let time = &times[target / TROUBLES.len()];
            (target, (target % TROUBLES.len(), Vec::from_iter(Some(start_ms + time.start..start_ms + time.end))))
        };
        let outage = Outage::begin(&monitored, |start_ms| (0..TARGETS).map(|target| trouble(start_ms, target)).collect()).await;
        outage.last_for(80_000).await;
        let added = "groups: [{name: g, interval: 5s, rules: [{alert: Added, expr: 'absent_over_time(beat[30s])'}]}]";
        call(outage.survivors[0], "PUT", "/config/v1/rules/added", added).await.assert_status(202);
        for at_ms in [120_000, 220_000] {
            outage.last_for(at_ms).await;
            outage.lose_spools();
            outage.survivors.iter().for_each(|node| node.kill());
            outage.survivors.iter().for_each(|node| node.start());
        }
        outage.last_for(OUTAGE_MS).await;
        outage.end().await;
    });
}

#[test]
fn failovers_and_rolling_restarts_start_no_fallback() {
    scenario::run(async |cluster| {
        let monitored = Monitored::start(cluster).await;
        let leader = control_leader(monitored.nodes[0]).await;
        let node = monitored.nodes.into_iter().find(|node| *node != leader).unwrap();
        let is_ordinary = async || !waiting(node).await.contains("only alerts");
        leader.kill();
        Monitored::beat(node, 12).await;
        assert!(is_ordinary().await);
        leader.restart().await;
        for other in monitored.nodes.into_iter().filter(|other| *other != node) {
            other.stop().await;
            Monitored::beat(node, 3).await;
            assert!(is_ordinary().await);
            other.restart().await;
        }
        monitored.check();
    });
}

#[test]
fn the_alerts_that_nodes_compute_for_a_failed_system_workspace_reach_external_alertmanagers() {
    scenario::run(async |cluster| {
        let bodies = Arc::<Mutex<String>>::default();
        let received = Arc::clone(&bodies);
        cluster.on_start(move |node| {
            let received = Arc::clone(&received);
            node.rules().notifier().intercept(move |_, message| {
                let Content::Http(http) = &message.content else { panic!("alerts are posted") };
                received.lock().push_str(http.requests[0].body.expose());
                Box::pin(async { Ok(Default::default()) })
            });
        });
        let nodes = cluster.start::<5>(&["--cluster.initial-shards=5", NO_USAGE_TRACKING, "--self-metrics.interval=30s"]).await;
        wait_level(&nodes).await;
        let settings = "alerting: {alertmanagers: [static_configs: [targets: ['alertmanager.invalid:9093']]]}";
        call(nodes[0], "PUT", "/workspaces/system/config/v1/rule-settings", settings).await.assert_status(202);
        fatal_pair(&nodes, "system").await.iter().for_each(|node| node.kill());
        let has_arrived = async || bodies.lock().contains(r#""fallback":"true""#).then_some(());
        cluster.eventually("an alert of a node arrives", Duration::from_secs(600), has_arrived).await;
    });
}
