//! What the restarts of a single node cost, with the default intervals and lookback. Each test names the time of a plain Prometheus.

use super::check::Notifications;
use super::sources::NEVER;
use crate::support::{NO_USAGE_TRACKING, call, wait_level};
use futures::future::select;
use sim::scenario::{self, Cluster, Node, Series};
use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const SCRAPE_INTERVAL_S: u64 = 15;
/// A scrape, an evaluation, and the 30 s that the guarantee allows.
const PAGE_DELAY_S: i64 = 60;
const ALERTMANAGER: &str = "route: {receiver: hook, group_by: ['...'], group_wait: 1s, group_interval: 1s}
receivers: [{name: hook, webhook_configs: [{url: 'http://webhook.invalid/'}]}]
inhibit_rules: [{source_matchers: [alertname=Cause], target_matchers: [alertname=Symptom]}]";

/// One node, and pods whose samples are lost while it is down, as those of its own scrapes are.
struct Server<'c> {
    node: Node<'c>,
    notifications: Notifications,
    /// The names of the pods. Those that end in `!` have a fault.
    pods: RefCell<Vec<&'static str>>,
    is_down: Cell<bool>,
    /// Whether the node notes a refused write each second.
    is_refusing: Arc<AtomicBool>,
}

impl Server<'_> {
    async fn sleep(&self, seconds: u64) {
        self.node.cluster.sleep(Duration::from_secs(seconds)).await;
    }

    fn now_s(&self) -> i64 {
        self.node.cluster.now_ms() / 1000
    }

    /// Replaces the pods, and returns the time.
    fn set_pods(&self, pods: &[&'static str]) -> i64 {
        self.pods.replace(pods.to_vec());
        self.now_s()
    }

    async fn restart_after(&self, seconds: u64) {
        self.is_down.set(true);
        self.node.kill();
        self.sleep(seconds).await;
        self.node.restart().await;
        self.is_down.set(false);
    }

    async fn scrape(&self) {
        loop {
            let now_ms = self.node.cluster.now_ms();
            let series_of = |pod: &&str| {
                let labels = [("job", "web"), ("instance", pod.trim_end_matches('!'))];
                let fault = f64::from(pod.ends_with('!'));
                let values = [("fault", fault), ("up", 1.0 - fault), ("seconds_total", now_ms as f64 / 1000.0)];
                values.map(|(name, value)| Series::new(name, &labels, &[(now_ms, value)]))
            };
            let series: Vec<Series> = self.pods.borrow().iter().flat_map(series_of).collect();
            let write = async {
                if !self.is_down.get() {
                    self.node.write("default", &series).await;
                }
            };
            futures::future::join(write, self.sleep(SCRAPE_INTERVAL_S)).await;
        }
    }

    /// Returns the incidents of all alerts with a name, in seconds since `origin_s`.
    fn incidents(&self, name: &str, origin_s: i64) -> Vec<Range<i64>> {
        let all = self.notifications.get().0.into_iter().filter(|(alert, _)| alert.get("alertname") == Some(name));
        let second = |time_ms: i64| if time_ms == NEVER { NEVER } else { time_ms / 1000 - origin_s };
        all.flat_map(|(_, incidents)| incidents).map(|incident| second(incident.start)..second(incident.end)).collect()
    }

    fn assert_paged_once(&self, name: &str, origin_s: i64, within_s: i64) {
        let incidents = self.incidents(name, origin_s);
        assert!(incidents.len() == 1 && (0..=within_s).contains(&incidents[0].start), "{name}: {incidents:?}");
    }
}

