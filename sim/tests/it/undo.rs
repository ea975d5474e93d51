//! Mistakes that are undone or become final, against a model that keeps every write.

mod endless;

use crate::reshard::reshard;
use crate::support::{NO_USAGE_TRACKING, TIMEOUT, call, data, wait_level, write};
use meta::retention::DAY_MS;
use serde_json::{Value, json};
use sim::random::Random;
use sim::scenario::{self, Cluster, Node, Series, StoreFault};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

const WORKSPACE: &str = "/workspaces/default";
const WINDOW_MS: i64 = 100_000;
const SERIES: u64 = 3;
/// The history has samples so many days ago. All its days cool.
const DAYS: std::ops::RangeInclusive<u64> = 4..=6;
const STEPS: usize = 24;
/// The series after the first [`SERIES`], of which a job deletes one after each step.
const JOB_SERIES: u64 = 8;

/// The values of each series by their time.
type Samples = BTreeMap<String, BTreeMap<i64, f64>>;

struct ModelSample {
    series: u64,
    timestamp_ms: i64,
    value: f64,
    /// The deletes since that cover it and are not undone.
    hidden_by: Vec<u64>,
}

struct ModelDelete {
    id: u64,
    /// Its window ends within this range.
    until_ms: std::ops::RangeInclusive<i64>,
    is_purged: bool,
}

struct Story<'c> {
    cluster: &'c Cluster,
    nodes: [Node<'c>; 3],
    random: Random,
    today_ms: i64,
    samples: Vec<ModelSample>,
    /// Those that are not undone.
    deletes: Vec<ModelDelete>,
    shards: u32,
    backups: &'c Path,
}

