//! A single node loses its power while it removes data: log files, replaced checkpoints, the inputs of a day rewrite, and an expired day.
//!
//! A preloaded library (`power/cut.c`) kills the node right after it unlinks a chosen file. The test then truncates the write-ahead logs of both
//! databases to their synced lengths. Unlike a disk that fails at a random time, this hits the critical moment in every run, and needs no root.

use crate::{REAL, flotilla};
use jepsen::check::workload::{seconds, write_request};
use jepsen::client::{Client, QueryAnswer};
use jepsen::cluster::clock;
use jepsen::cluster::{Cluster, Setup};
use jepsen::run;
use jepsen::util::dice::Dice;
use jepsen::util::tool::{call, text};
use model::clock::{Clock, SystemClock};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::PoisonError;
use std::time::{Duration, Instant};

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
const MIB: u64 = 1 << 20;
const SERIES: u64 = 50;
/// Samples of each series in one request, one millisecond apart.
const STEPS: i64 = 1000;
/// Requests that take about 20 MiB of log: enough for RocksDB to move entries into files that a purge drops whole.
const BULK_REQUESTS: usize = 50;
/// Files of at least this size hold samples of the first day; all others are much smaller.
const LARGE_BYTES: u64 = 4 * MIB;
/// Time in which anything that has to happen on a loaded machine happens.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(10);
/// The smallest memory budget gives the smallest memtables.
const FLAGS: [&str; 5] =
    ["--bootstrap", "--storage.memory=64MiB", "--storage.retention=2d", "--web.enable-admin-api=true", "--self-metrics.interval=0s"];

/// The samples of one day, written from 11:00 on.
#[derive(Clone, Copy, Debug, Default)]
struct Written {
    /// Samples per series that were acknowledged.
    acknowledged: i64,
    /// Samples per series that were sent; the last request may have had no answer.
    sent: i64,
}

struct Run {
    cluster: Cluster,
    client: Client,
    out: PathBuf,
    /// Midnight of the first day, which is tomorrow: clocks only move forward.
    origin_ms: i64,
    today: i64,
    /// The days that must be readable.
    days: BTreeMap<i64, Written>,
}

/// A random value between 1 and 2, which does not compress.
fn value_bits(series: u64, t_ms: i64) -> u64 {
    1f64.to_bits() | Dice::new(series, t_ms.cast_unsigned()).bits() >> 12
}

/// Writes a program that runs the node with the library preloaded.
fn node_with_library(out: &Path) -> PathBuf {
    let [source, library, script, program] = ["cut.c", "cut.so", "node.sh", "node"].map(|name| text(&out.join(name)));
    fs::write(&source, include_str!("power/cut.c")).unwrap();
    call("cc", &["-O2", "-shared", "-fPIC", "-o", &library, &source]).unwrap();
    let (out, node) = (out.display(), text(&flotilla()));
    fs::write(&script, format!("#!/bin/sh\nPOWER_CUT_DIR='{out}' LD_PRELOAD=\"{library} $LD_PRELOAD\" exec '{node}' \"$@\"\n")).unwrap();
    // A file that this process has written cannot be run while a child that another test has forked holds it open.
    call("install", &[&script, &program]).unwrap();
    program.into()
}

fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|found| found == extension)).collect()
}

impl Run {
    async fn start(out: &Path) -> Self {
        let flags = FLAGS.map(str::to_owned).into();
        let setup = Setup { nodes: 1, binary: node_with_library(out), out: out.into(), clocks: true, flags, ..Setup::default() };
        let cluster = run::local(setup).await.unwrap();
        let client = Client::new(&cluster.addresses()).unwrap();
        let origin_ms = (SystemClock::default().now_ms() / DAY_MS + 1) * DAY_MS;
        Self { cluster, client, out: out.into(), origin_ms, today: 0, days: BTreeMap::new() }
    }

    fn first_ms(&self, day: i64) -> i64 {
        self.origin_ms + day * DAY_MS + 11 * HOUR_MS
    }

    async fn wait(&self, what: &str, mut is_done: impl AsyncFnMut() -> bool) {
        let deadline = Instant::now() + TIMEOUT;
        while !is_done().await {
            assert!(Instant::now() < deadline, "timed out until {what}; the log ends:\n{}", self.cluster.log_tail(0));
            tokio::time::sleep(POLL).await;
        }
    }

