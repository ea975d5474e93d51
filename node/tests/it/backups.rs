//! Backups and restores, as an operator makes them.

pub(crate) mod bucket;
mod clouds;
mod cold;
mod disaster;
mod faults;
mod pages;
mod restores;
pub(crate) mod s3;
mod store;

use crate::cluster::{eventually_async, now_ms};
use crate::local::{Up, eventually};
use exchange::chunk::{Encoder, Samples};
use exchange::frame::{frames, write_series};
use prost::Message;
use reqwest::{Method, StatusCode};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

const DAY_MS: i64 = 86_400_000;
const ROOT: (&str, &str) = ("root-key", "root-secret");
/// The metric and the label value of the history. No other text of the product has these words.
const NEEDLES: [&str; 2] = ["quixotic_metric", "narwhal"];

/// Samples by series, as timestamps and bits. A histogram stands as the bits of its sum.
type Contents = BTreeMap<String, BTreeMap<i64, u64>>;

/// A cluster with access control, and its root user.
struct Site {
    up: Up,
    operator: Operator,
    _dir: TempDir,
}

#[derive(Clone)]
struct Operator(String);

impl Site {
    fn start(nodes: u16, flags: &[String]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let keys = [format!("--root-access-key={}", ROOT.0), format!("--root-secret-key={}", ROOT.1)];
        let common = ["--auth", "--root-may-write", "--web.enable-admin-api", "--self-metrics.interval=0"];
        let flags: Vec<&str> = keys.iter().chain(flags).map(String::as_str).chain(common).collect();
        let mut up = Up::start_with(nodes, &dir, &flags);
        up.wait_ready();
        Self { operator: Operator(up.urls()[0].clone()), up, _dir: dir }
    }
}

impl Operator {
    fn run_ctl(&self, args: &str) -> std::process::Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_flotilla"));
        command.args(["ctl", "--json", "--url", &self.0, "--user", &format!("{}:{}", ROOT.0, ROOT.1)]).args(args.split(' '));
        command.output().unwrap()
    }

    fn ctl(&self, args: &str) -> Result<Value, String> {
        let out = self.run_ctl(args);
        if out.status.success() { Ok(serde_json::from_slice(&out.stdout).unwrap()) } else { Err(String::from_utf8(out.stderr).unwrap()) }
    }

    /// Runs a job that must succeed. A cluster that cannot start it now is asked again.
    fn job(&self, args: &str) -> Value {
        let is_passing =
            |error: &str| ["no leader", "unavailable", "upgraded", "bootstrapping", "clock"].iter().any(|text| error.contains(text));
        eventually(args, || match self.ctl(&format!("backup {args} --wait")) {
            Err(error) if is_passing(&error) && !error.contains(": failed") => None,
            ended => Some(ended.unwrap()),
        })
    }

    /// Waits for the newest job to satisfy `is_reached`.
    fn await_job(&self, what: &str, is_reached: impl Fn(&Value) -> bool) -> Value {
        eventually(what, || self.ctl("backup status").ok()?.as_array()?.last().cloned().filter(&is_reached))
    }

    async fn once(&self, method: Method, path: &str, body: Vec<u8>) -> Option<(StatusCode, Vec<u8>)> {
        let mut request = crate::http::client().request(method, format!("{}{path}", self.0)).basic_auth(ROOT.0, Some(ROOT.1));
        if path.ends_with("/write") || path.ends_with("/read") {
            request = request.header("content-encoding", "snappy").header("content-type", "application/x-protobuf");
        } else if body.starts_with(b"{") {
            request = request.header("content-type", "application/json");
        }
        let response = request.body(body).send().await.ok()?;
        Some((response.status(), response.bytes().await.ok()?.to_vec()))
    }

    /// Sends a request until it has a final result, which must be a success.
    async fn send(&self, method: Method, path: &str, body: impl Into<Vec<u8>>) -> Vec<u8> {
        let body = body.into();
        let ask =
            || async { self.once(method.clone(), path, body.clone()).await.filter(|answer| answer.0 != StatusCode::SERVICE_UNAVAILABLE) };
        let (status, answer) = eventually_async(path, ask).await;
        assert!(status.is_success(), "{path}: {status} {}", String::from_utf8_lossy(&answer));
        answer
    }

    async fn post(&self, path: &str, body: Value) -> Value {
        serde_json::from_slice(&self.send(Method::POST, path, body.to_string()).await).unwrap_or_default()
    }

    async fn get(&self, path: &str) -> Value {
        serde_json::from_slice(&self.send(Method::GET, path, "").await).unwrap()
    }

    async fn write(&self, workspace: &str, request: &proto::prometheus::WriteRequest) {
        let body = snap::raw::Encoder::new().compress_vec(&request.encode_to_vec()).unwrap();
        self.send(Method::POST, &format!("/workspaces/{workspace}/api/v1/write"), body).await;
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
        self.send(Method::POST, &format!("/workspaces/{workspace}/api/v1/import/chunks"), body).await;
        first_ms
    }

    /// Reads all samples of a workspace by streamed remote read.
    async fn contents(&self, workspace: &str) -> Contents {
        let (body, mut contents) =
            (self.send(Method::POST, &format!("/workspaces/{workspace}/api/v1/read"), read_all()).await, Contents::new());
        for frame in frames(&body) {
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
    snap::raw::Encoder::new().compress_vec(&request).unwrap()
}

fn count(contents: &Contents) -> usize {
    contents.values().map(BTreeMap::len).sum()
}

/// All files below `folder`, sorted.
pub(crate) fn files(folder: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(folder) else { return vec![folder.to_owned()] };
    let mut found: Vec<PathBuf> = entries.flat_map(|entry| files(&entry.unwrap().path())).collect();
    found.sort();
    found
}

/// The files of the day objects of a workspace whose date is that of `time_ms`.
fn day_files(store: &Path, workspace: &str, time_ms: i64) -> Vec<PathBuf> {
    let (folder, date) = (format!("/days/{workspace}/"), format!("/{}_", &model::time::format_time(time_ms)[..10]));
    files(store).into_iter().filter(|path| path.to_str().is_some_and(|path| path.contains(&folder) && path.contains(&date))).collect()
}

pub(crate) fn has_labels(folder: &Path) -> bool {
    let holds = |bytes: Vec<u8>| NEEDLES.iter().any(|needle| bytes.windows(needle.len()).any(|window| window == needle.as_bytes()));
    files(folder).iter().any(|path| fs::read(path).is_ok_and(holds))
}

fn folder_flag(store: &TempDir) -> String {
    format!("--backup.url=file://{}", store.path().display())
}

pub(crate) fn key_flag(dir: &TempDir) -> String {
    fs::write(dir.path().join("key"), "5a".repeat(32)).unwrap();
    format!("--storage.encryption-key-file={}", dir.path().join("key").display())
}
