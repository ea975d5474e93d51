//! The clocks of all nodes jump (`invariants.md` C5). The fault injector's preloaded library shifts them.

use crate::support::{Caller, DAY_MS, HOUR_MS, ShiftedClock, Up, ctl, eventually, eventually_async, now_ms, series};
use reqwest::StatusCode;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use tempfile::TempDir;

const YEAR_MS: i64 = 365 * DAY_MS;
const RULES: &str = "groups: [{name: g, rules: [{record: tick, expr: time()}, {alert: Lasting, expr: vector(1), for: 1s}]}]";

/// A cluster with rules and an out-of-order window of 0, and the shift of its clocks.
struct ShiftedCluster {
    up: Up,
    clock: ShiftedClock,
    shift_ms: i64,
    dir: TempDir,
}

impl ShiftedCluster {
    fn start(nodes: u16, shift_ms: i64) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let clock = ShiftedClock::new(dir.path());
        clock.set(shift_ms);
        fs::write(path("main.yml"), RULES).unwrap();
        fs::create_dir(path("backups")).unwrap();
        let rules = format!("--rules={}", path("main.yml").display());
        let backups = format!("--backup.url=file://{}", path("backups").display());
        let flags = [
            "--self-metrics.interval=0",
            "--rules.evaluation-interval=1s",
            "--limits.out-of-order-window=0s",
            "--limits.late-window=4d",
            "--backup.interval=1s",
            "--backup.keep=1",
            "--backup.keep-deleted=0s",
            &rules,
            &backups,
        ];
        let mut up = Up::start_with_env(nodes, &dir, &flags, &clock.env);
        up.wait_ready();
        Self { up, clock, shift_ms, dir }
    }

    fn jump(&mut self, shift_ms: i64) {
        self.clock.set(shift_ms);
        self.shift_ms = shift_ms;
    }

    /// Changes the clock of a single node while it is down.
    fn restart_at(&mut self, shift_ms: i64) {
        self.up.kill_and(1, || self.clock.set(shift_ms));
        self.shift_ms = shift_ms;
        self.up.wait_back(1..=1);
    }

    fn now_ms(&self) -> i64 {
        now_ms() + self.shift_ms
    }

    fn ctl(&self, args: &[&str]) -> Result<Value, String> {
        ctl(&self.up.urls()[0], args)
    }

    async fn get(&self, path: &str, query: &[(&str, &str)]) -> Value {
        let caller = Caller::new(&self.up);
        eventually_async(path, || async { Some(caller.get(0, path, query).await).filter(|(status, _)| *status == StatusCode::OK) }).await.1
    }

    async fn value(&self, query: &str, time_ms: i64) -> Value {
        self.get("/api/v1/query", &[("query", query), ("time", &(time_ms / 1000 + 1).to_string())]).await["data"]["result"][0]["value"][1]
            .clone()
    }

    /// Writes 72 samples over three days, and returns the time of the last.
    async fn write_history(&self) -> i64 {
        let end_ms = self.now_ms();
        Caller::new(&self.up)
            .store(
                0,
                vec![series(&[("__name__", "history")], &(0..72).rev().map(|hours| (end_ms - hours * HOUR_MS, 1.0)).collect::<Vec<_>>())],
            )
            .await;
        end_ms
    }

    async fn await_warning(&self, text: Option<&str>) {
        eventually_async(&format!("the warning is {text:?}"), || async {
            let warnings = self.get("/cluster/status", &[]).await["data"]["warnings"].to_string();
            text.map_or(!warnings.contains("jumped"), |text| warnings.contains(text)).then_some(())
        })
        .await;
    }

    /// Waits until a write, a rule and a scheduled backup have succeeded at the current time. Returns the time of the write.
    async fn await_service(&self) -> i64 {
        let since_ms = self.now_ms();
        Caller::new(&self.up).store(0, vec![series(&[("__name__", "live")], &[(since_ms, 1.0)])]).await;
        let evaluated = format!("tick > {} and on() ALERTS{{alertstate='firing'}}", since_ms / 1000);
        eventually_async("rules run", || async { self.value(&evaluated, self.now_ms()).await.is_string().then_some(()) }).await;
        // The first may have begun before.
        for _ in 0..2 {
            let known = self.backups();
            eventually("a backup is made", || (!self.backups().is_subset(&known)).then_some(()));
        }
        since_ms
    }

    fn backups(&self) -> BTreeSet<OsString> {
        let clusters = fs::read_dir(self.dir.path().join("backups")).unwrap().flatten();
        clusters
            .filter_map(|cluster| fs::read_dir(cluster.path().join("manifests")).ok())
            .flatten()
            .flatten()
            .map(|file| file.file_name())
            .collect()
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn c5_a_node_that_ran_a_year_ahead_loses_nothing_and_resumes_by_itself() {
    let mut site = ShiftedCluster::start(1, 0);
    let end_ms = site.write_history().await;
    site.await_service().await;

    site.restart_at(YEAR_MS);
    site.await_warning(Some("jumped forward")).await;
    let ahead_ms = site.await_service().await;
    eventually("no backup expires", || (site.backups().len() >= 3).then_some(()));
    assert!(site.ctl(&["scale", "default", "--shards=2"]).unwrap_err().contains("the clocks have jumped"));

    site.restart_at(0);
    site.await_service().await;
    site.await_warning(None).await;
    assert_eq!(site.value("count_over_time(history[4d])", end_ms).await, "72");
    assert_eq!(site.value("count_over_time(live[2y])", ahead_ms).await, "3", "the sample from the wrong time stays");
    eventually("backups expire again", || (site.backups().len() == 1).then_some(()));

    // A scheduled job may be running, and may replace the backup.
    let restore = ["backup", "restore", "--workspace=default", "--as=copy", "--wait"];
    let job = eventually("the backup is restored", || site.ctl(&restore).ok());
    assert!(job["futureSamples"].as_u64() > Some(0), "{job}");
    let path = format!("/workspaces/{}/api/v1/query", job["workspaces"][0].as_str().unwrap());
    let copied = site.get(&path, &[("query", "count_over_time(history[4d])")]).await;
    assert_eq!(copied["data"]["result"][0]["value"][1], "72");
}

#[tokio::test]
async fn c5_three_clocks_that_jump_while_running_delete_only_after_a_confirmation() {
    let mut site = ShiftedCluster::start(3, 0);
    let end_ms = site.write_history().await;
    site.jump(YEAR_MS);
    site.await_warning(Some("jumped forward")).await;
    site.await_service().await;
    site.jump(0);
    site.await_service().await;
    site.await_warning(None).await;
    assert_eq!(site.value("count_over_time(history[4d])", end_ms).await, "72");
    assert_eq!(eventually("the request succeeds", || site.ctl(&["confirm-time"]).ok())["jumpMs"], 0);

    site.jump(YEAR_MS);
    site.await_warning(Some("jumped forward")).await;
    let confirmed = eventually("the jump is confirmed", || site.ctl(&["confirm-time"]).ok());
    assert!(confirmed["jumpMs"].as_i64().unwrap() > YEAR_MS - HOUR_MS, "{confirmed}");
    site.await_warning(None).await;
    let is_expired = || async { site.value("count_over_time(history[4d])", end_ms).await.is_null().then_some(()) };
    eventually_async("the days expire", is_expired).await;

    // The confirmation was a mistake.
    site.jump(0);
    site.await_service().await;
}

#[tokio::test]
async fn c5_a_wrong_first_start_is_corrected_and_a_clock_at_1970_changes_nothing() {
    let mut site = ShiftedCluster::start(1, YEAR_MS);
    site.await_service().await;
    site.jump(0);
    let end_ms = site.write_history().await;
    site.await_service().await;

    site.jump(DAY_MS - now_ms());
    site.await_warning(Some("jumped back")).await;
    assert!(site.ctl(&["confirm-time"]).unwrap_err().contains("1970-01-02"));
    let (status, body) = Caller::new(&site.up).write_once(0, "/api/v1/write", vec![series(&[("__name__", "m")], &[(now_ms(), 1.0)])]).await;
    assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE, "{body}");

    site.jump(0);
    site.await_warning(None).await;
    site.await_service().await;
    assert_eq!(site.value("count_over_time(history[4d])", end_ms).await, json!("72"));
}
