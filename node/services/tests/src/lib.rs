//! A database of one node with all services, inside a test and on its paused time. Not shipped.
//!
//! It is the real database, with its log in memory and its checkpoints in a temporary directory. It has no API, opens no socket and runs on
//! the thread of the test, which needs `#[tokio::test(start_paused = true)]`. Interceptors take the place of targets and receivers.

#![allow(clippy::unwrap_used, clippy::missing_panics_doc, reason = "a panic fails the test")]

mod host;
#[path = "../../../src/services.rs"]
pub mod services;

use base::config::{Config, FileArgs, Flags, Replacement};
use base64::prelude::{BASE64_STANDARD, Engine};
use clap::{Args, FromArgMatches};
use cluster::identity::{Identity, Membership};
use cluster::peers::Peers;
use control_groups::Machines;
use db_client::duty::{Duty, Work};
use db_client::query::{Querier, Query, QueryScope};
use db_client::write::{RuleSample, SampleWriter};
use db_client::{Metadata, Workspace};
use host::MemoryHost;
use meta::service::ServiceCommand;
use meta::{MetaCommand, MetaResponse};
use model::{Labels, Timestamp};
use promql::{QueryParams, SampleValue, Value};
use services::Services;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

/// The workspace of all tests.
pub const WORKSPACE: &str = "default";
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(100);

/// A running node.
#[derive(Debug)]
pub struct TestNode {
    /// Its database and services.
    pub services: Services,
    directory: TempDir,
}

impl TestNode {
    /// Starts a node with the flags of `flotilla serve`. It follows a `prometheus.yml`, which is empty at first.
    pub async fn start(flags: &[&str]) -> Self {
        Self::start_as(None, flags).await
    }

    /// Starts a node, which with a `replacement` has taken the place of a Prometheus. It imports nothing.
    pub async fn start_as(replacement: Option<Replacement>, flags: &[&str]) -> Self {
        Self::start_with(replacement, flags, |_| {}).await
    }

    /// As [`Self::start_as`], and lets `prepare` change the services before their tasks start.
    pub async fn start_with(replacement: Option<Replacement>, flags: &[&str], prepare: impl FnOnce(&mut Services)) -> Self {
        model::threads::run_inline();
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("prometheus.yml");
        std::fs::write(&file, "scrape_configs: []").unwrap();
        let paths = [format!("--data={}", directory.path().display()), format!("--scrape.config-file={}", file.display())];
        let common = ["test", "--bootstrap", "--auth=false", "--storage.min-free=0", "--self-metrics.interval=0", &paths[0], &paths[1]];
        let matches = Flags::augment_args(clap::Command::new("test")).try_get_matches_from(common.iter().chain(flags)).unwrap();
        let (mut config, _) = Config::load(&Flags::from_arg_matches(&matches).unwrap(), &FileArgs { path: None, check: false }).unwrap();
        config.replacement = replacement;

        let mut identity = Identity::open(&config.node.data).unwrap();
        let founders = BTreeMap::from([(config.rpc.advertise_address.to_string(), identity.incarnation.clone())]);
        let membership = Membership { store_id: 1, cluster_id: None, founders, peers: BTreeSet::new() };
        cluster::copies::Copies::begin(&config, &membership).unwrap();
        identity.membership = Some(membership);
        let host = MemoryHost { started: Instant::now() };
        let machines = Machines::default();
        let db = database::open(config, &host, identity, Peers::default(), None, None, Arc::new(machines.clone())).unwrap();
        let mut services = Services::new(Arc::clone(&db));
        prepare(&mut services);
        scraper::file::load(&services.scraper).unwrap();
        database::open_meta(&db, false).await.unwrap();
        db.spawn_tasks();
        services.spawn_tasks(machines);
        eventually("the cluster is up", async || db.view().workspace(WORKSPACE).filter(|_| db.view().get().level == meta::LEVEL)).await;
        Self { services, directory }
    }

    /// The time of its clock.
    #[must_use]
    pub fn now_ms(&self) -> Timestamp {
        self.services.db.cluster.clock().now_ms()
    }