    fn arm(&self, thread: &str, directory: &str, bytes_min: u64) {
        fs::write(self.out.join("trigger"), format!("{thread} {directory} {bytes_min}\n")).unwrap();
    }

    fn has_fired(&self) -> bool {
        self.out.join("fired").exists()
    }

    async fn wait_fired(&self, what: &str) {
        self.wait(what, async || self.has_fired()).await;
    }

    /// Kills the node if it still runs, discards what it has not synced, starts it at noon of `day`, and checks every day.
    async fn power_cycle(&mut self, day: i64) {
        self.cluster.kill(0).await;
        for name in ["trigger", "fired"] {
            let _absent = fs::remove_file(self.out.join(name));
        }
        let spec = &self.cluster.specs()[0];
        let record = fs::read_to_string(self.out.join("synced")).unwrap();
        let synced: BTreeMap<&Path, u64> = record
            .lines()
            .map(|line| line.split_once(' ').unwrap())
            .map(|(bytes, path)| (Path::new(path), bytes.parse().unwrap()))
            .collect();
        for log in ["raftdb", "chunkdb/rocks"].iter().flat_map(|database| files(&spec.data.join(database), "log")) {
            fs::File::options().write(true).open(&log).unwrap().set_len(synced.get(&*log).copied().unwrap_or(0)).unwrap();
        }
        if day != self.today || self.days.is_empty() {
            clock::set(&spec.clock, self.first_ms(day) + HOUR_MS - SystemClock::default().now_ms()).unwrap();
            self.today = day;
        }
        self.cluster.start(0).await.unwrap();
        self.wait("the node is ready", async || self.client.ready(0).await.is_ok()).await;
        let confirm = async || matches!(self.client.call(0, reqwest::Method::POST, "/cluster/time/confirm", None).await, Ok((200, _)));
        self.wait("the time is confirmed", confirm).await;
        for (day, written) in &self.days {
            self.check(*day, *written).await;
        }
    }

    /// Sends the next request of today until it is acknowledged or the power is cut.
    async fn write(&mut self) {
        let before = self.days.get(&self.today).map_or(0, |written| written.acknowledged);
        let first_ms = self.first_ms(self.today) + before;
        let samples = |series| (first_ms..first_ms + STEPS).map(|t_ms| (t_ms, value_bits(series, t_ms))).collect();
        let body =
            write_request((0..SERIES).map(|series| (vec![("__name__", "m".to_owned()), ("s", series.to_string())], samples(series))));
        let mut written = Written { acknowledged: before, sent: before + STEPS };
        self.wait("a write is acknowledged", async || {
            let answer = self.client.write_within(0, body.clone(), TIMEOUT).await;
            assert!(!answer.is_refusal(), "{answer:?}");
            written.acknowledged = if answer.code == 204 { written.sent } else { before };
            answer.code == 204 || self.has_fired()
        })
        .await;
        self.days.insert(self.today, written);
    }

    /// Asks for a checkpoint. The power may be cut before the answer.
    async fn checkpoint(&self) {
        let _unknown = self.client.call(0, reqwest::Method::POST, "/api/v1/admin/tsdb/clean_tombstones", None).await;
    }

    /// The points of each series that `expr` gives at the end of the samples of `day`.
    async fn query(&self, expr: &str, day: i64) -> Vec<Vec<(i64, String)>> {
        let (time, mut points) = (seconds(self.first_ms(day) + HOUR_MS - 1), Vec::new());
        self.wait("a query is answered", async || match self.client.query(0, expr, &time).await {
            QueryAnswer::Rows { rows, flagged: false } => {
                points = rows.into_iter().map(|row| row.points).collect();
                true
            }
            _ => false,
        })
        .await;
        points
    }

    /// Every series has its acknowledged samples and no others than were sent. One series is compared bit by bit.
    async fn check(&self, day: i64, written: Written) {
        let counts = self.query("count_over_time(m[1h])", day).await;
        let counts: Vec<i64> = counts.iter().map(|points| points[0].1.parse().unwrap()).collect();
        let is_right = |count: &i64| [written.acknowledged, written.sent].contains(count);
        assert!(counts.len() as u64 == SERIES && counts.iter().all(is_right), "day {day}, {written:?}: {counts:?}");
        let points = self.query("m{s=\"7\"}[1h]", day).await.concat();
        assert!(is_right(&(points.len() as i64)), "day {day}, {written:?}: {} points", points.len());
        for (expected_ms, (t_ms, value)) in (self.first_ms(day)..).zip(points) {
            assert_eq!((t_ms, value.parse::<f64>().unwrap().to_bits()), (expected_ms, value_bits(7, expected_ms)));
        }
    }

