//! Each duty is stalled in turn by a worker that hangs and reports nothing. The node has to name it, and nothing while the worker runs.

#![allow(clippy::unwrap_used, reason = "clippy knows test functions, but not the helpers of a test binary")]

#[path = "duties/tasks.rs"]
mod tasks;

use alerting::alertmanager::definition::wrap;
use db_client::Metadata;
use db_client::duty::{Duty, HOUR, MINUTE};
use meta::MetaCommand;
use meta::state::StoreReport;
use model::{MatchOp, Matcher};
use scrape_config::job::Protocol;
use scrape_config::result::Body;
use service_tests::services::Services;
use service_tests::{TestNode, WORKSPACE, eventually, sample};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage::admin::Selection;
use tempfile::TempDir;
use tokio::time::{advance, sleep};

const DAY: Duration = HOUR.saturating_mul(24);

/// A node with one sample, and the folder of its key and its stores.
struct Site {
    node: TestNode,
    _folder: TempDir,
}

impl Site {
    /// `$` in a flag stands for the folder.
    async fn start(flags: &[&str], withheld: Option<&'static str>) -> Self {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("key"), "5a".repeat(32)).unwrap();
        std::fs::create_dir(folder.path().join("store")).unwrap();
        let flags: Vec<String> = flags.iter().map(|flag| flag.replace('$', folder.path().to_str().unwrap())).collect();
        let prepare = |services: &mut Services| {
            withheld.into_iter().for_each(|task| services.db.cluster.tasks().withhold(task));
            services.rules.notifier().intercept(|_, _| Box::pin(async { Ok(Default::default()) }));
            services.forward.intercept(Arc::new(|_, _, _| Box::pin(async { Default::default() })));
            let body = || Body { bytes: "m 1\n".into(), protocol: Protocol::Text0 };
            services.scraper.fetcher().intercept(Arc::new(move |_| Box::pin(async move { Ok(body()) })));
        };
        let node = TestNode::start_with(None, &flags.iter().map(String::as_str).collect::<Vec<_>>(), prepare).await;
        let site = Self { node, _folder: folder };
        site.write("kept").await;
        sleep(Duration::from_secs(20)).await;
        site
    }

    async fn write(&self, metric: &str) {
        self.node.write([sample(metric, &[], self.node.now_ms(), 1.0)]).await;
    }

    /// Lets `time` pass, and returns the duties that were overdue at some point. Hours pass in leaps, with a few seconds between them.
    async fn pass(&self, time: Duration) -> BTreeSet<Duty> {
        let (leap, step) = if time < HOUR { (Duration::ZERO, time / 100) } else { (time / 40, Duration::from_secs(12)) };
        let (mut named, end) = (BTreeSet::new(), tokio::time::Instant::now() + time);
        while tokio::time::Instant::now() < end {
            advance(leap).await;
            sleep(step).await;
            named.extend(self.node.services.db.cluster.duties().overdue().iter().map(|overdue| overdue.work.duty));
        }
        named
    }

    /// Puts all samples into parts.
    async fn checkpoint(&self) {
        storage::admin::clean_tombstones(&self.node.services.db.storage, WORKSPACE).await.unwrap();
    }

    async fn delete(&self, metric: &str) {
        let matcher_sets = [vec![Matcher::new("__name__", MatchOp::Equal, metric).unwrap()]];
        let selection = Selection { matcher_sets: &matcher_sets, start_ms: 0, end_ms: self.node.now_ms() };
        storage::removals::delete_series(&self.node.services.db.storage, WORKSPACE, selection, None).await.unwrap();
    }

    async fn page(&self) {
        let alertmanager = "route: {receiver: team}\nreceivers: [{name: team, webhook_configs: [url: 'http://127.0.0.1:1/']}]";
        self.node.define(None, &wrap(alertmanager, &[])).await;
        self.node.define(Some("main"), "groups: [{name: g, rules: [{alert: A, expr: vector(1)}]}]").await;
    }

    async fn scrape(&self) {
        self.node.set_file("scrape_configs: [{job_name: a, static_configs: [targets: ['127.0.0.1:1']]}]");
    }