impl<'c> Story<'c> {
    fn node(&mut self) -> Node<'c> {
        *self.random.pick(&self.nodes).unwrap()
    }

    fn noon_ms(&self, days_ago: u64) -> i64 {
        self.today_ms - days_ago.cast_signed() * DAY_MS + DAY_MS / 2
    }

    fn expected(&self, is_kept: impl Fn(&ModelSample) -> bool) -> Samples {
        let mut visible = Samples::new();
        for sample in self.samples.iter().filter(|sample| sample.hidden_by.is_empty() && is_kept(sample)) {
            visible.entry(sample.series.to_string()).or_default().insert(sample.timestamp_ms, sample.value);
        }
        visible
    }

    /// Imports the samples that the series lack at noon of these days.
    async fn import(&mut self, numbers: std::ops::Range<u64>, days: std::ops::RangeInclusive<u64>) {
        let present = self.expected(|_| true);
        let value = self.samples.len() as f64;
        let mut rows = Vec::new();
        for series in numbers {
            let is_absent = |time_ms: &i64| present.get(&series.to_string()).is_none_or(|samples| !samples.contains_key(time_ms));
            let times: Vec<i64> = days.clone().rev().map(|day| self.noon_ms(day)).filter(is_absent).collect();
            let samples: Vec<(i64, f64)> = times.iter().map(|time_ms| (*time_ms, value)).collect();
            rows.extend((!samples.is_empty()).then(|| Series::new("m", &[("i", &series.to_string())], &samples)));
            self.samples.extend(times.into_iter().map(|timestamp_ms| ModelSample { series, timestamp_ms, value, hidden_by: Vec::new() }));
        }
        let node = self.node();
        self.cluster.eventually("the import succeeds", TIMEOUT, async || (node.import(&rows).await.status == 200).then_some(())).await;
    }

    async fn write(&mut self) {
        self.cluster.sleep(Duration::from_secs(1)).await;
        let series = self.random.within(0..=SERIES - 1);
        let timestamp_ms = self.cluster.now_ms() / 1000 * 1000;
        write(self.node(), "default", &[Series::new("m", &[("i", &series.to_string())], &[(timestamp_ms, 1.0)])]).await.assert_status(204);
        self.samples.push(ModelSample { series, timestamp_ms, value: 1.0, hidden_by: Vec::new() });
    }

    async fn delete(&mut self) {
        let series = self.random.within(0..=SERIES - 1);
        let first_day = self.random.within(DAYS);
        let start_ms = self.noon_ms(first_day);
        let end_ms = if self.random.chance(50) { start_ms } else { self.cluster.now_ms() };
        self.delete_range(series, start_ms, end_ms).await;
    }

    /// Deletes the next of the job's samples, so that some delete is always pending.
    async fn run_deleting_job(&mut self) {
        let next = self.samples.iter().find(|sample| sample.series >= SERIES && sample.hidden_by.is_empty());
        let (series, time_ms) = next.map_or((SERIES, self.noon_ms(*DAYS.start())), |sample| (sample.series, sample.timestamp_ms));
        self.delete_range(series, time_ms, time_ms).await;
    }

    async fn delete_range(&mut self, series: u64, start_ms: i64, end_ms: i64) {
        let node = self.node();
        let range = format!("start={}&end={}", start_ms / 1000, end_ms / 1000);
        let began_ms = self.cluster.now_ms();
        let known = newest_removal(node).await["id"].as_u64().unwrap_or(0);
        let path = format!("/api/v1/admin/tsdb/delete_series?match[]=m%7Bi=%22{series}%22%7D&{range}");
        call(node, "POST", &path, "").await.assert_status(204);
        let id = newest_removal(node).await["id"].as_u64().unwrap();
        assert_eq!(id, known + 1);
        let is_covered = |sample: &&mut ModelSample| sample.series == series && (start_ms..=end_ms).contains(&sample.timestamp_ms);
        self.samples.iter_mut().filter(is_covered).for_each(|sample| sample.hidden_by.push(id));
        self.deletes.push(ModelDelete {
            id,
            until_ms: began_ms + WINDOW_MS..=self.cluster.now_ms() + WINDOW_MS + 10_000,
            is_purged: false,
        });
    }

    async fn undo(&mut self, at: usize) {
        let began_ms = self.cluster.now_ms();
        let node = self.node();
        let delete = &self.deletes[at];
        let response = call(node, "POST", &format!("{WORKSPACE}/undo/deletes/{}", delete.id), "").await;
        if response.status == 400 {
            return assert!(delete.is_purged || self.cluster.now_ms() >= *delete.until_ms.start(), "{response:?}");
        }
        response.assert_status(200);
        assert!(!delete.is_purged && began_ms <= *delete.until_ms.end());
        self.samples.iter_mut().for_each(|sample| sample.hidden_by.retain(|id| *id != delete.id));
        self.deletes.remove(at);
    }

    /// Hides the history by a lower retention or by a rule, and takes that back after a disturbance.
    async fn hide_history(&mut self) {
        let node = self.node();
        let is_rule = self.random.chance(40);
        if is_rule {
            let rules = json!({"rules": [{"selector": "m{i=\"0\"}", "days": 2}]});
            call(node, "PUT", &format!("{WORKSPACE}/retention-rules"), &rules.to_string()).await.assert_status(200);
        } else {
            set_retention(node, 2).await;
        }
        let left = self.expected(|sample| sample.timestamp_ms >= self.today_ms || (is_rule && sample.series != 0));
        self.cluster.eventually("the history is hidden", TIMEOUT, async || (stored(node).await == left).then_some(())).await;
        if self.random.chance(50) {
            self.node().restart().await;
        }
        if !is_rule && self.random.chance(50) {
            self.clean().await;
        }
        if is_rule || self.random.chance(50) {
            let path = newest_removal(node).await["path"].take();
            call(self.node(), "POST", &format!("{WORKSPACE}/{}", path.as_str().unwrap()), "").await.assert_status(200);
        } else {
            set_retention(node, 150).await;
            let is_undone = async || (newest_removal(node).await["state"] == "undone").then_some(());
            self.cluster.eventually("the history returns by itself", TIMEOUT, is_undone).await;
        }
    }

    /// Edits the retention and a rule several times, with undos and other changes between, and then undoes the rest in any order.
    async fn pile_up_mistakes(&mut self) {
        let began_ms = self.cluster.now_ms();
        for _ in 0..self.random.within(3..=7) {
            let (node, days) = (self.node(), *self.random.pick(&[2, 3, 5, 10]).unwrap());
            let rules = match self.random.within(0..=7) {
                0..=2 => json!([{"selector": "m{i=\"0\"}", "days": days}]),
                3 => json!([]),
                4..=5 => {
                    set_retention(node, days).await;
                    continue;
                }
                6 => {
                    self.undo_a_setting().await;
                    continue;
                }
                _ => {
                    self.delete().await;
                    continue;
                }
            };
            let response = call(node, "PUT", &format!("{WORKSPACE}/retention-rules"), &json!({"rules": rules}).to_string()).await;
            assert!(response.status == 200 || response.text.contains("less than the workspace's retention"), "{response:?}");
            // A new rule deletes after 15 s.
            let has_time = self.cluster.now_ms() - began_ms < WINDOW_MS / 3;
            self.cluster.sleep(self.random.millis(0, if has_time { 25_000 } else { 0 })).await;
        }
        while self.undo_a_setting().await {}
        let (node, all) = (self.node(), self.expected(|_| true));
        self.cluster.eventually("the history returns", TIMEOUT, async || (stored(node).await == all).then_some(())).await;
    }

    /// Undoes one of the pending changes of the retention and its rules. Returns whether there was one.
    async fn undo_a_setting(&mut self) -> bool {
        let listed = call(self.node(), "GET", &format!("{WORKSPACE}/undo"), "").await.json()["data"]["removals"].take();
        let pending = listed.as_array().unwrap().iter().filter(|removal| removal["state"] == "pending");
        let paths: Vec<&str> = pending.filter_map(|removal| removal["path"].as_str()).filter(|path| !path.contains("deletes/")).collect();
        let Some(path) = self.random.pick(&paths) else { return false };
        call(self.node(), "POST", &format!("{WORKSPACE}/{path}"), "").await.assert_status(200);
        true
    }

    /// Lets the cold store fail while deletes begin and end. Queries fail or are right, and nothing counts as damaged.
    async fn fail_cold_store(&mut self, fault: StoreFault) {
        self.cluster.set_store_fault(Some(fault));
        for _ in 0..2 {
            match self.deletes.len().checked_sub(1).filter(|_| self.random.chance(50)) {
                Some(last) => self.undo(last).await,
                None => self.run_deleting_job().await,
            }
            let node = self.node();
            let verification = node.send("POST", "/cluster/cold/verify", "").await;
            assert!(verification.status != 200 || verification.json()["data"]["damaged"] == json!([]), "{fault:?}: {verification:?}");
            self.cluster.sleep(self.random.millis(2_000, 10_000)).await;
            let answer = node.get("/api/v1/query?query=m[30d]").await;
            assert!(answer.status == 503 || samples_of(&answer.json()) == self.expected(|_| true), "{fault:?}: {answer:?}");
            let status = data(node, "/cluster/cold").await;
            assert!(status["workspaces"].as_array().unwrap().iter().all(|one| one["damaged"] == json!([])), "{fault:?}: {status}");
        }
        self.cluster.set_store_fault(None);
    }

    async fn clean(&mut self) {
        call(self.node(), "POST", "/api/v1/admin/tsdb/clean_tombstones", "").await.assert_status(204);
        self.deletes.iter_mut().for_each(|delete| delete.is_purged = true);
    }

    /// Lets a node measure little free space until no removal is pending. Its own measurement interrupts the shortage for a quarter of each
    /// second, which can be when the meta leader looks. A restart shifts that phase.
    async fn run_low_on_disk(&mut self) {
        let node = self.node();
        let workspace = |node: &api::ApiHandle| {
            let meta = node.cluster().meta().get();
            let record = &meta.workspaces["default"];
            (meta.is_disk_low(record), record.service.removals.list.iter().any(meta::removal::Removal::is_pending))
        };
        let mut rounds = 0;
        while node.inspect(workspace) != Some((true, false)) {
            rounds += 1;
            assert!(rounds < 3000, "a low disk leaves removals pending: {:?}", node.inspect(workspace));
            if rounds % 500 == 0 {
                self.cluster.sleep(self.random.millis(0, 1000)).await;
                node.restart().await;
            }
            node.inspect(|node| node.cluster().disk_state().record(1, 1));
            self.cluster.sleep(Duration::from_millis(10)).await;
        }
        self.deletes.iter_mut().for_each(|delete| delete.is_purged = true);
        self.cluster.eventually("the disk has room", TIMEOUT, async || node.inspect(workspace).filter(|(is_low, _)| !is_low)).await;
    }

    /// Checks that a backup has the visible samples, and no others.
    async fn back_up(&mut self) {
        let node = self.node();
        self.run_job(node, "/cluster/backups?workspace=default").await;
        if self.random.chance(50) {
            self.unmount_backups(node).await;
        }
        let restored = self.run_job(node, "/cluster/backups/newest/restore?workspace=default&as=copy").await;
        let copy = format!("/workspaces/{}", restored["workspaces"][0].as_str().unwrap());
        assert_eq!(matrix(node, &copy, "query?query=m[30d]").await, self.expected(|_| true));
        call(node, "DELETE", &copy, "").await.assert_status(202);
    }

    /// Leaves an empty mount point for the time of a backup and a verification.
    async fn unmount_backups(&self, node: Node<'_>) {
        let volume = self.backups.with_extension("away");
        std::fs::rename(self.backups, &volume).unwrap();
        std::fs::create_dir(self.backups).unwrap();
        for path in ["/cluster/backups?workspace=default", "/cluster/backups/newest/verify"] {
            let job = self.try_job(node, path).await;
            assert!(job["state"] == "failed" && job["error"].to_string().contains("mount its volume"), "{job}");
        }
        // This fails unless the mount point is still empty.
        std::fs::rename(&volume, self.backups).unwrap();
    }

    async fn run_job(&self, node: Node<'_>, path: &str) -> Value {
        let job = self.try_job(node, path).await;
        assert_eq!(job["state"], "succeeded", "{job}");
        job
    }

    async fn try_job(&self, node: Node<'_>, path: &str) -> Value {
        let id = call(node, "POST", path, "").await.assert_status(200).json()["data"]["id"].take();
        let ended = async || {
            let jobs = data(node, "/cluster/backup-jobs").await;
            jobs.as_array().unwrap().iter().find(|job| job["id"] == id && job["state"] != "running").cloned()
        };
        self.cluster.eventually("the job ends", TIMEOUT, ended).await
    }

    async fn step(&mut self) {
        let now_ms = self.cluster.now_ms();
        // These include some whose window has just ended.
        let recent: Vec<usize> = (0..self.deletes.len()).filter(|at| now_ms < self.deletes[*at].until_ms.end() + WINDOW_MS / 5).collect();
        let some_delete = self.random.pick(&recent).copied();
        match (self.random.within(0..=25), some_delete) {
            (0..=1, _) => self.write().await,
            (2..=4, _) => {
                let series = self.random.within(0..=SERIES - 1);
                let day = self.random.within(DAYS);
                self.import(series..series + 1, day..=day).await;
            }
            (5..=8, Some(at)) => self.undo(at).await,
            (9, Some(at)) => {
                let path = format!("{WORKSPACE}/undo/deletes/{}", self.deletes[at].id);
                call(self.node(), "DELETE", &path, "").await.assert_status(200);
                self.deletes[at].is_purged = true;
            }
            (10, _) => self.clean().await,
            (11..=12, _) => self.hide_history().await,
            (13, _) => self.node().restart().await,
            (14, _) => {
                self.shards = self.shards % 3 + 1;
                reshard(self.node(), self.shards).await;
            }
            (15, _) => self.cluster.sleep(self.random.millis(5_000, 60_000)).await,
            (16, _) => self.run_low_on_disk().await,
            (17, _) => self.back_up().await,
            (18..=20, _) => self.pile_up_mistakes().await,
            (21..=22, _) => {
                let fault = *self.random.pick(&StoreFault::ALL).unwrap();
                self.fail_cold_store(fault).await;
            }
            _ => self.delete().await,
        }
        self.run_deleting_job().await;
    }

    async fn check(&self) {
        let start_s = self.noon_ms(*DAYS.end()) / 1000;
        let end_s = self.noon_ms(*DAYS.start()) / 1000;
        for node in self.nodes {
            assert_eq!(stored(node).await, self.expected(|_| true), "{}", node.name());
            // The result cache keeps this one.
            let history = matrix(node, "", &format!("query_range?query=m&start={start_s}&end={end_s}&step=3600")).await;
            assert_eq!(history, self.expected(|sample| sample.timestamp_ms < self.today_ms), "{}", node.name());
        }
    }
}

