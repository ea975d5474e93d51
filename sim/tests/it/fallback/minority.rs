//! Alerts while the control group cannot commit.

use super::monitored::{DELAY_MS_MAX, INTERVAL_MS, Monitored, Notifications, OUTAGE_MS, TARGETS, TROUBLES, Troubles};
use super::monitored::{fatal_pair, generate_troubles};
use crate::support::{TIMEOUT, call, drain, status, value, wait_placement};
use alerting::alertmanager::definition::wrap;
use model::StoreId;
use model::time::{duration, format_time};
use serde_json::json;
use sim::scenario::{self, Cluster, Node};
use std::ops::Range;
use std::time::Duration;

/// How much later than its trouble a notification may be.
const LATEST_MS: i64 = DELAY_MS_MAX + 2 * INTERVAL_MS;
/// How long an external Alertmanager keeps an alert that is not repeated.
const VALIDITY_MS: i64 = 240_000;
const CUT_OFF: &str = "FlotillaNodeCutOff";

fn key(alert: &str, instance: impl ToString) -> (String, String) {
    (alert.to_owned(), instance.to_string())
}

/// Returns whether each notification of an alert is a page.
fn pages(sent: &Notifications, alert: &str, instance: impl ToString) -> Vec<bool> {
    sent.get(&key(alert, instance)).into_iter().flatten().map(|(_, is_page)| *is_page).collect()
}

fn down(targets: impl IntoIterator<Item = usize>, time: &Range<i64>) -> Troubles {
    targets.into_iter().map(|target| (target, (0, vec![time.clone()]))).collect()
}

async fn sleep_until(cluster: &Cluster, time_ms: i64) {
    cluster.sleep(duration(time_ms - cluster.now_ms())).await;
}

async fn acts_alone(node: Node<'_>) -> bool {
    status(node).await["notes"].to_string().contains("on its own")
}