    async fn forward(&self) {
        self.node.set_file("remote_write: [url: 'http://127.0.0.1:1/']");
        eventually("a destination", async || self.node.workspace().record.service.forwarding.started().next().map(drop)).await;
        sleep(Duration::from_secs(5)).await;
        self.write("forwarded").await;
    }
}

/// Runs `begin` on two nodes, of which one has a `task` that hangs. Only that one reports `duty`, and it does so within `time`.
async fn check(duty: Duty, task: &'static str, flags: &[&str], time: Duration, begin: impl AsyncFn(&Site)) {
    assert!(tasks::duties_of(task).contains(&duty));
    for withheld in [None, Some(task)] {
        let site = Site::start(flags, withheld).await;
        begin(&site).await;
        let named = site.pass(time).await;
        let overdue = site.node.services.db.cluster.duties().overdue();
        let is_right = if withheld.is_some() { !site.node.overdue(duty).is_empty() } else { named.is_empty() };
        assert!(is_right, "without {withheld:?}: {named:?}, and at the end {overdue:?}");
        site.node.services.db.cluster.tasks().drain(MINUTE).await;
    }
}

macro_rules! stalls {
    ($($name:ident: $duty:ident, $task:literal, $flags:expr, $time:expr, $begin:expr;)+) => {
        const STALLED: &[Duty] = &[$(Duty::$duty),+];
        $(
            #[tokio::test(start_paused = true)]
            async fn $name() {
                check(Duty::$duty, $task, &$flags, $time, $begin).await;
            }
        )+
    };
}

async fn idle(_: &Site) {}

async fn write_on_two_days(site: &Site) {
    site.pass(DAY).await;
    site.write("later").await;
}

async fn delete_stored(site: &Site) {
    site.write("gone").await;
    site.checkpoint().await;
    site.pass(DAY * 2).await;
    site.delete("gone").await;
}

const COLD: [&str; 3] = ["--cold.url=file://$/store", "--cold.after=1d", "--storage.undo-window=1h"];
const KEYS: [&str; 2] = ["--storage.encryption-key-file=$/key", "--storage.key-rotation=1d"];

stalls! {
    rules_of_a_workspace_that_is_not_started: Rules, "control group leaders", [], MINUTE * 2, Site::page;
    rules_without_an_evaluator: Rules, "rule evaluator", [], MINUTE * 3, Site::page;
    rules_of_a_group_that_hangs: Rules, "rule group", [], MINUTE * 3, Site::page;
    alerts_that_are_not_dispatched: Alerts, "alertmanager", [], MINUTE * 13, Site::page;
    alerts_that_are_not_sent: Alerts, "notification", [], MINUTE * 13, Site::page;
    scrapes_without_a_schedule: Scrapes, "scrape scheduler", [], MINUTE * 5, Site::scrape;
    scrapes_that_hang: Scrapes, "scrape", [], MINUTE * 6, Site::scrape;
    scrapes_that_are_not_written: Scrapes, "scrape writer", [], MINUTE * 6, Site::scrape;
    discovery: Discovery, "scrape leader", [], MINUTE * 5, Site::scrape;
    forwarding: Forwarding, "remote write sender", [], MINUTE * 6, Site::forward;
    checkpoints: Checkpoints, "checkpoint keeper", [], HOUR * 3, idle;
    compaction: Compaction, "compactor", [], DAY, write_on_two_days;
    expiry_of_an_undo_window: Expiry, "removals", [], DAY + HOUR * 4, async |site: &Site| site.delete("kept").await;
    cooling: Cooling, "cold tier", COLD, DAY * 3, idle;
    erasure: Erasure, "compactor", ["--storage.undo-window=1h"], DAY * 2, delete_stored;
    key_rewrites: KeyRewrites, "age of keys", KEYS, DAY * 2, idle;
    scrubbing: Scrubbing, "scrubber", ["--storage.scrub-period=1d"], DAY * 2, idle;
    backups: Backups, "backups", ["--backup.url=file://$/store"], HOUR * 16, idle;
}

#[tokio::test(start_paused = true)]
async fn a_drain_that_moves_nothing() {
    let site = Site::start(&[], None).await;
    let db = &site.node.services.db;
    let own = db.view().get().stores[&1].report.clone();
    let report = StoreReport { incarnation: "other".to_owned(), name: "other".to_owned(), rpc_address: "127.0.0.1:1".to_owned(), ..own };
    db.propose(MetaCommand::RegisterStore { store_id: None, report }).await.unwrap();
    db.propose(MetaCommand::SetDraining { store_id: 1, is_draining: true }).await.unwrap();
    assert!(site.pass(MINUTE * 17).await.contains(&Duty::Moves));
}