async fn matrix(node: Node<'_>, prefix: &str, query: &str) -> Samples {
    samples_of(&call(node, "GET", &format!("{prefix}/api/v1/{query}"), "").await.assert_status(200).json())
}

fn samples_of(answer: &Value) -> Samples {
    let sample = |pair: &Value| (pair[0].as_i64().unwrap() * 1000, pair[1].as_str().unwrap().parse().unwrap());
    let series =
        |one: &Value| (one["metric"]["i"].as_str().unwrap().to_owned(), one["values"].as_array().unwrap().iter().map(sample).collect());
    answer["data"]["result"].as_array().unwrap().iter().map(series).collect()
}

async fn stored(node: Node<'_>) -> Samples {
    matrix(node, "", "query?query=m[30d]").await
}

async fn newest_removal(node: Node<'_>) -> Value {
    call(node, "GET", &format!("{WORKSPACE}/undo"), "").await.assert_status(200).json()["data"]["removals"][0].clone()
}

async fn set_retention(node: Node<'_>, days: u32) {
    let body = json!({"retentionPeriodInDays": days}).to_string();
    call(node, "PATCH", &format!("{WORKSPACE}/configuration"), &body).await.assert_status(202);
}

/// Plays `steps` random steps, and then `last`. No sample may go unless its removal was listed for a whole window, was purged, or made room.
fn play(cold_store_percent: u64, steps: usize, last: impl AsyncFnOnce(&mut Story<'_>) + Send) {
    scenario::run(async |cluster| {
        let window = format!("--storage.undo-window={}s", WINDOW_MS / 1000);
        let folder = tempfile::tempdir().unwrap();
        let backups = &folder.path().join("backups");
        std::fs::create_dir(backups).unwrap();
        let backup_url = format!("--backup.url=file://{}", backups.display());
        let flags =
            [NO_USAGE_TRACKING, &window, &backup_url, "--storage.min-free=1", "--cluster.initial-shards=2", "--cluster.scale-lead=2s"];
        let mut random = cluster.random("undo");
        let has_cold_store = random.chance(cold_store_percent);
        let nodes = if has_cold_store { cluster.start_with_cold_store(&flags).await } else { cluster.start(&flags).await };
        wait_level(&nodes).await;
        let today_ms = cluster.now_ms() / DAY_MS * DAY_MS;
        let mut story = Story { cluster, nodes, random, today_ms, samples: Vec::new(), deletes: Vec::new(), shards: 2, backups };
        story.import(0..SERIES + JOB_SERIES, DAYS).await;
        for _ in 0..steps {
            story.step().await;
            story.check().await;
        }
        last(&mut story).await;
        story.delete().await;
        cluster.sleep(Duration::from_millis(WINDOW_MS.cast_unsigned() + 15_000)).await;
        let listed = data(nodes[0], &format!("{WORKSPACE}/undo")).await["removals"].take();
        assert!(listed[0]["state"] == "final" && !listed.to_string().contains("pending"), "{listed}");
        for node in nodes {
            let is_settled =
                |node: &api::ApiHandle| node.storage().shards().all().iter().all(|local| local.shard.pending_removals().is_empty());
            assert_eq!(node.inspect(is_settled), Some(true));
        }
        story.undo(story.deletes.len() - 1).await;
        story.clean().await;
        story.check().await;
    });
}

#[test]
fn c14_generated_mistakes_leave_no_trace_after_an_undo_and_no_samples_after_their_window() {
    play(60, STEPS, async |story| story.pile_up_mistakes().await);
}

#[test]
fn c14_no_failure_of_a_store_costs_a_sample_or_an_undo() {
    play(100, 0, async |story| {
        story.run_deleting_job().await;
        crate::cold::wait_cold_days(story.nodes[0], DAYS.count() as u64).await;
        for fault in story.random.shuffled(StoreFault::ALL.to_vec()) {
            story.fail_cold_store(fault).await;
            story.check().await;
        }
        story.back_up().await;
        story.unmount_backups(story.nodes[0]).await;
        story.run_job(story.nodes[0], "/cluster/backups/newest/verify").await;
    });
}

#[test]
fn c14_an_undo_names_the_shard_that_lacks_a_majority_and_completes_by_itself() {
    scenario::run(async |cluster| {
        let nodes: [Node<'_>; 5] = cluster.start(&[NO_USAGE_TRACKING, "--cluster.initial-shards=5"]).await;
        wait_level(&nodes).await;
        let now_ms = cluster.now_ms();
        write(nodes[0], "default", &crate::support::numbered("m", 50, now_ms, 1.0)).await.assert_status(204);
        call(nodes[0], "POST", "/api/v1/admin/tsdb/delete_series?match[]=m", "").await.assert_status(204);
        // Two nodes that have a shard in common, and are no majority of the meta group.
        let pair_of = |groups: &[Vec<u64>]| {
            let is_minority = |pair: &&[u64]| pair.iter().filter(|store| groups[0].contains(store)).count() * 2 < groups[0].len();
            groups[1..].iter().flat_map(|stores| stores.windows(2)).find(is_minority).map(<[u64]>::to_vec)
        };
        let pair =
            pair_of(&crate::support::wait_placement(nodes[0], "the shards are spread", |groups| pair_of(groups).is_some()).await).unwrap();
        let (lost, left): (Vec<Node<'_>>, Vec<Node<'_>>) = nodes.into_iter().partition(|node| pair.contains(&node.id()));
        lost.iter().for_each(|node| node.kill());
        let undo =
            async || Some(left[0].send("POST", &format!("{WORKSPACE}/undo/deletes/1"), "").await).filter(|one| one.text.contains("shard"));
        let response = cluster.eventually("the undo is decided", TIMEOUT, undo).await.assert_status(503);
        assert!(response.text.contains("completes by itself"), "{response:?}");
        assert_eq!(newest_removal(left[0]).await["state"], "undoing");
        lost[0].restart().await;
        cluster
            .eventually("the undo completes", TIMEOUT, async || (newest_removal(left[0]).await["state"] == "undone").then_some(()))
            .await;
        assert_eq!(crate::support::value(left[0], "default", "count(m)", now_ms).await, 50.0);
    });
}
