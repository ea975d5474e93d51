//! What access control and encryption cost: processor time of the nodes for a million samples written, with both and without, in turn in one run.
//!
//! One cluster is open and in the clear. The other one wants every write signed by an access key (Signature Version 4) that a policy allows to
//! write, over TLS, and its nodes talk to each other by mutual TLS. Both get the same samples at the same rate.

use crate::bench::idle::measured;
use crate::check::workload::Workload;
use crate::client::sign::{AccessKey, Signed, date};
use crate::client::tunnel::Tunnel;
use crate::cluster::{Cluster, Setup};
use crate::run::{self, RunError};
use crate::util::tool;
use model::clock::{Clock, SystemClock};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::fmt::Write;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Processor time may grow by this factor.
const GROWTH_MAX: f64 = 1.15;
/// How often each cluster has its turn.
const ROUNDS: u32 = 4;
/// Senders, and the samples of their requests: what a Prometheus sends at once.
const LANES: u32 = 8;
const SAMPLES: u32 = 2000;
const STEP_MS: i64 = 100;
/// The first sample is so much older than the clock: data time runs ahead of it.
const HEAD_START_MS: i64 = 50 * 60_000;
const PATIENCE: Duration = Duration::from_secs(10);
const PAUSE_AFTER_REFUSAL: Duration = Duration::from_millis(50);
const PATH: &str = "/api/v1/write";

/// What to do.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Nodes of each cluster, binary, where everything goes, and further flags.
    pub setup: Setup,
    /// How long each cluster is written to, all of its turns together.
    pub time: Duration,
    /// Samples a second.
    pub rate: u64,
}

/// A cluster, and what it did.
struct Side {
    cluster: Cluster,
    /// `host:port` that writes go to.
    addresses: Vec<String>,
    key: Option<AccessKey>,
    http: reqwest::Client,
    workload: Workload,
    /// The next step of each lane.
    next: Vec<AtomicU64>,
    samples: AtomicU64,
    failed: AtomicU64,
    first_error: Mutex<Option<String>>,
    cpu: Mutex<Duration>,
}

/// Writes to both clusters in turn; the figures, and whether the difference is within bounds.
///
/// # Errors
/// If a cluster does not come up.
pub async fn cost(plan: &Plan) -> Result<(String, bool), RunError> {
    let plain = Side::open(&plan.setup).await?;
    let (secure, tunnels) = Side::closed(&plan.setup).await?;
    let (plain, secure) = (Arc::new(plain), Arc::new(secure));
    // Once without counting: series are made known.
    for side in [&plain, &secure] {
        side.turn(Duration::from_secs(2), plan.rate).await?;
        side.forget();
    }
    for _ in 0..ROUNDS {
        for side in [&plain, &secure] {
            side.turn(plan.time / ROUNDS, plan.rate).await?;
        }
    }
    drop(tunnels);
    for side in [&plain, &secure] {
        side.cluster.stop_all().await;
    }
    Ok(report(&[("open and in the clear", plain.figures()), ("access control and TLS", secure.figures())]))
}

impl Side {
    async fn open(setup: &Setup) -> Result<Self, RunError> {
        let cluster = run::local(Setup { out: setup.out.join("open"), ..setup.clone() }).await?;
        let addresses = cluster.addresses();
        Self::new(cluster, addresses, None, setup.seed)
    }