#[tokio::test(start_paused = true)]
async fn alertmanagers_are_missed_if_their_discovery_fails_and_not_if_it_finds_none() {
    let site = Site::start(&[], None).await;
    let found = site.node.services.db.cluster.config().node.data.join("found.json");
    std::fs::write(&found, "[{").unwrap();
    site.node.set_file("alerting: {alertmanagers: [static_configs: [targets: []], file_sd_configs: [files: [found.json]]]}");
    assert_eq!(site.pass(MINUTE * 2).await, [Duty::Alerts].into());
    std::fs::write(&found, "[]").unwrap();
    eventually("nothing is overdue", async || site.node.overdue(Duty::Alerts).is_empty().then_some(())).await;
    assert_eq!(site.pass(MINUTE * 2).await, [].into());
}

#[tokio::test(start_paused = true)]
async fn a_day_cools_in_time_despite_daily_deletes() {
    let site = Site::start(&COLD[..2], None).await;
    for round in 0..8 {
        site.write(&format!("old_{round}")).await;
    }
    let mut named = BTreeSet::new();
    for round in 0..8 {
        site.delete(&format!("old_{round}")).await;
        named.extend(site.pass(HOUR * 15).await);
    }
    assert!(!named.contains(&Duty::Cooling), "{named:?}");
    assert!(site.node.services.db.storage.shards().all().iter().any(|local| !local.shard.cold().days.is_empty()));
}

#[tokio::test(start_paused = true)]
async fn a_damaged_day_that_is_not_repaired() {
    let site = Site::start(&["--storage.scrub-period=1m"], Some("compactor")).await;
    let now_ms = site.node.now_ms();
    let of_series = |id: i64| (0..2000).map(move |n| sample(&format!("m{id}"), &[], now_ms - 2000 + n, ((id * 2000 + n) as f64).sin()));
    site.node.write((0..20).flat_map(of_series)).await;
    site.checkpoint().await;
    // The first and the last block of a file may be cached.
    let files = std::fs::read_dir(site.node.services.db.cluster.config().node.data.join("chunkdb/rocks")).unwrap();
    let tables = files.map(|entry| entry.unwrap().path()).filter(|path| path.extension().is_some_and(|extension| extension == "sst"));
    let path = tables.max_by_key(|path| path.metadata().unwrap().len()).unwrap();
    let mut bytes = std::fs::read(&path).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0x55;
    std::fs::write(&path, bytes).unwrap();
    let shards = site.node.services.db.storage.shards();
    eventually("the damage is found", async || shards.all().iter().any(|local| !local.shard.damaged_days().is_empty()).then_some(())).await;
    assert!(site.pass(HOUR * 2).await.contains(&Duty::Repairs));
}

/// The process test `a_node_that_dies_in_a_loop_is_named` covers the uptime.
#[test]
fn each_duty_is_stalled() {
    let tested: BTreeSet<&Duty> = STALLED.iter().chain(&[Duty::Moves, Duty::Repairs, Duty::Uptime]).collect();
    assert_eq!(tested, Duty::ALL.iter().collect());
}

#[tokio::test(start_paused = true)]
async fn a_pending_undo_and_an_idle_month_raise_nothing() {
    let flags = [COLD[0], COLD[1], KEYS[0], "--storage.undo-window=7d", "--storage.retention=20d", "--storage.scrub-period=2d"];
    let site = Site::start(&flags, None).await;
    site.write("gone").await;
    site.delete("gone").await;
    for days in [8, 8, 16] {
        assert_eq!(site.pass(DAY * days).await, [].into(), "{:?}", site.node.services.db.cluster.duties().overdue());
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_stood_still_for_a_day_has_nothing_overdue_after_a_minute() {
    let site = Site::start(&[], None).await;
    site.page().await;
    site.scrape().await;
    site.node.until("ALERTS or up", 2).await;
    advance(DAY).await;
    sleep(MINUTE).await;
    assert_eq!(site.pass(MINUTE * 5).await, [].into());
}
