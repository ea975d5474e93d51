//! Rules through outages, compared with a reference that has every sample on time.

mod check;
mod gaps;
mod reference;
mod sources;

use crate::reshard::reshard;
use crate::support::{NO_USAGE_TRACKING, TIMEOUT, call, data, status};
use check::{Notifications, Run};
use futures::future::{join_all, select};
use meta::{LEVEL, LEVEL_OUTAGES};
use sim::random::Random;
use sim::scenario::{self, Cluster, Node};
use sources::{Sender, Signal};
use std::cell::RefCell;
use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

const LOOKBACK_MS: i64 = 30_000;
/// An alert that stays true is notified this long after the recovery at the latest: the wait for a dead sender, and the window, the
/// `for` and the offset of the rules.
const NOTIFIED_WITHIN_MS: i64 = 200_000;
/// Each alert is its own group and waits for nothing, so the reference notifies exactly when an alert fires or resolves.
const ALERTMANAGER: &str = "route: {receiver: hook, group_by: ['...'], group_wait: 0s, group_interval: 1s}
receivers: [{name: hook, webhook_configs: [{url: 'http://webhook.invalid/'}]}]";
const JOBS: [&str; 4] = ["prometheus", "vmagent", "mortal", sources::SCRAPED_JOB];

/// The offset covers the lag of senders in steady state and in a failover.
fn rules() -> String {
    let group = |name: &str, rules: &str| format!("- {{name: {name}, interval: 10s, query_offset: 15s, rules: [{rules}]}}\n");
    let of_job = |job: &str| {
        let rules = r#"{record: "JOB:rate", expr: 'rate(requests_total{job="JOB"}[30s])'},
            {record: "JOB:samples", expr: 'count_over_time(level{job="JOB"}[30s])'},
            {record: "JOB:high", expr: 'level{job="JOB"} > 0'},
            {alert: Absent, expr: 'absent(up{job="JOB"})', for: 20s},
            {alert: Busy, expr: 'JOB:rate > 8'},
            {alert: High, expr: 'JOB:high', for: 20s}"#;
        group(job, &rules.replace("JOB", job))
    };
    let total = group("total", r#"{record: "total:rate", expr: 'sum(rate(requests_total[30s]))'}"#);
    let derived =
        group("derived", "{alert: NoRate, expr: 'absent(vmagent:rate)', for: 20s}, {alert: Served, expr: 'total:rate > 25', for: 10s}");
    format!("groups:\n{}{total}{derived}", JOBS.map(of_job).concat())
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Stop,
    Isolate,
}

/// A cluster with senders, scrapes and rules.
struct Site<'c> {
    cluster: &'c Cluster,
    senders: [Sender; 3],
    /// The nodes to which the load balancer sends.
    serving: RefCell<Vec<Node<'c>>>,
    outages: RefCell<Vec<Range<i64>>>,
}

impl<'c> Site<'c> {
    async fn sleep(&self, seconds: u64) {
        self.cluster.sleep(Duration::from_secs(seconds)).await;
    }