    async fn closed(setup: &Setup) -> Result<(Self, Vec<Tunnel>), RunError> {
        let (certificates, binary) = (setup.out.join("certificates"), setup.binary.display().to_string());
        let folder = certificates.display().to_string();
        for arguments in [&["ca"][..], &["node", "all"]] {
            tool::call(&binary, &[&["ctl", "certs"], arguments, &["--dir", &folder, "--force"]].concat())?;
        }
        let root = AccessKey { id: "root-key".to_string(), secret: "root-secret".to_string() };
        let file = |name: &str| certificates.join(name).display().to_string();
        let mut flags = setup.flags.clone();
        flags.extend(["--auth=on".to_string(), format!("--root-access-key={}", root.id), format!("--root-secret-key={}", root.secret)]);
        // Whether it is ready is asked in the clear.
        flags.push("--web.tls=optional".to_string());
        flags.push("--rpc.tls=required".to_string());
        for door in ["web", "rpc"] {
            flags.extend([format!("--{door}.tls-cert-file={}", file("all.crt")), format!("--{door}.tls-key-file={}", file("all.key"))]);
        }
        flags.push(format!("--rpc.tls-ca-file={}", file("ca.crt")));
        let cluster = run::local(Setup { out: setup.out.join("closed"), flags, ..setup.clone() }).await?;
        let (mut tunnels, authority) = (Vec::new(), file("ca.crt"));
        for spec in cluster.specs() {
            let tunnel = Tunnel::start(spec.http, Path::new(&authority)).await;
            tunnels.push(tunnel.map_err(|source| RunError::File { path: authority.clone().into(), source })?);
        }
        let addresses = tunnels.iter().map(|tunnel| tunnel.address.to_string()).collect();
        let mut side = Self::new(cluster, addresses, Some(root), setup.seed)?;
        side.key = Some(side.agent().await?);
        Ok((side, tunnels))
    }

    fn new(cluster: Cluster, addresses: Vec<String>, key: Option<AccessKey>, seed: u64) -> Result<Self, RunError> {
        let t0_ms = SystemClock::default().now_ms() - HEAD_START_MS;
        Ok(Self {
            cluster,
            addresses,
            key,
            http: crate::client::http_builder().no_proxy().pool_max_idle_per_host(LANES as usize).build()?,
            workload: Workload { seed, t0_ms, step_ms: STEP_MS, lanes: vec![SAMPLES; LANES as usize] },
            next: (0..LANES).map(|_| AtomicU64::new(0)).collect(),
            samples: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            first_error: Mutex::default(),
            cpu: Mutex::default(),
        })
    }

    /// Makes someone who may write and nothing else.
    async fn agent(&self) -> Result<AccessKey, RunError> {
        let mut made = Value::Null;
        for (command, fields) in [
            ("create-user", json!({"name": "agent"})),
            ("attach-policy", json!({"holder": {"kind": "user", "name": "agent"}, "policy": "AmazonPrometheusRemoteWriteAccess"})),
            ("create-access-key", json!({"user": "agent"})),
        ] {
            let (path, deadline) = (format!("/access/{command}"), Instant::now() + PATIENCE);
            let text = loop {
                match self.post(0, &path, fields.to_string().into_bytes()).await {
                    (200, text) => break text,
                    // Its nodes have yet to tell each other that they all can.
                    (503, _) if Instant::now() < deadline => tokio::time::sleep(PAUSE_AFTER_REFUSAL).await,
                    (status, text) => return Err(RunError::NotStarted(format!("{path}: {status} {text}"))),
                }
            };
            made = serde_json::from_str(&text).unwrap_or_default();
        }
        let part = |name: &str| made["data"][name].as_str().unwrap_or_default().to_string();
        Ok(AccessKey { id: part("accessKeyId"), secret: part("secretAccessKey") })
    }

    /// Sends a body, signed if there is a key; the status, 0 without an answer, and the text.
    async fn post(&self, node: usize, path: &str, body: Vec<u8>) -> (u16, String) {
        let host = &self.addresses[node];
        let mut request = self.http.post(format!("http://{host}{path}")).timeout(PATIENCE);
        if let Some(key) = &self.key {
            let date = date(SystemClock::default().now_ms());
            let authorization = key.authorization("aps", &Signed { method: "POST", host, path, date: &date, body: &body });
            request = request.header("X-Amz-Date", &date).header("Authorization", authorization);
        }
        if path == PATH {
            request = request.header("Content-Type", "application/x-protobuf").header("Content-Encoding", "snappy");
        }
        match request.body(body).send().await {
            Ok(answer) => (answer.status().as_u16(), answer.text().await.unwrap_or_default()),
            Err(error) => (0, error.to_string()),
        }
    }