/// Starts three nodes, and returns one of them first.
async fn start_three(cluster: &Cluster) -> (Monitored<'_>, [Node<'_>; 3]) {
    let monitored = Monitored::start::<3>(cluster, 2).await;
    let mut nodes: [Node<'_>; 3] = monitored.nodes.clone().try_into().unwrap();
    nodes.rotate_left(cluster.random("survivor").within(0..=2) as usize);
    (monitored, nodes)
}

/// Plans troubles around the time at which this returns.
async fn plan(monitored: &Monitored<'_>, troubles: impl FnOnce(i64) -> Troubles) -> i64 {
    let start_ms = monitored.nodes[0].cluster.now_ms() + 8 * INTERVAL_MS;
    *monitored.troubles.lock() = troubles(start_ms);
    Monitored::beat(monitored.nodes[0], 8).await;
    start_ms
}

/// Restarts dead nodes. The sender then goes on until all troubles are over.
async fn revive(dead: [Node<'_>; 2]) {
    futures::future::join(dead[0].restart(), dead[1].restart()).await;
    Monitored::beat(dead[0], 52).await;
}

/// Runs a dead node for a few seconds at a time, with pauses that are too short for a fallback.
async fn keep_crashing(node: Node<'_>, end_ms: i64) {
    let (cluster, mut random) = (node.cluster, node.cluster.random("crashes"));
    while cluster.now_ms() + 45_000 < end_ms {
        cluster.sleep(Duration::from_secs(random.within(15..=35))).await;
        node.start();
        cluster.sleep(Duration::from_millis(random.within(1000..=8000))).await;
        node.kill();
    }
    sleep_until(cluster, end_ms).await;
}

/// How the notifications may differ from those of Prometheus.
#[derive(Clone, Copy)]
struct Leeway {
    /// How often each page may come.
    copies: usize,
    /// Whether any alert may stay open until the outage is over.
    stays_open: bool,
}

/// No alert is resolved soon after a node has stopped, because samples may have been lost.
const CRASH_LOOP: Leeway = Leeway { copies: 1, stays_open: true };

/// Checks both Alertmanagers against a Prometheus that sees all troubles.
///
/// A page from before `start_ms` need not be resolved before `end_ms`. An external Alertmanager cannot page for it again until it expires.
/// Returns what they have sent about the pushed series.
fn check_scraped(monitored: &Monitored<'_>, outage: &Range<i64>, leeway: Leeway) -> Vec<Notifications> {
    let (Leeway { copies, stays_open }, mut rest) = (leeway, Vec::new());
    for (is_external, mut notifications) in [false, true].into_iter().zip(monitored.sent()) {
        for (target, (kind, times)) in &*monitored.troubles.lock() {
            let (alert, page_ms, resolve_ms) = TROUBLES[*kind];
            let sent = notifications.remove(&key(alert, target)).unwrap_or_default();
            let context = format!("{alert} {target}, external: {is_external}, sent: {sent:?}, troubles: {times:?}, outage: {outage:?}");
            let is_inherited = |time: &Range<i64>| time.start + page_ms < if stays_open { outage.end } else { outage.start };
            let is_joined =
                |time: &Range<i64>| (is_external || stays_open) && times.iter().any(|other| is_inherited(other) && other.end < time.start);
            let mut explained = 0;
            for time in times {
                let paged =
                    sent.iter().filter(|(at_ms, is_page)| *is_page && (-INTERVAL_MS..=LATEST_MS).contains(&(at_ms - time.start - page_ms)));
                let is_open = sent.iter().rfind(|(at_ms, _)| *at_ms < time.start).is_some_and(|(_, is_page)| *is_page);
                let count = paged.count();
                assert!((1..=copies).contains(&count) || count == 0 && is_open && is_joined(time), "{count} pages; {context}");
                explained += count;
                let latest_ms = if is_inherited(time) { time.end.max(outage.end) + VALIDITY_MS } else { time.end + resolve_ms + LATEST_MS };
                assert!(sent.iter().any(|(at_ms, is_page)| !is_page && (time.end..=latest_ms).contains(at_ms)), "not resolved; {context}");
                let is_wrong = |(at_ms, is_page): &(i64, bool)| !is_page && (time.start + page_ms + LATEST_MS..time.end).contains(at_ms);
                assert!(!sent.iter().any(is_wrong), "resolved wrongly; {context}");
            }
            assert_eq!(sent.iter().filter(|(_, is_page)| *is_page).count(), explained, "a false page; {context}");
            assert!(sent.last().is_some_and(|(_, is_page)| !is_page), "left open; {context}");
        }
        assert!(notifications.keys().all(|(alert, _)| ["Beating", "Silent"].contains(&alert.as_str())), "{notifications:?}");
        rest.push(notifications);
    }
    rest
}

fn check(monitored: &Monitored<'_>, outage: &Range<i64>, copies: usize) {
    for pushed in check_scraped(monitored, outage, Leeway { copies, stays_open: false }) {
        assert_eq!([pages(&pushed, "Beating", ""), pages(&pushed, "Silent", "")], [vec![true], vec![]], "frozen alerts keep their state");
    }
}

#[test]
fn generated_troubles_page_once_while_two_of_three_nodes_are_dead() {
    scenario::run(async |cluster| {
        let (monitored, [survivor, first, second]) = start_three(cluster).await;
        let start_ms = plan(&monitored, |start_ms| generate_troubles(cluster, start_ms)).await;
        [first, second].iter().for_each(|node| node.kill());
        sleep_until(cluster, start_ms + OUTAGE_MS).await;
        assert!(acts_alone(survivor).await);
        revive([first, second]).await;
        check(&monitored, &(start_ms..start_ms + OUTAGE_MS), 1);
        assert!(!acts_alone(survivor).await);
        let notices = monitored.senders_alone.lock().clone();
        assert!(
            notices.len() == 1 && notices.iter().all(|text| text.contains(&survivor.name()) && text.contains("restart")),
            "{notices:?}"
        );
        let query = format!("min(min_over_time(up[{}ms]))", OUTAGE_MS - 2 * INTERVAL_MS);
        assert_eq!(value(survivor, "default", &query, start_ms + OUTAGE_MS).await, 1.0, "a minority stores no failed scrape");
    });
}

#[test]
fn generated_troubles_page_in_time_while_one_node_is_dead_and_another_keeps_crashing() {
    scenario::run(async |cluster| {
        let (monitored, [_, first, second]) = start_three(cluster).await;
        let start_ms = plan(&monitored, |start_ms| generate_troubles(cluster, start_ms)).await;
        [first, second].iter().for_each(|node| node.kill());
        keep_crashing(first, start_ms + OUTAGE_MS).await;
        revive([first, second]).await;
        check_scraped(&monitored, &(start_ms..start_ms + OUTAGE_MS), CRASH_LOOP);
    });
}

#[test]
#[ignore = "slow"]
fn generated_troubles_page_in_time_while_a_shard_has_a_majority_only_for_moments() {
    scenario::run(async |cluster| {
        let monitored = Monitored::start::<5>(cluster, 5).await;
        let dead = fatal_pair(&monitored.nodes, "default", &["(meta)", "(control)"]).await;
        let start_ms = plan(&monitored, |start_ms| generate_troubles(cluster, start_ms)).await;
        dead.iter().for_each(|node| node.kill());
        keep_crashing(dead[0], start_ms + OUTAGE_MS).await;
        revive(dead).await;
        // The sender has missed the moments in which writes worked, so its series counts as ended.
        check_scraped(&monitored, &(start_ms..start_ms + OUTAGE_MS), CRASH_LOOP);
    });
}

#[test]
#[ignore = "slow"]
fn generated_troubles_page_once_while_only_the_control_group_has_no_majority() {
    scenario::run(async |cluster| {
        let monitored = Monitored::start::<5>(cluster, 1).await;
        let dead = fatal_pair(&monitored.nodes, "(control)", &["default"]).await;
        let survivor = *monitored.nodes.iter().find(|node| !dead.contains(node)).unwrap();
        let start_ms = plan(&monitored, |start_ms| generate_troubles(cluster, start_ms)).await;
        dead.iter().for_each(|node| node.kill());
        Monitored::beat(survivor, (OUTAGE_MS / INTERVAL_MS) as usize).await;
        dead.iter().for_each(|node| node.start());
        Monitored::beat(survivor, 52).await;
        check(&monitored, &(start_ms..start_ms + OUTAGE_MS), 1);
        let query = format!("sum_over_time(targets[{}ms])", 57 * INTERVAL_MS);
        assert_eq!(value(survivor, "default", &query, start_ms + OUTAGE_MS).await, (57 * TARGETS) as f64);
    });
}

#[test]
#[ignore = "slow"]
fn generated_troubles_page_at_most_twice_and_never_falsely_while_one_node_is_split_off() {
    scenario::run(async |cluster| {
        let (monitored, [split, other, _]) = start_three(cluster).await;
        let start_ms = plan(&monitored, |start_ms| generate_troubles(cluster, start_ms)).await;
        split.isolate();
        Monitored::beat(other, (OUTAGE_MS / INTERVAL_MS) as usize).await;
        cluster.heal();
        Monitored::beat(other, 52).await;
        check(&monitored, &(start_ms..start_ms + OUTAGE_MS), 2);
        assert!(!monitored.senders_alone.lock().is_empty() && !acts_alone(split).await);
    });
}

#[test]
#[ignore = "slow"]
fn generated_troubles_page_once_while_the_disks_have_no_reserve_left() {
    scenario::run(async |cluster| {
        let (monitored, nodes) = start_three(cluster).await;
        let start_ms = plan(&monitored, |start_ms| generate_troubles(cluster, start_ms)).await;
        monitored.set_free_bytes(0);
        sleep_until(cluster, start_ms + OUTAGE_MS).await;
        monitored.set_free_bytes(u64::MAX);
        Monitored::beat(nodes[0], 52).await;
        check(&monitored, &(start_ms..start_ms + OUTAGE_MS), 1);
        assert_eq!(monitored.senders_alone.lock().len(), 1, "one of the nodes acts");
    });
}

#[test]
fn a_survivor_that_stalls_while_a_leader_is_elected_causes_no_second_page() {
    scenario::run(async |cluster| {
        let (monitored, [survivor, first, second]) = start_three(cluster).await;
        let config = "route: {receiver: team, group_by: [alertname, instance], group_wait: 30s}
receivers: [{name: team, webhook_configs: [url: 'http://receiver.invalid/']}]";
        call(survivor, "POST", "/mimir/api/v1/alerts", &wrap(config, &[])).await.assert_status(201);
        // The group fires the alert, but only the survivor gets to send it.
        let start_ms = plan(&monitored, |start_ms| down([0], &(start_ms - 35_000..i64::MAX))).await;
        [first, second].iter().for_each(|node| node.kill());
        sleep_until(cluster, start_ms + 90_000).await;
        [first, second].iter().for_each(|node| node.start());
        let hears = |node: Node<'_>| node.inspect(|node| node.cluster().health().is_reachable(StoreId(survivor.id()))) == Some(true);
        cluster.eventually("the survivor is heard", TIMEOUT, async || (hears(first) && hears(second)).then_some(())).await;
        survivor.interrupt(Duration::from_millis(4500)).await;
        Monitored::beat(first, 8).await;
        assert_eq!(pages(&monitored.sent()[0], "Down", 0), [true]);
    });
}

#[test]
#[ignore = "slow"]
fn the_pending_time_and_the_firing_alerts_outlast_both_transitions() {
    scenario::run(async |cluster| {
        let (monitored, [survivor, first, second]) = start_three(cluster).await;
        let rules = "groups: [{name: g, interval: 5s, rules: [{alert: Slow, expr: up == 0, for: 2m},
            {alert: TargetDown, expr: 'count by (job) (up == 0) / count by (job) (up) > 0.1'}]}]";
        call(survivor, "PUT", "/config/v1/rules/more", rules).await.assert_status(202);
        let begins_ms = [-30_000, OUTAGE_MS - 60_000];
        let trouble = |start_ms: i64, target: usize| down([target], &(start_ms + begins_ms[target]..i64::MAX));
        let start_ms = plan(&monitored, |start_ms| (0..2).flat_map(|target| trouble(start_ms, target)).collect()).await;
        [first, second].iter().for_each(|node| node.kill());
        sleep_until(cluster, start_ms + OUTAGE_MS).await;
        revive([first, second]).await;
        for sent in monitored.sent() {
            assert_eq!(pages(&sent, "TargetDown", ""), [true]);
            for (target, begin_ms) in begins_ms.into_iter().enumerate() {
                let delays: Vec<i64> = sent[&key("Slow", target)].iter().map(|(at_ms, _)| at_ms - start_ms - begin_ms - 120_000).collect();
                assert!(matches!(delays[..], [0..=25_000]), "{target}: {delays:?}");
            }
        }
    });
}