    fn logged(&self, message: &str) -> usize {
        fs::read_to_string(&self.cluster.specs()[0].log).unwrap().matches(message).count()
    }

    fn rewrites(&self) -> usize {
        self.logged("parts rewritten")
    }

    fn chunk_bytes(&self) -> u64 {
        let files = files(&self.cluster.specs()[0].data.join("chunkdb/rocks"), "sst");
        files.iter().filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
    }

    async fn cut_when_a_purge_drops_a_log_file(&mut self) {
        self.arm("raft-log", "/raftdb/", 0);
        // An idle node checkpoints and purges. If it does so in the middle of the load, the load may have been too small.
        for _ in 0..5 {
            for _ in 0..BULK_REQUESTS {
                if !self.has_fired() {
                    self.write().await;
                }
            }
            let paused = Instant::now();
            self.wait("the pause ends", async || self.has_fired() || paused.elapsed() > Duration::from_secs(15)).await;
        }
        assert!(self.has_fired(), "the log writer dropped no file");
        self.power_cycle(0).await;
    }

    async fn cut_when_a_checkpoint_drops_the_previous_one(&mut self) {
        // The rest of the run needs a large day, also if the first cut came early.
        while self.days[&0].acknowledged < STEPS * BULK_REQUESTS as i64 / 2 {
            self.write().await;
        }
        self.arm("*", "/chunkdb/rocks/", 0);
        self.write().await;
        self.checkpoint().await;
        self.wait_fired("a checkpoint drops a file").await;
        self.power_cycle(0).await;
        self.checkpoint().await;
    }

    async fn cut_before_and_after_a_day_rewrite_commits(&mut self) {
        self.power_cycle(1).await;
        let before = self.rewrites();
        // RocksDB unlinks an ingested file after it has linked it into the database.
        self.arm("*", "/chunkdb/ingest/", LARGE_BYTES);
        self.write().await;
        self.wait_fired("the rewritten day is ingested").await;
        assert_eq!(self.rewrites(), before, "the cut came before the commit");
        self.power_cycle(1).await;
        self.wait("the day is rewritten", async || self.rewrites() > before).await;
        self.power_cycle(1).await;
    }

    async fn cut_when_retention_frees_a_day(&mut self) {
        assert!(self.chunk_bytes() >= LARGE_BYTES);
        self.days.remove(&0);
        self.power_cycle(3).await;
        self.arm("*", "/chunkdb/rocks/", LARGE_BYTES);
        self.write().await;
        let is_freed = async || {
            self.checkpoint().await;
            self.has_fired()
        };
        self.wait("a file of the expired day is removed", is_freed).await;
        self.power_cycle(3).await;
        let is_freed = async || {
            self.checkpoint().await;
            self.chunk_bytes() < LARGE_BYTES
        };
        self.wait("the expired day has left the disk", is_freed).await;
        assert!(self.query("count_over_time(m[1h])", 0).await.is_empty());
    }
}

#[test]
#[ignore = "slow"]
fn i1_acknowledged_samples_survive_power_cuts_at_file_drops_day_rewrites_and_retention() {
    let _alone = REAL.lock().unwrap_or_else(PoisonError::into_inner);
    let out = tempfile::tempdir().unwrap();
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let mut run = Run::start(&out.path().canonicalize().unwrap()).await;
        run.power_cycle(0).await;
        run.cut_when_a_purge_drops_a_log_file().await;
        run.cut_when_a_checkpoint_drops_the_previous_one().await;
        run.cut_before_and_after_a_day_rewrite_commits().await;
        run.cut_when_retention_frees_a_day().await;
        run.power_cycle(3).await;
        assert_eq!(jepsen::cluster::process::panics(&run.cluster.setup().out), [""; 0]);
        assert_eq!(run.logged("purging an incomplete log"), 0, "a file was dropped before its purge was durable");
    });
}