    /// Writes for a while and adds what that took.
    async fn turn(self: &Arc<Self>, time: Duration, rate: u64) -> Result<(), RunError> {
        let before = measured(&self.cluster).await?;
        let (until, mut senders) = (Instant::now() + time, JoinSet::new());
        let every = Duration::from_secs_f64(f64::from(LANES * SAMPLES) / rate.max(1) as f64);
        for lane in 0..LANES {
            senders.spawn(Arc::clone(self).write(lane, every, until));
        }
        senders.join_all().await;
        let after = measured(&self.cluster).await?;
        *self.cpu.lock() += before.iter().zip(&after).map(|(before, after)| after.cpu.saturating_sub(before.cpu)).sum::<Duration>();
        Ok(())
    }

    async fn write(self: Arc<Self>, lane: u32, every: Duration, until: Instant) {
        let mut due = Instant::now() + every * lane / LANES;
        while due < until {
            tokio::time::sleep_until(due).await;
            let step = self.next[lane as usize].load(Relaxed);
            let body = self.workload.request(lane, step..step + 1);
            let (status, text) = self.post(lane as usize % self.addresses.len(), PATH, body).await;
            if (200..300).contains(&status) {
                self.next[lane as usize].store(step + 1, Relaxed);
                self.samples.fetch_add(u64::from(SAMPLES), Relaxed);
            } else {
                self.failed.fetch_add(1, Relaxed);
                self.first_error.lock().get_or_insert(format!("{status} {text}"));
                tokio::time::sleep(PAUSE_AFTER_REFUSAL).await;
            }
            due = (due + every).max(Instant::now());
        }
    }

    fn forget(&self) {
        self.samples.store(0, Relaxed);
        self.failed.store(0, Relaxed);
        *self.first_error.lock() = None;
        *self.cpu.lock() = Duration::ZERO;
    }

    fn figures(&self) -> Figures {
        let first_error = self.first_error.lock().clone();
        Figures { samples: self.samples.load(Relaxed), failed: self.failed.load(Relaxed), cpu: *self.cpu.lock(), first_error }
    }
}

/// What came of one cluster.
#[derive(Debug, Clone, Default)]
struct Figures {
    samples: u64,
    failed: u64,
    cpu: Duration,
    first_error: Option<String>,
}

impl Figures {
    /// Seconds of processor time for a million samples.
    fn per_million(&self) -> f64 {
        self.cpu.as_secs_f64() * 1e6 / (self.samples.max(1)) as f64
    }
}

fn report(sides: &[(&str, Figures); 2]) -> (String, bool) {
    let mut text = String::new();
    for (name, figures) in sides {
        let (cost, samples) = (figures.per_million(), figures.samples);
        let _infallible = write!(text, "{name}: {cost:.3} s of processor time for a million samples ({samples} written)");
        if let Some(error) = &figures.first_error {
            let _infallible = write!(text, "; {} requests failed, the first with: {error}", figures.failed);
        }
        text.push('\n');
    }
    let [(_, open), (_, closed)] = sides;
    let growth = closed.per_million() / open.per_million().max(f64::MIN_POSITIVE);
    let is_measured = open.samples > 0 && closed.samples > 0 && open.failed + closed.failed == 0;
    let passed = is_measured && growth <= GROWTH_MAX;
    let verdict = if passed { "OK" } else { "FAILED" };
    let _infallible = write!(text, "{verdict} growth={growth:.3}");
    (text, passed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_small_difference_without_failures_passes() {
        let figures = |ms, failed| Figures { samples: 2_000_000, failed, cpu: Duration::from_millis(ms), first_error: None };
        let (text, passed) = report(&[("a", figures(2000, 0)), ("b", figures(2300, 0))]);
        assert!(passed && text.contains("a: 1.000 s") && text.ends_with("OK growth=1.150"), "{text}");
        assert!(!report(&[("a", figures(2000, 0)), ("b", figures(2320, 0))]).1);
        assert!(!report(&[("a", figures(2000, 0)), ("b", figures(2000, 1))]).1);
        assert!(!report(&[("a", figures(2000, 0)), ("b", Figures::default())]).1, "nothing was written");
    }
}