/// A target fails after `samples` scrapes, just as an outage begins. Its first scrape after the outage still fails, and the second succeeds.
async fn check_slow_target(cluster: &Cluster, interval_ms: i64, samples: i64, outage_ms: i64) {
    let (monitored, [survivor, first, second]) = start_three(cluster).await;
    monitored.add_slow_target(interval_ms).await;
    let query = format!("/api/v1/query?query=count_over_time(up[1h])=={samples}");
    while !call(survivor, "GET", &query, "").await.text.contains("slow") {
        Monitored::beat(survivor, 1).await;
    }
    let (start_ms, recovered_ms) = (cluster.now_ms(), (outage_ms / interval_ms + 2) * interval_ms);
    *monitored.troubles.lock() = down([TARGETS], &(start_ms..start_ms + recovered_ms - interval_ms / 2));
    [first, second].iter().for_each(|node| node.kill());
    sleep_until(cluster, start_ms + outage_ms).await;
    futures::future::join(first.restart(), second.restart()).await;
    sleep_until(cluster, start_ms + recovered_ms + 30_000).await;
    for sent in monitored.sent() {
        let context = format!("interval: {interval_ms}, samples: {samples}, outage: {outage_ms}, start: {start_ms}, {sent:?}");
        assert_eq!(pages(&sent, "Down", TARGETS), [true, false], "{context}");
        assert!((-10_000..=10_000).contains(&(sent[&key("Down", TARGETS)][1].0 - start_ms - recovered_ms)), "{context}");
    }
}