    /// Nodes that restart afterwards are upgraded.
    async fn fail(&self, nodes: &[Node<'c>], fault: Fault, seconds: u64) {
        self.serving.borrow_mut().retain(|node| !nodes.contains(node));
        for node in nodes {
            match fault {
                Fault::Kill => node.kill(),
                Fault::Stop => node.stop().await,
                Fault::Isolate => node.isolate(),
            }
        }
        let start_ms = self.cluster.now_ms();
        self.sleep(seconds).await;
        self.cluster.heal();
        nodes.iter().for_each(|node| node.upgrade());
        nodes.iter().for_each(|node| node.start());
        join_all(nodes.iter().map(|node| node.ready())).await;
        self.serving.replace(self.cluster.nodes());
        if nodes.len() * 2 > self.cluster.nodes().len() {
            self.outages.borrow_mut().push(start_ms..self.cluster.now_ms());
        }
    }

    /// Fails any nodes in any way, often again before the senders have caught up.
    async fn fail_at_random(&self, random: &mut Random) {
        let resharded_round = random.within(0..=3);
        for round in 0..3 {
            let mut nodes = random.shuffled(self.cluster.nodes());
            let count_min = if round == 0 { nodes.len() / 2 + 1 } else { 1 };
            let faults = &[Fault::Kill, Fault::Stop, Fault::Isolate][..nodes.len().clamp(2, 3)];
            nodes.truncate(random.within(count_min as u64..=nodes.len() as u64) as usize);
            if round == resharded_round {
                reshard(nodes[0], 2).await;
            }
            let seconds = if round == 0 || random.chance(50) { random.within(40..=130) } else { random.within(1..=20) };
            if random.chance(30) {
                self.senders[2].die();
            }
            self.fail(&nodes, *random.pick(faults).unwrap(), seconds).await;
            self.sleep(random.within(1..=70)).await;
        }
    }
}

/// Starts a cluster at a feature level, runs `faults` beside the senders, lets it recover, and compares it with the reference.
async fn compare<const N: usize>(cluster: &Cluster, level: u32, faults: impl AsyncFnOnce(&Site<'_>, &mut Random)) -> Run {
    let mut random = cluster.random(&format!("outages of {N} nodes"));
    let files = tempfile::tempdir().unwrap();
    let file = files.path().join("prometheus.yml");
    std::fs::write(&file, sources::SCRAPE_CONFIG).unwrap();
    // A change that begins and ends between two scrapes cannot be known, so this signal changes once.
    let scraped = Signal { start_ms: cluster.now_ms(), changes_ms: vec![cluster.now_ms() + random.within(60_000..=200_000) as i64] };
    let notifications = Notifications::default();
    let hooks = (scraped.clone(), notifications.clone());
    cluster.on_start(move |node| {
        hooks.0.export_to(node);
        hooks.1.receive_from(node);
    });
    let flags = [&format!("--scrape.config-file={}", file.display()), &format!("--query.lookback-delta={LOOKBACK_MS}ms")];
    cluster.set_initial_level(level);
    let nodes: [Node<'_>; N] = cluster.start(&[flags[0], flags[1], NO_USAGE_TRACKING, "--cluster.scale-lead=20s"]).await;
    cluster.eventually("the initial level", TIMEOUT, async || (status(nodes[0]).await["level"] == level).then_some(())).await;
    let senders = [0, 1, 2].map(|index| Sender::new(JOBS[index], Duration::from_secs([5, 60, 30][index]), cluster.now_ms(), &mut random));
    let site = Site { cluster, senders, serving: RefCell::new(nodes.to_vec()), outages: RefCell::default() };
    let script = async {
        site.sleep(20).await;
        let definition = alerting::alertmanager::definition::wrap(ALERTMANAGER, &[]);
        call(nodes[0], "POST", "/mimir/api/v1/alerts", &definition).await.assert_status(201);
        let start_ms = cluster.now_ms();
        call(nodes[0], "PUT", "/config/v1/rules/main", &rules()).await.assert_status(202);
        site.sleep(40).await;
        faults(&site, &mut random).await;
        let recovered_ms = site.outages.borrow().last().map_or(0, |outage| outage.end);
        cluster.sleep(model::time::duration((recovered_ms + NOTIFIED_WITHIN_MS - cluster.now_ms()).max(0) + 1000)).await;
        let outages = site.outages.take();
        let mut samples = scraped.scraped_series(nodes[0], &outages).await;
        samples.extend(site.senders.iter().flat_map(|sender| sender.series(cluster.now_ms())));
        let recorded = sources::stored(nodes[0], "{__name__=~'.+:.+'}").await;
        let reference = reference::evaluate(&rules(), samples, start_ms..cluster.now_ms());
        Run { reference, recorded, notifications: notifications.take(), outages, end_ms: cluster.now_ms() }
    };
    let sending = join_all(site.senders.iter().map(|sender| sender.run(&site)));
    let futures::future::Either::Left((run, _)) = select(Box::pin(script), pin!(sending)).await else { panic!("all senders have died") };
    run.check();
    run
}

#[test]
fn rules_wait_for_the_backlog_of_a_long_outage_and_say_so() {
    scenario::run(async |cluster| {
        let faults = async |site: &Site<'_>, _: &mut Random| {
            let node = site.cluster.nodes()[0];
            site.fail(&[node], Fault::Stop, 720).await;
            site.serving.take();
            site.sleep(8).await;
            let groups = data(node, "/api/v1/rules?rule_group[]=vmagent").await;
            let problems = status(node).await["problems"].to_string();
            site.serving.replace(vec![node]);
            assert!(groups["groups"][0]["waiting"].as_str().is_some_and(|text| text.contains("job=\"vmagent\"")), "{groups}");
            assert!(problems.contains("rules_waiting") && !problems.contains("rules_failing"), "{problems}");
        };
        let run = compare::<1>(cluster, LEVEL, faults).await;
        run.assert_complete("vmagent:rate", run.outages[0].end - 450_000);
        assert_eq!(status(cluster.nodes()[0]).await["verdict"], "healthy");
    });
}

#[test]
fn a_sender_that_dies_in_an_outage_pages_and_costs_the_others_no_slot() {
    scenario::run(async |cluster| {
        let faults = async |site: &Site<'_>, _: &mut Random| {
            site.senders[2].die();
            site.fail(&site.cluster.nodes(), Fault::Kill, 100).await;
        };
        let run = compare::<1>(cluster, LEVEL, faults).await;
        assert!(run.notifications.keys().any(|alert| alert.contains("Absent") && alert.contains("mortal")));
        run.assert_complete("prometheus:rate", run.outages[0].start);
    });
}

#[test]
fn a_rolling_restart_does_not_move_the_end_of_a_wait() {
    scenario::run(async |cluster| {
        let faults = async |site: &Site<'_>, _: &mut Random| {
            let nodes = site.cluster.nodes();
            let latest_end = async || {
                let answer = call(nodes[0], "GET", "/api/v1/rules?rule_group[]=mortal", "").await.text;
                Some(answer.split_once(", or by ")?.1.split_once(" if a backlog")?.0.to_owned())
            };
            site.senders[2].die();
            site.fail(&nodes[1..], Fault::Kill, 60).await;
            site.sleep(20).await;
            let announced = site.cluster.eventually("the group waits", TIMEOUT, latest_end).await;
            for node in &nodes {
                site.fail(&[*node], Fault::Stop, 1).await;
                site.sleep(5).await;
            }
            assert_eq!(site.cluster.eventually("the group still waits", TIMEOUT, latest_end).await, announced);
        };
        compare::<3>(cluster, LEVEL, faults).await;
    });
}