    /// The current state of [`WORKSPACE`].
    #[must_use]
    pub fn workspace(&self) -> Arc<Workspace> {
        self.services.db.view().workspace(WORKSPACE).unwrap()
    }

    /// The overdue work of `duty`, the oldest first.
    #[must_use]
    pub fn overdue(&self, duty: Duty) -> Vec<Work> {
        self.services.db.cluster.duties().overdue().into_iter().map(|overdue| overdue.work).filter(|work| work.duty == duty).collect()
    }

    /// Replaces its `prometheus.yml`, which it reads again by itself.
    pub fn set_file(&self, text: &str) {
        std::fs::write(self.directory.path().join("prometheus.yml"), text).unwrap();
    }

    /// Changes the workspace.
    pub async fn change(&self, command: ServiceCommand) {
        let command = MetaCommand::Serve { id: WORKSPACE.to_owned(), command, token: None, now_ms: self.now_ms() };
        let response = self.services.db.propose(command).await.unwrap();
        assert!(matches!(response, MetaResponse::Workspace { .. }), "{response:?}");
    }

    /// Stores a namespace of rules, or without one the Alertmanager definition.
    pub async fn define(&self, namespace: Option<&str>, text: &str) {
        let service = &self.workspace().record.service;
        let is_new = namespace.map_or(service.alert_manager.is_none(), |name| !service.rules.contains_key(name));
        let data = BASE64_STANDARD.encode(text);
        self.change(ServiceCommand::PutDefinition { namespace: namespace.map(str::to_owned), data, is_new, tags: BTreeMap::new() }).await;
    }

    /// Stores samples.
    pub async fn write(&self, samples: impl IntoIterator<Item = RuleSample>) {
        self.services.db.write(&self.workspace(), samples.into_iter().collect()).await.unwrap();
    }

    /// Evaluates a query now.
    pub async fn evaluate(&self, text: &str) -> Value {
        let scope = QueryScope { workspace: self.workspace(), sources: Vec::new(), barriers: None };
        let expr = promql::parse(text).unwrap();
        let query = Query { text: &text.into(), expr: &expr, params: QueryParams::instant(self.now_ms()), may_download: false };
        self.services.db.query(&scope, query).await.unwrap().output.value
    }

    /// Returns the labels and the value of each series of an instant vector of floats.
    pub async fn query(&self, text: &str) -> Vec<(String, f64)> {
        let Value::Vector { samples, .. } = self.evaluate(text).await else { panic!("{text} is not a vector") };
        let float = |value| if let SampleValue::Float(value) = value { value } else { f64::NAN };
        samples.into_iter().map(|sample| (sample.labels.to_string(), float(sample.value))).collect()
    }

    /// Waits until [`Self::query`] returns so many series.
    pub async fn until(&self, text: &str, series: usize) -> Vec<(String, f64)> {
        eventually(text, async || Some(self.query(text).await).filter(|found| found.len() == series)).await
    }

    /// Returns the times of the samples in the last ten minutes of the only series that a selector has.
    pub async fn times(&self, selector: &str) -> Vec<Timestamp> {
        match self.evaluate(&format!("{selector}[10m]")).await {
            Value::Matrix(series) if series.len() == 1 => series[0].points.iter().map(|(time_ms, _)| *time_ms).collect(),
            other => panic!("{selector}: {other:?}"),
        }
    }
}

/// Returns a float sample of the metric `name`.
#[must_use]
pub fn sample(name: &str, labels: &[(&str, &str)], timestamp_ms: Timestamp, value: f64) -> RuleSample {
    let labels = Labels::from_pairs(labels.iter().copied().chain([("__name__", name)]));
    RuleSample { labels, timestamp_ms, value: tsdb::record::Value::Float(value) }
}

/// Lets time pass until `probe` returns something.
pub async fn eventually<T>(what: &str, mut probe: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = probe().await {
            return found;
        }
        assert!(Instant::now() < deadline, "not within {TIMEOUT:?}: {what}");
        sleep(POLL).await;
    }
}