#[test]
fn the_only_sample_of_a_target_from_before_the_outage_resolves_nothing_after_it() {
    scenario::run(async |cluster| check_slow_target(cluster, 60_000, 1, 185_000).await);
}

#[test]
#[ignore = "slow"]
fn an_alert_stays_open_until_a_scrape_two_minutes_after_the_outage() {
    scenario::run(async |cluster| check_slow_target(cluster, 150_000, 2, 190_000).await);
}

#[test]
#[ignore = "slow"]
fn generated_intervals_cause_no_wrong_resolution_after_the_outage() {
    scenario::run(async |cluster| {
        let mut random = cluster.random("interval");
        let interval_ms = random.within(60..=240).cast_signed() * 1000;
        // The outage is long enough for the page, and ends well before a scrape.
        let outage_ms = interval_ms * random.within(2..=3).cast_signed() + random.within(5..=30).cast_signed() * 1000;
        check_slow_target(cluster, interval_ms, random.within(1..=2).cast_signed(), outage_ms).await;
    });
}

#[test]
fn silences_and_inhibitions_apply_and_an_inhibitor_that_has_ended_mutes_nothing() {
    scenario::run(async |cluster| {
        let (monitored, [survivor, first, second]) = start_three(cluster).await;
        let rules = r#"groups: [{name: g, interval: 5s, rules: [{alert: Source, expr: 'up{instance="0"} == 0'},
            {alert: Inhibited, expr: 'up{instance="1"} == 0'}]}]"#;
        call(survivor, "PUT", "/config/v1/rules/more", rules).await.assert_status(202);
        let [starts, ends] = [0, 3_600_000].map(|later_ms| format_time(cluster.now_ms() + later_ms));
        let matchers = json!([{"name": "instance", "value": "2", "isRegex": false}]);
        let silence = json!({"matchers": matchers, "startsAt": starts, "endsAt": ends, "createdBy": "test", "comment": "maintenance"});
        call(survivor, "POST", "/alertmanager/api/v2/silences", &silence.to_string()).await.assert_status(200);
        let troubles = |start_ms: i64| {
            down([0], &(start_ms - 30_000..start_ms + 100_000)).into_iter().chain(down(1..=2, &(start_ms + 60_000..i64::MAX)))
        };
        let start_ms = plan(&monitored, |start_ms| troubles(start_ms).collect()).await;
        [first, second].iter().for_each(|node| node.kill());
        let sent = |alert: &str, instance: usize| pages(&monitored.notifications.lock(), alert, instance);
        sleep_until(cluster, start_ms + 100_000).await;
        assert_eq!([sent("Down", 1), sent("Down", 2), sent("Inhibited", 1)], [vec![true], vec![], vec![]]);
        sleep_until(cluster, start_ms + 120_000).await;
        assert_eq!([sent("Source", 0), sent("Inhibited", 1)], [[true], [true]], "only the cluster resolves what it has fired");
        futures::future::join(first.restart(), second.restart()).await;
        cluster.sleep(Duration::from_secs(30)).await;
        assert_eq!([sent("Source", 0), sent("Inhibited", 1), sent("Down", 2)], [vec![true, false], vec![true], vec![]]);
    });
}