/// Runs `script` after the pods `a` and `b` have been scraped for 100 s.
async fn run(cluster: &Cluster, rules: &str, script: impl AsyncFnOnce(&Server<'_>)) {
    let notifications = Notifications::default();
    let webhook = notifications.clone();
    let is_refusing = Arc::new(AtomicBool::new(false));
    let switch = Arc::clone(&is_refusing);
    cluster.on_start(move |node| {
        webhook.receive_from(node);
        let rules = Arc::clone(node.rules());
        let switch = Arc::clone(&switch);
        node.cluster().tasks().spawn("refusals", async move {
            loop {
                if switch.load(Ordering::Relaxed) {
                    rules.note_refused_write("default");
                }
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        });
    });
    let [node] = cluster.start(&[NO_USAGE_TRACKING]).await;
    wait_level(&[node]).await;
    let server = Server { node, notifications, pods: RefCell::new(vec!["a", "b"]), is_down: Cell::new(false), is_refusing };
    let script = async {
        server.sleep(20).await;
        call(node, "POST", "/mimir/api/v1/alerts", &alerting::alertmanager::definition::wrap(ALERTMANAGER, &[])).await.assert_status(201);
        let file = format!("groups: [{{name: g, interval: 15s, rules: [{rules}]}}]");
        call(node, "PUT", "/config/v1/rules/main", &file).await.assert_status(202);
        server.sleep(80).await;
        script(&server).await;
    };
    select(Box::pin(script), pin!(server.scrape())).await;
}

#[test]
fn a_gap_in_a_window_delays_no_page_and_no_inhibition() {
    let rules = "{alert: Cause, expr: 'max_over_time(fault[5m]) > 0'}, {alert: Symptom, expr: 'fault > 0'},
        {alert: Flaky, expr: 'avg_over_time(up[10m]) < 1'}";
    scenario::run(async |cluster| {
        run(cluster, rules, async |server| {
            server.restart_after(20).await;
            let fault_s = server.set_pods(&["a!", "b"]);
            server.sleep(90).await;
            server.assert_paged_once("Cause", fault_s, PAGE_DELAY_S);
            server.assert_paged_once("Flaky", fault_s, PAGE_DELAY_S);
            assert_eq!(server.incidents("Symptom", fault_s), []);
        })
        .await;
    });
}

#[test]
fn a_missed_rare_push_delays_no_page() {
    scenario::run(async |cluster| {
        run(cluster, "{alert: Down, expr: 'up == 0', for: 1m}, {alert: AnyDown, expr: 'min(up) == 0', for: 1m}", async |server| {
            let pushes: Vec<_> = [-890, -590, -290].map(|offset_s| ((server.now_s() + offset_s) * 1000, 1.0)).into();
            server.node.write("default", &[Series::new("up", &[("job", "backup")], &pushes)]).await.assert_status(204);
            server.restart_after(20).await;
            let fault_s = server.set_pods(&["a!", "b"]);
            server.sleep(180).await;
            server.assert_paged_once("Down", fault_s, 60 + PAGE_DELAY_S);
            server.assert_paged_once("AnyDown", fault_s, 60 + PAGE_DELAY_S);
        })
        .await;
    });
}

#[test]
fn repeated_restarts_do_not_renew_the_wait_for_a_replaced_pod() {
    scenario::run(async |cluster| {
        run(cluster, "{alert: Down, expr: 'up == 0'}, {alert: AnyDown, expr: 'min(up) == 0'}", async |server| {
            server.set_pods(&["a!", "c"]);
            server.restart_after(30).await;
            let fault_s = server.now_s();
            for _ in 0..3 {
                server.sleep(60).await;
                server.restart_after(30).await;
            }
            server.assert_paged_once("Down", fault_s, PAGE_DELAY_S);
            // The series of `b` is an input of this alert.
            server.assert_paged_once("AnyDown", fault_s, 90 + 30);
        })
        .await;
    });
}

#[test]
fn an_incident_that_ends_while_its_alert_waits_is_paged_and_resolved() {
    scenario::run(async |cluster| {
        run(cluster, "{alert: AnyDown, expr: 'min(up) == 0'}", async |server| {
            server.set_pods(&["a"]);
            server.restart_after(20).await;
            let fault_s = server.set_pods(&["a!"]);
            server.sleep(20).await;
            server.set_pods(&["a"]);
            server.sleep(150).await;
            server.assert_paged_once("AnyDown", fault_s, 90 + 30);
            assert!(server.incidents("AnyDown", fault_s)[0].end < NEVER);
        })
        .await;
    });
}

#[test]
fn a_gap_neither_resolves_an_alert_that_stays_true_nor_makes_a_series_absent() {
    let rules = "{alert: Busy, expr: 'rate(seconds_total{instance=\"a\"}[1m]) > 0.9', for: 1m}, {alert: Gone, expr: 'absent(up)'}";
    scenario::run(async |cluster| {
        run(cluster, rules, async |server| {
            server.sleep(60).await;
            server.restart_after(70).await;
            server.sleep(100).await;
            assert!(matches!(&server.incidents("Busy", 0)[..], [only] if only.end == NEVER), "{:?}", server.incidents("Busy", 0));
            // The first scrape comes after the first slot.
            server.set_pods(&[]);
            server.restart_after(320).await;
            server.sleep(20).await;
            server.set_pods(&["a", "b"]);
            server.sleep(60).await;
            assert_eq!(server.incidents("Gone", 0), []);
        })
        .await;
    });
}

#[test]
fn a_rule_that_is_moved_added_or_relabelled_during_a_wait_waits_for_the_backlog() {
    let blip = "{alert: Blip, expr: 'fault{instance=\"a\"} > 0'}";
    let silent = "{alert: Silent, expr: 'time() - timestamp(up) > 40 and on(instance) up{instance=\"a\"}', labels: {instance: b}}";
    scenario::run(async |cluster| {
        run(cluster, &format!("{blip}, {silent}"), async |server| {
            let stopped_s = server.set_pods(&["b"]);
            server.restart_after(70).await;
            server.sleep(30).await;
            let added = "{alert: Added, expr: 'absent_over_time(up{instance=\"a\"}[40s])'}";
            let file = format!("groups: [{{name: renamed, interval: 15s, rules: [{blip}, {silent}, {added}]}}]");
            call(server.node, "PUT", "/config/v1/rules/main", &file).await.assert_status(202);
            server.sleep(35).await;
            let times = || (stopped_s..server.now_s()).step_by(SCRAPE_INTERVAL_S as usize);
            let series = |name, value_at: &dyn Fn(i64) -> f64| {
                let samples: Vec<_> = times().map(|time_s| (time_s * 1000, value_at(time_s - stopped_s))).collect();
                Series::new(name, &[("job", "web"), ("instance", "a")], &samples)
            };
            let backlog = [series("up", &|_| 1.0), series("fault", &|age_s| f64::from((15..50).contains(&age_s)))];
            server.node.write("default", &backlog).await.assert_status(204);
            let backlog_s = server.set_pods(&["a", "b"]);
            server.sleep(60).await;
            server.assert_paged_once("Blip", backlog_s, 30);
            assert_eq!([server.incidents("Added", 0), server.incidents("Silent", 0)], [[], []]);
        })
        .await;
    });
}

const GONE: &str = "{alert: Gone, expr: 'absent_over_time(up{job=\"web\", instance=\"a\"}[40s])'}, {alert: Down, expr: 'up == 0'}";

#[test]
fn a_sender_that_gets_503_causes_no_false_page_and_delays_no_other() {
    refuse_a_sender(0, 75);
}

#[test]
fn a_sender_that_gets_503_between_two_scrapes_causes_no_false_page() {
    refuse_a_sender(7, 60);
}

#[test]
fn a_sender_that_gets_503_after_a_pause_causes_no_false_page() {
    refuse_a_sender(25, 50);
}

fn refuse_a_sender(refused_after_s: u64, refused_for_s: u64) {
    scenario::run(async |cluster| {
        run(cluster, GONE, async |server| {
            server.is_refusing.store(true, Ordering::Relaxed);
            server.sleep(refused_after_s).await;
            let refused_s = server.set_pods(&["b!"]);
            server.sleep(refused_for_s).await;
            server.assert_paged_once("Down", refused_s, PAGE_DELAY_S);
            let times = (refused_s..server.now_s()).step_by(SCRAPE_INTERVAL_S as usize);
            let samples: Vec<_> = times.map(|time_s| (time_s * 1000, 1.0)).collect();
            server.node.write("default", &[Series::new("up", &[("job", "web"), ("instance", "a")], &samples)]).await.assert_status(204);
            server.set_pods(&["a", "b"]);
            server.sleep(90).await;
            assert_eq!(server.incidents("Gone", refused_s), []);
        })
        .await;
    });
}

#[test]
fn continued_refusals_do_not_renew_the_wait() {
    scenario::run(async |cluster| {
        run(cluster, GONE, async |server| {
            server.is_refusing.store(true, Ordering::Relaxed);
            let first_s = server.set_pods(&["b"]);
            server.sleep(150).await;
            server.assert_paged_once("Gone", first_s, 90 + 30);
            server.set_pods(&["a", "b"]);
            server.sleep(60).await;
            let second_s = server.set_pods(&["b"]);
            server.sleep(70).await;
            let incidents = server.incidents("Gone", second_s);
            assert!(matches!(&incidents[..], [_, second] if second.start <= 40 + 15), "{incidents:?}");
        })
        .await;
    });
}
