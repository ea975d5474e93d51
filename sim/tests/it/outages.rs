//! Rules through outages, compared with an ideal server and with a plain Prometheus that has the same outages.

mod bounds;
mod check;
mod gaps;
mod reference;
mod restarts;
mod sources;

use crate::reshard::reshard;
use crate::support::{NO_USAGE_TRACKING, TIMEOUT, call, data, status, wait_level};
use check::{Notifications, Run};
use futures::future::{join_all, select};
use sim::random::Random;
use sim::scenario::{self, Cluster, Node};
use sources::{AGENTS, COUNTER, FAULT, Sender, Signal};
use std::cell::RefCell;
use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

const LOOKBACK_MS: i64 = 80_000;
const DEFAULT_INTERVAL_MS: i64 = 30_000;
/// A run goes on for this long after its last outage, so that all waits and late notifications end.
const AFTERMATH_MS: i64 = 180_000;
/// Each alert is its own group and waits for nothing, so a reference notifies exactly when an alert fires or resolves.
const ALERTMANAGER: &str = "route: {receiver: hook, group_by: ['...'], group_wait: 0s, group_interval: 1s}
receivers: [{name: hook, webhook_configs: [{url: 'http://webhook.invalid/'}]}]";

/// The offset covers the lag of senders in steady state and in a failover.
fn rules() -> String {
    let group = |name: &str, rules: &str| format!("- {{name: {name}, interval: 10s, query_offset: 15s, rules: [{rules}]}}\n");
    let of_source = |name: &str, matchers: &str| {
        let rules = r#"{record: "NAME:rate", expr: 'rate(COUNTER{MATCHERS}[40s])'},
            {record: "NAME:samples", expr: 'count_over_time(FAULT{MATCHERS}[40s])'},
            {record: "NAME:faulty", expr: 'FAULT{MATCHERS} > 0'},
            {alert: NAME_absent, expr: 'absent(up{MATCHERS})', for: 20s},
            {alert: NAME_faulty, expr: 'NAME:faulty', for: 20s}"#;
        group(name, &rules.replace("NAME", name).replace("MATCHERS", matchers))
    };
    let agents = ["prometheus", "vmagent", "mortal"].map(|name| of_source(name, &format!(r#"job="AGENTS", instance="{name}""#))).concat();
    let shared = r#"{alert: Fault, expr: 'FAULT > 0'},
        {record: "agents:rate", expr: 'sum(rate(COUNTER{job="AGENTS"}[40s]))'},
        {alert: LongFault, expr: 'FAULT{job!="batch"} > 0', for: 30s},
        {alert: RecentFault, expr: 'max_over_time(FAULT{job!="batch"}[1m]) > 0'},
        {alert: FaultInJob, expr: 'max by (job) (FAULT{job!="batch"}) > 0'},
        {alert: Busy, expr: 'rate(COUNTER{job="AGENTS"}[40s]) > 8'},
        {record: "total:rate", expr: 'sum(rate(COUNTER{job=~"AGENTS|scraped"}[40s]))'}"#;
    let derived = "{alert: NoRate, expr: 'absent(vmagent:rate)', for: 20s}, {alert: Served, expr: 'agents:rate > 15', for: 10s}";
    let groups = [agents, of_source("scraped", r#"job="scraped""#), group("shared", shared), group("derived", derived)].concat();
    format!("groups:\n{groups}").replace("AGENTS", AGENTS).replace("COUNTER", COUNTER).replace("FAULT", FAULT)
}

/// Returns the rule files of kube-prometheus and of the Kubernetes mixin, by namespace.
#[allow(clippy::disallowed_methods, reason = "the variable names the directory of the test data")]
fn public_rules() -> Vec<(String, String)> {
    let folder = std::path::PathBuf::from(std::env::var("FLOTILLA_CONFORMANCE").unwrap()).join("rules");
    let entries = ["kube-prometheus", "kubernetes-mixin"].into_iter().flat_map(|name| std::fs::read_dir(folder.join(name)).unwrap());
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_file()).collect();
    paths.sort();
    paths.iter().map(|path| (path.file_name().unwrap().display().to_string(), std::fs::read_to_string(path).unwrap())).collect()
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
    senders: Vec<Sender>,
    /// The nodes to which the load balancer sends.
    serving: RefCell<Vec<Node<'c>>>,
    outages: RefCell<Vec<Range<i64>>>,
}

impl<'c> Site<'c> {
    async fn sleep(&self, seconds: u64) {
        self.cluster.sleep(Duration::from_secs(seconds)).await;
    }

    fn kill_sender(&self, instance: &str) {
        self.senders.iter().filter(|sender| sender.instance == instance).for_each(Sender::die);
    }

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
            let seconds = if random.chance(50) { random.within(40..=130) } else { random.within(1..=20) };
            if random.chance(30) {
                self.kill_sender("mortal");
            }
            self.fail(&nodes, *random.pick(faults).unwrap(), seconds).await;
            self.sleep(random.within(1..=70)).await;
        }
    }
}

/// Starts a cluster, runs `faults` beside the senders, lets it recover, and compares it with the references.
/// `files` has the rule files besides those of [`rules`], by namespace.
async fn compare<const N: usize>(
    cluster: &Cluster,
    mut files: Vec<(String, String)>,
    faults: impl AsyncFnOnce(&Site<'_>, &mut Random),
) -> Run {
    // Those rules have no offset. If a slot fell between the taking and the sending of a sample, no server could match the ideal one.
    let lead_ms = if files.is_empty() { 0 } else { 1000 };
    files.push(("main".to_owned(), rules()));
    let mut random = cluster.random(&format!("outages of {N} nodes"));
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("prometheus.yml");
    std::fs::write(&file, sources::SCRAPE_CONFIG).unwrap();
    let scraped = Signal::new(cluster.now_ms(), &mut random);
    let notifications = Notifications::default();
    let hooks = (scraped.clone(), notifications.clone());
    cluster.on_start(move |node| {
        hooks.0.export_to(node);
        hooks.1.receive_from(node);
    });
    let flags = [
        &format!("--scrape.config-file={}", file.display()),
        &format!("--query.lookback-delta={LOOKBACK_MS}ms"),
        &format!("--rules.evaluation-interval={DEFAULT_INTERVAL_MS}ms"),
        NO_USAGE_TRACKING,
        "--cluster.scale-lead=20s",
    ];
    let nodes: [Node<'_>; N] = cluster.start(&flags).await;
    wait_level(&nodes).await;
    let senders = Sender::all(cluster.now_ms(), lead_ms, &mut random);
    let site = Site { cluster, senders, serving: RefCell::new(nodes.to_vec()), outages: RefCell::default() };
    let script = async {
        site.sleep(20).await;
        let definition = alerting::alertmanager::definition::wrap(ALERTMANAGER, &[]);
        call(nodes[0], "POST", "/mimir/api/v1/alerts", &definition).await.assert_status(201);
        let start_ms = cluster.now_ms();
        for (namespace, text) in files.iter().rev() {
            call(nodes[0], "PUT", &format!("/config/v1/rules/{namespace}"), text).await.assert_status(202);
        }
        site.sleep(50).await;
        faults(&site, &mut random).await;
        let recovered_ms = site.outages.borrow().last().map_or(0, |outage| outage.end);
        cluster.sleep(model::time::duration((recovered_ms + AFTERMATH_MS - cluster.now_ms()).max(30_000))).await;
        let times = start_ms..cluster.now_ms();
        let incidents = notifications.get();
        let outages = site.outages.take();
        let mut inputs = scraped.scraped_inputs(nodes[0], &outages).await;
        let sent = sources::stored(nodes[0], "{job!='scraped', instance!='', alertname=''}").await;
        inputs.extend(site.senders.iter().flat_map(|sender| sender.inputs(&sent, times.end)));
        let recorded = sources::stored(nodes[0], "{__name__=~'.+:.+'}").await;
        let parse = |text: &str| alerting::rules::parse_file(text.as_bytes(), &|_| Ok(())).unwrap().groups;
        let rules = files.iter().map(|(namespace, text)| (namespace.clone(), parse(text))).collect();
        Run { rules, inputs, outages, times, recorded, incidents }
    };
    let sending = join_all(site.senders.iter().map(|sender| sender.run(&site)));
    let futures::future::Either::Left((run, _)) = select(Box::pin(script), pin!(sending)).await else { panic!("all senders have died") };
    run.check();
    let groups = call(nodes[0], "GET", "/api/v1/rules", "").await.assert_status(200).json()["data"]["groups"].take();
    let mut listed = groups.as_array().unwrap().iter().flat_map(|group| group["rules"].as_array().unwrap().iter().chain([group]));
    assert_eq!(listed.find(|item| !item["waiting"].is_null() || !item["skipped"].is_null()), None);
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
            let group = data(node, "/api/v1/rules?rule_group[]=vmagent").await["groups"][0].take();
            let problems = status(node).await["problems"].to_string();
            let waiting = node.metric(r#"flotilla_rules_waiting{workspace="default"}"#).await;
            site.serving.replace(vec![node]);
            for item in [&group, &group["rules"][0]] {
                assert!(item["waiting"].as_str().is_some_and(|text| text.contains("instance=\"vmagent\"")), "{group}");
            }
            assert!(problems.contains("rules_waiting") && !problems.contains("rules_failing"), "{problems}");
            assert!(waiting > Some(10.0), "{waiting:?}");
        };
        compare::<1>(cluster, Vec::new(), faults).await;
        let node = cluster.nodes()[0];
        assert_eq!(status(node).await["verdict"], "healthy");
        assert_eq!(node.metric(r#"flotilla_rules_waiting{workspace="default"}"#).await, Some(0.0));
    });
}

#[test]
fn a_sender_that_dies_in_an_outage_pages_and_costs_the_others_no_slot() {
    scenario::run(async |cluster| {
        let faults = async |site: &Site<'_>, _: &mut Random| {
            site.kill_sender("mortal");
            site.fail(&site.cluster.nodes(), Fault::Kill, 100).await;
        };
        let run = compare::<1>(cluster, Vec::new(), faults).await;
        assert!(run.incidents.0.keys().any(|alert| alert.get("alertname") == Some("mortal_absent")));
    });
}

#[test]
fn a_rolling_restart_does_not_move_the_end_of_a_wait() {
    scenario::run(async |cluster| {
        let faults = async |site: &Site<'_>, _: &mut Random| {
            let nodes = site.cluster.nodes();
            let end = async || {
                let answer = call(nodes[0], "GET", "/api/v1/rules?rule_group[]=mortal", "").await.text;
                Some(answer.split_once(" ends by ")?.1.split_once(" if its")?.0.to_owned())
            };
            site.kill_sender("mortal");
            site.fail(&nodes[1..], Fault::Kill, 60).await;
            site.sleep(20).await;
            let announced = site.cluster.eventually("the group waits", TIMEOUT, end).await;
            for node in &nodes {
                site.fail(&[*node], Fault::Stop, 1).await;
                site.sleep(5).await;
            }
            assert_eq!(site.cluster.eventually("the group still waits", TIMEOUT, end).await, announced);
        };
        compare::<3>(cluster, Vec::new(), faults).await;
    });
}

#[test]
fn a_failover_does_not_wait_for_a_dead_sender() {
    scenario::run(async |cluster| {
        let faults = async |site: &Site<'_>, _: &mut Random| {
            site.kill_sender("mortal");
            let leader = crate::support::control_leader(site.cluster.nodes()[0]).await;
            site.fail(&[leader], Fault::Kill, 10).await;
            for _ in 0..25 {
                let groups = call(leader, "GET", "/api/v1/rules", "").await.assert_status(200).text;
                assert!(!groups.contains("waiting") && !groups.contains("skipped"), "{groups}");
                site.sleep(1).await;
            }
            site.sleep(60).await;
        };
        compare::<3>(cluster, Vec::new(), faults).await;
    });
}

async fn compare_generated<const N: usize>(cluster: &Cluster, files: Vec<(String, String)>) {
    compare::<N>(cluster, files, async |site, random| site.fail_at_random(random).await).await;
}

#[test]
fn generated_outages_of_one_node_page_no_worse_than_prometheus() {
    scenario::run(async |cluster| compare_generated::<1>(cluster, Vec::new()).await);
}

#[test]
fn generated_outages_of_three_nodes_page_no_worse_than_prometheus() {
    scenario::run(async |cluster| compare_generated::<3>(cluster, Vec::new()).await);
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
fn generated_outages_with_public_rule_files_page_no_worse_than_prometheus() {
    scenario::run(async |cluster| compare_generated::<1>(cluster, public_rules()).await);
}