#[test]
fn the_alerts_of_a_dead_host_end_as_with_stale_markers() {
    scenario::run(async |cluster| {
        let (monitored, [survivor, first, second]) = start_three(cluster).await;
        let rules = r#"groups: [{name: g, interval: 5s, rules: [{alert: Absent, expr: 'absent(worker{instance="0"})'}]}]"#;
        call(survivor, "PUT", "/config/v1/rules/more", rules).await.assert_status(202);
        let start_ms = plan(&monitored, |start_ms| down([0], &(start_ms..i64::MAX))).await;
        [first, second].iter().for_each(|node| node.kill());
        sleep_until(cluster, start_ms + LATEST_MS).await;
        for sent in monitored.sent() {
            assert_eq!([pages(&sent, "Absent", 0), pages(&sent, "Down", 0), pages(&sent, CUT_OFF, "")], [vec![true], vec![true], vec![]]);
        }
    });
}

/// Splits a node off, which also loses its route to `lost`. Target 5 fails for all nodes afterwards.
async fn split_with_targets(cluster: &Cluster, lost: Range<usize>) -> [Notifications; 2] {
    let (monitored, [split, other, _]) = start_three(cluster).await;
    plan(&monitored, |start_ms| down([5], &(start_ms + 60_000..start_ms + 100_000))).await;
    split.isolate();
    monitored.unreachable.lock().extend(lost.map(|target| (split.name(), target)));
    Monitored::beat(other, 24).await;
    monitored.unreachable.lock().clear();
    cluster.heal();
    Monitored::beat(other, 12).await;
    assert!(!acts_alone(split).await);
    monitored.sent()
}

