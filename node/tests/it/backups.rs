//! Backups and restores, as an operator makes them.

mod clouds;
mod cold;
mod disaster;
mod faults;
mod key_files;
mod pages;
mod restores;
mod s3;
mod spread;
mod store;

use crate::support::{AS_ROOT, Caller, DAY_MS, NEEDLES, Up, backup_job, compress, ctl, eventually, files, now_ms, remote_write, send};
use exchange::chunk::{Encoder, Samples};
use exchange::frame::{frames, write_series};
use reqwest::Method;
use serde_json::Value;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// Samples by series, as timestamps and bits. A histogram stands as the bits of its sum.
type Contents = BTreeMap<String, BTreeMap<i64, u64>>;

/// A cluster with access control, and its root user.
struct BackupCluster {
    up: Up,
    operator: Operator,
    _dir: TempDir,
}

#[derive(Clone)]
struct Operator(Caller);

impl Deref for Operator {
    type Target = Caller;

    fn deref(&self) -> &Caller {
        &self.0
    }
}

impl BackupCluster {
    fn start(nodes: u16, flags: &[String]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let common = ["--root-may-write", "--web.enable-admin-api", "--self-metrics.interval=0"];
        let flags: Vec<&str> = flags.iter().map(String::as_str).chain(common).collect();
        let up = Up::with_auth(nodes, &dir, &flags);
        Self { operator: Operator(Caller::root(&up.urls()[0])), up, _dir: dir }
    }
}

impl Operator {
    fn ctl(&self, args: &str) -> Result<Value, String> {
        ctl(self.url(), &[AS_ROOT].into_iter().chain(args.split(' ')).collect::<Vec<_>>())
    }

    fn job(&self, args: &str) -> Value {
        backup_job(self.url(), args)
    }

    /// Waits for the newest job to satisfy `is_reached`.
    fn await_job(&self, what: &str, is_reached: impl Fn(&Value) -> bool) -> Value {
        eventually(what, || self.ctl("backup status").ok()?.as_array()?.last().cloned().filter(&is_reached))
    }

    async fn post(&self, path: &str, body: Value) -> Value {
        self.succeed(Method::POST, path, body.to_string()).await.json()
    }

    async fn get(&self, path: &str) -> Value {
        self.succeed(Method::GET, path, "").await.json()
    }

    async fn write(&self, workspace: &str, message: &proto::prometheus::WriteRequest) {
        send(remote_write(self.request(0, Method::POST, &format!("/workspaces/{workspace}/api/v1/write")), message)).await.success();
    }

    /// Imports floats of arbitrary bits and histograms into the three days before yesterday. Returns the first timestamp.
    async fn import_history(&self, workspace: &str) -> i64 {
        let (first_ms, mut body) = ((now_ms() / DAY_MS - 4) * DAY_MS, Vec::new());
        for series in 0..12u64 {
            let mut chunks = Encoder::default();
            for step in 0..300u64 {
                let t = first_ms + step.cast_signed() * (DAY_MS / 100);
                match series {
                    0 => chunks
                        .push_histogram(t, &model::FloatHistogram { count: 1.0, zero_count: 1.0, sum: step as f64, ..Default::default() }),
                    _ => chunks.push_float(t, f64::from_bits((series * 1000 + step).wrapping_mul(0x9e37_79b9_7f4a_7c15))),
                }
            }
            let value = format!("{}-{series}", NEEDLES[1]);
            write_series(&mut body, 0, [("__name__", NEEDLES[0]), ("id", value.as_str())], &chunks.finish());
        }
        self.succeed(Method::POST, &format!("/workspaces/{workspace}/api/v1/import/chunks"), body).await;
        first_ms
    }

    /// Reads all samples of a workspace by streamed remote read.
    async fn contents(&self, workspace: &str) -> Contents {
        let (reply, mut contents) =
            (self.succeed(Method::POST, &format!("/workspaces/{workspace}/api/v1/read"), read_all()).await, Contents::new());
        for frame in frames(&reply.body) {
            for series in frame.unwrap().series() {
                let (series, mut samples) = (series.unwrap(), Samples::default());
                series.chunks.iter().for_each(|chunk| chunk.decode(&mut samples).unwrap());
                let all = contents.entry(series.labels.iter().map(|(_, value)| *value).collect::<Vec<_>>().join(" ")).or_default();
                all.extend(samples.floats.iter().map(|sample| (sample.timestamp_ms, sample.value.to_bits())));
                all.extend(samples.histograms.iter().map(|(t, histogram)| (*t, histogram.sum.to_bits())));
            }
        }
        contents
    }
}

/// The body of a streamed remote read of everything.
fn read_all() -> Vec<u8> {
    let request = exchange::frame::read_request(0, i64::MAX, &[model::Matcher::new("__name__", model::MatchOp::NotEqual, "").unwrap()]);
    compress(&request)
}

fn count(contents: &Contents) -> usize {
    contents.values().map(BTreeMap::len).sum()
}

/// The files of the day objects of a workspace whose date is that of `time_ms`.
fn day_files(store: &Path, workspace: &str, time_ms: i64) -> Vec<PathBuf> {
    let (folder, date) = (format!("/days/{workspace}/"), format!("/{}_", &model::time::format_time(time_ms)[..10]));
    files(store).into_iter().filter(|path| path.to_str().is_some_and(|path| path.contains(&folder) && path.contains(&date))).collect()
}

fn folder_flag(store: &TempDir) -> String {
    format!("--backup.url=file://{}", store.path().display())
}