#[test]
fn a_failover_does_not_wait_for_a_dead_sender() {
    scenario::run(async |cluster| {
        let faults = async |site: &Site<'_>, _: &mut Random| {
            site.senders[2].die();
            let leader = crate::support::control_leader(site.cluster.nodes()[0]).await;
            site.fail(&[leader], Fault::Kill, 10).await;
            for _ in 0..25 {
                let groups = call(leader, "GET", "/api/v1/rules", "").await.assert_status(200).text;
                assert!(!groups.contains("waiting") && !groups.contains("skipped"), "{groups}");
                site.sleep(1).await;
            }
        };
        let run = compare::<3>(cluster, LEVEL, faults).await;
        run.assert_complete("total:rate", run.end_ms - 60_000);
    });
}

#[test]
fn the_upgrade_of_a_single_node_costs_no_slot() {
    scenario::run(async |cluster| {
        let faults = async |site: &Site<'_>, _: &mut Random| site.fail(&site.cluster.nodes(), Fault::Stop, 70).await;
        let run = compare::<1>(cluster, LEVEL_OUTAGES - 1, faults).await;
        run.assert_complete("prometheus:rate", run.outages[0].start);
        assert_eq!(status(cluster.nodes()[0]).await["level"], LEVEL);
    });
}

/// Half of the seeds begin before an upgrade, which their restarts carry out partly or completely.
async fn compare_generated<const N: usize>(cluster: &Cluster) {
    let level = if cluster.random("level").chance(50) { LEVEL_OUTAGES - 1 } else { LEVEL };
    compare::<N>(cluster, level, async |site, random| site.fail_at_random(random).await).await;
}

#[test]
fn generated_outages_of_one_node_cause_nothing_that_the_reference_lacks() {
    scenario::run(compare_generated::<1>);
}

#[test]
fn generated_outages_of_three_nodes_cause_nothing_that_the_reference_lacks() {
    scenario::run(compare_generated::<3>);
}