#[test]
fn a_node_that_loses_its_network_says_only_that() {
    scenario::run(async |cluster| {
        for sent in split_with_targets(cluster, 0..5).await {
            assert_eq!([pages(&sent, CUT_OFF, ""), pages(&sent, "Down", 5)], [[true, false]; 2]);
            assert_eq!(sent.len(), 3, "{sent:?}");
        }
    });
}

#[test]
fn a_node_that_loses_two_hosts_with_its_peers_still_pages_for_the_others() {
    scenario::run(async |cluster| {
        let [sent, _] = split_with_targets(cluster, 0..2).await;
        assert_eq!([pages(&sent, CUT_OFF, ""), pages(&sent, "Down", 5)], [vec![true, false], vec![true, true, false, false]]);
        assert_eq!(sent.len(), 3, "{sent:?}");
    });
}

#[test]
fn the_cluster_resolves_what_only_a_split_node_has_seen() {
    scenario::run(async |cluster| {
        let [sent, _] = split_with_targets(cluster, 0..1).await;
        assert_eq!([pages(&sent, CUT_OFF, ""), pages(&sent, "Down", 0)], [vec![], vec![true, false]]);
    });
}

#[test]
fn a_node_that_has_restarted_without_a_majority_stays_quiet() {
    scenario::run(async |cluster| {
        let (monitored, nodes) = start_three(cluster).await;
        plan(&monitored, |start_ms| down([0], &(start_ms - 35_000..i64::MAX))).await;
        nodes.iter().for_each(|node| node.kill());
        nodes[0].start();
        cluster.sleep(Duration::from_secs(120)).await;
        assert_eq!(*monitored.senders_alone.lock(), Default::default());
    });
}

#[test]
fn a_draining_node_stays_quiet() {
    scenario::run(async |cluster| {
        let (monitored, [leaving, other, _]) = start_three(cluster).await;
        wait_placement(other, "no replica moves", |_| true).await;
        drain(leaving, leaving).await;
        let knows = async || leaving.inspect(|node| node.cluster().meta().get().is_draining(node.cluster().store_id()))?.then_some(());
        cluster.eventually("the node knows that it is draining", Duration::from_secs(5), knows).await;
        leaving.isolate();
        Monitored::beat(other, 20).await;
        assert_eq!(*monitored.senders_alone.lock(), Default::default());
    });
}

#[test]
#[ignore = "slow"]
fn a_frozen_alert_is_repeated_for_an_hour() {
    scenario::run(async |cluster| {
        let (monitored, [_, first, second]) = start_three(cluster).await;
        let start_ms = plan(&monitored, |start_ms| down([0], &(start_ms - 35_000..i64::MAX))).await;
        [first, second].iter().for_each(|node| node.kill());
        sleep_until(cluster, start_ms + 3_600_000).await;
        assert_eq!(pages(&monitored.sent()[1], "Beating", ""), [true]);
        sleep_until(cluster, start_ms + 3_600_000 + VALIDITY_MS + LATEST_MS).await;
        let [built_in, external] = monitored.sent();
        assert_eq!(
            [pages(&built_in, "Beating", ""), pages(&external, "Beating", ""), pages(&external, "Down", 0)],
            [vec![true], vec![true, false], vec![true]]
        );
    });
}
