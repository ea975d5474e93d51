//! What forwarding does with each kind of answer, and what its requests contain.

#![allow(clippy::unwrap_used, reason = "clippy knows test functions, but not the helpers of a test binary")]

#[allow(dead_code, reason = "other tests use the rest")]
#[path = "../../../db/ingest/src/tests/wire.rs"]
mod wire;

#[path = "forward/delays.rs"]
mod delays;
#[path = "forward/rejections.rs"]
mod rejections;
#[path = "forward/succession.rs"]
mod succession;

use axum::http::{HeaderMap, Response};
use bytes::Bytes;
use db_client::Metadata;
use db_client::keys::WorkspaceKeys;
use forward::status::{DestinationStatus, gather};
use ingest::write::Source;
use meta::forwarding::{Command, DOCUMENT_ID, Origin};
use meta::service::ServiceCommand;
use parking_lot::Mutex;
use prost::Message;
use serde_json::{Value, json};
use service_tests::{TestNode, eventually, sample};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const V2: &str = "io.prometheus.write.v2.Request";

#[derive(Clone)]
struct Request {
    /// The path of its URL.
    destination: String,
    at: Instant,
    headers: HeaderMap,
    message: Bytes,
    is_accepted: bool,
}

impl Request {
    fn v1(&self) -> wire::Request1 {
        Message::decode(self.message.clone()).unwrap()
    }

    /// Returns the metric and the timestamp of each float sample of protocol 1.0.
    fn samples(&self) -> Vec<(String, i64)> {
        let all = self.v1().timeseries;
        all.iter().flat_map(|series| series.samples.iter().map(|sample| (series.labels[0].value.clone(), sample.timestamp))).collect()
    }

    fn has(&self, metric: &str) -> bool {
        self.samples().iter().any(|(name, _)| name == metric)
    }
}

/// A node, and the requests that it has sent.
struct Sender {
    node: TestNode,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Sender {
    fn behind(&self) -> Vec<String> {
        self.node.overdue(db_client::duty::Duty::Forwarding).into_iter().filter_map(|work| work.name).collect()
    }

    fn is_untroubled(&self) -> bool {
        self.behind().is_empty() && self.node.services.forward.recent_losses().is_empty()
    }

    /// `answer` also gets the number of earlier requests to the same destination.
    async fn start(flags: &[&str], answer: impl Fn(usize, &Request) -> Response<Bytes> + Send + Sync + 'static) -> Self {
        Self::on(TestNode::start(flags).await, answer)
    }

    fn on(node: TestNode, answer: impl Fn(usize, &Request) -> Response<Bytes> + Send + Sync + 'static) -> Self {
        let sender = Self { node, requests: Arc::default() };
        let requests = Arc::clone(&sender.requests);
        sender.node.services.forward.intercept(Arc::new(move |url, headers, body| {
            let message = snap::raw::Decoder::new().decompress_vec(&body).unwrap().into();
            let destination = url.rsplit('/').next().unwrap().to_owned();
            let request = Request { destination, at: Instant::now(), headers, message, is_accepted: false };
            let mut requests = requests.lock();
            let response = answer(requests.iter().filter(|earlier| earlier.destination == request.destination).count(), &request);
            requests.push(Request { is_accepted: response.status().is_success(), ..request });
            Box::pin(async { response })
        }));
        sender
    }

    /// Sets destinations with these names and settings, which start at `from_ms`.
    async fn set(&self, from_ms: i64, destinations: &[(&str, Value)]) {
        let entry = |(name, settings): &(&str, Value)| {
            let mut entry = settings.clone();
            entry["name"] = json!(name);
            entry["url"] = json!(format!("http://127.0.0.1:1/{name}"));
            entry
        };
        let text = json!({"remote_write": destinations.iter().map(entry).collect::<Vec<_>>()}).to_string();
        let keys = self.node.services.db.document_keys(&self.node.workspace().record).await.unwrap();
        let configuration = Some(keys.seal_scraper(DOCUMENT_ID, text.as_bytes()));
        let names = destinations.iter().map(|(name, _)| (*name).to_owned()).collect();
        self.change(Command::Put { origin: Origin::Api, names, configuration, author: None, from_ms: Some(from_ms), is_paused: false })
            .await;
    }

    async fn change(&self, command: Command) {
        self.node.change(ServiceCommand::Forward { command: Box::new(command) }).await;
    }

    fn requests(&self, destination: &str) -> Vec<Request> {
        self.requests.lock().iter().filter(|request| request.destination == destination).cloned().collect()
    }

    /// Waits until a destination has accepted at least `count` samples, and returns them sorted.
    async fn accepted(&self, destination: &str, count: usize) -> Vec<(String, i64)> {
        eventually(destination, async || {
            let requests = self.requests(destination);
            let mut samples: Vec<_> = requests.iter().filter(|request| request.is_accepted).flat_map(Request::samples).collect();
            samples.sort();
            (samples.len() >= count).then_some(samples)
        })
        .await
    }

    async fn status(&self, name: &str, is_reached: impl Fn(&DestinationStatus) -> bool) -> DestinationStatus {
        let deadline = Instant::now() + Duration::from_secs(900);
        loop {
            let all = gather(&self.node.services.forward, &self.node.workspace().record).await;
            let status = all.destinations.into_iter().find(|one| one.name == name);
            match status {
                Some(status) if is_reached(&status) => return status,
                other => assert!(Instant::now() < deadline, "{other:?}"),
            }
            sleep(Duration::from_secs(1)).await;
        }
    }
}

fn status(code: u16) -> Response<Bytes> {
    Response::builder().status(code).header("retry-after", "2").body("no bad names".into()).unwrap()
}

#[tokio::test(start_paused = true)]
async fn status_429_is_retried_413_is_halved_and_400_is_counted() {
    let answer = |number, sent: &Request| match sent.destination.as_str() {
        "busy" if number == 0 => status(429),
        "small" if sent.samples().len() > 3 || sent.has("bad") => status(413),
        "strict" if sent.has("bad") => status(400),
        _ => status(200),
    };
    let sender = Sender::start(&[], answer).await;
    let first_ms = sender.node.now_ms() - 30_000;
    let good = (0..40).map(|n| sample(&format!("good_{}", n % 4), &[], first_ms + n / 4 * 3000, 1.0));
    sender.node.write(good.chain([sample("bad", &[], first_ms, 1.0)])).await;
    let one_by_one = json!({"queue_config": {"max_samples_per_send": 1}});
    sender.set(first_ms - 1, &[("busy", json!({})), ("small", json!({})), ("strict", one_by_one)]).await;

    let all = sender.accepted("busy", 41).await;
    let requests = sender.requests("busy");
    assert_eq!((all.len(), &requests[1].message), (41, &requests[0].message));
    assert_eq!(requests[1].at - requests[0].at, Duration::from_secs(2));
    for (name, message) in [("small", "413"), ("strict", "no bad names")] {
        let status = sender.status(name, |status| status.sent == 40 && status.refused == 1).await;
        assert!(status.losses[0].message.contains(message), "{status:?}");
        assert_eq!(sender.accepted(name, 40).await, all[1..]);
    }
}

#[tokio::test(start_paused = true)]
async fn c18_an_outage_is_reported_after_a_minute_and_then_each_sample_arrives_once() {
    let back_at = Instant::now() + Duration::from_secs(100);
    let sender = Sender::start(&["--cluster.initial-shards=3"], move |_, sent| status(if sent.at < back_at { 503 } else { 204 })).await;
    sender.set(sender.node.now_ms() - 1, &[("down", json!({}))]).await;
    let mut written = Vec::new();
    for round in 0..8 {
        let now_ms = sender.node.now_ms();
        sender.node.write((0..6).map(|id| sample("m", &[("id", &id.to_string())], now_ms, 1.0))).await;
        written.extend(vec![("m".to_owned(), now_ms); 6]);
        sleep(Duration::from_secs(11)).await;
        assert_eq!(sender.behind() == ["down"], round >= 5, "in round {round}");
    }
    assert_eq!(sender.accepted("down", written.len()).await, written);
    assert_eq!(sender.status("down", |status| status.sent == 48 && status.errors.is_empty()).await.losses, []);
    eventually("no trouble", async || sender.is_untroubled().then_some(())).await;
}

#[tokio::test(start_paused = true)]
async fn both_protocols_carry_their_headers_exemplars_and_metadata() {
    let written = |kind| format!("x-prometheus-remote-write-{kind}-written");
    let confirm =
        move |_, _: &Request| Response::builder().header(written("samples"), 1).header(written("exemplars"), 1).body(Bytes::new()).unwrap();
    let sender = Sender::start(&[], confirm).await;
    let timestamp = sender.node.now_ms();
    let destinations = [
        ("v1", json!({"send_exemplars": true, "metadata_config": {"send_interval": "1s"}})),
        ("v2", json!({"send_exemplars": true, "protobuf_message": V2})),
        ("plain", json!({"metadata_config": {"send": false, "send_interval": "1s"}})),
    ];
    sender.set(timestamp - 1, &destinations).await;
    let sample = wire::Sample { value: 7.0, timestamp, start_timestamp: timestamp - 5000 };
    let timeseries = vec![wire::Series2 {
        labels_refs: vec![1, 2],
        samples: vec![sample],
        exemplars: vec![wire::Exemplar2 { labels_refs: vec![3, 4], value: 0.5, timestamp }],
        metadata: Some(wire::Metadata2 { r#type: 1, help_ref: 5, unit_ref: 6 }),
        ..Default::default()
    }];
    let symbols = ["", "__name__", "work_total", "trace_id", "abc", "Work done.", "seconds"].map(str::to_owned).to_vec();
    let body = snap::raw::Encoder::new().compress_vec(&wire::Request2 { symbols, timeseries }.encode_to_vec()).unwrap();
    let (ingest, workspace) = (&sender.node.services.db.ingest, sender.node.workspace());
    let reservation = ingest::write::Reservation::begin(ingest, &workspace, ingest::room::Traffic::Writes).await;
    let source = Source::RemoteWrite { version: ingest::decode::Version::V2, body: body.into(), reservation };
    ingest::write(ingest, &workspace, &Default::default(), source).await.result.unwrap();
    sleep(Duration::from_secs(30)).await;

    let exemplar = |name| sender.requests(name).iter().flat_map(|sent| sent.v1().timeseries).find_map(|mut series| series.exemplars.pop());
    let metadata = |name| sender.requests(name).iter().find_map(|request| request.v1().metadata.pop());
    let (found, family) = exemplar("v1").zip(metadata("v1")).unwrap();
    assert_eq!((&*found.labels[0].name, &*found.labels[0].value, found.value, found.timestamp), ("trace_id", "abc", 0.5, timestamp));
    assert_eq!((family.r#type, &*family.metric_family_name, &*family.help, &*family.unit), (1, "work_total", "Work done.", "seconds"));
    assert_eq!((sender.accepted("plain", 1).await.len(), exemplar("plain"), metadata("plain")), (1, None, None));

    let find = |is_wanted: fn(&wire::Series2) -> bool| {
        let within = |request: wire::Request2| Some((request.timeseries.into_iter().find(is_wanted)?, request.symbols));
        sender.requests("v2").into_iter().map(|request| Message::decode(request.message).unwrap()).find_map(within).unwrap()
    };
    let text = |symbols: &[String], refs: &[u32]| refs.iter().map(|at| symbols[*at as usize].clone()).collect::<Vec<_>>();
    let (found, symbols) = find(|series| !series.samples.is_empty());
    let family = found.metadata.unwrap();
    assert_eq!((found.samples, family.r#type), (vec![sample], 1));
    assert_eq!(text(&symbols, &[0, family.help_ref, family.unit_ref]), ["", "Work done.", "seconds"]);
    let (found, symbols) = find(|series| !series.exemplars.is_empty());
    assert_eq!(text(&symbols, &found.exemplars[0].labels_refs), ["trace_id", "abc"]);

    for (name, version, content_type) in
        [("v1", "0.1.0", "application/x-protobuf"), ("v2", "2.0.0", &format!("application/x-protobuf;proto={V2}"))]
    {
        let headers = &sender.requests(name)[0].headers;
        let names = ["x-prometheus-remote-write-version", "content-type", "content-encoding"];
        assert_eq!(names.map(|name| headers[name].to_str().unwrap()), [version, content_type, "snappy"]);
    }
}

#[tokio::test(start_paused = true)]
async fn prometheus_yml_sends_and_a_mistake_in_an_entry_keeps_its_backlog() {
    const ENTRY: &str = "url: 'http://127.0.0.1:1/file'";
    let sender = Sender::start(&[], |_, _| status(204)).await;
    for (more, metric, count) in [("", "first", 1), (", tiemout: 1s", "second", 1), (", remote_timeout: 1s", "third", 3)] {
        sender.node.set_file(&format!("remote_write: [{{{ENTRY}{more}}}]"));
        sleep(Duration::from_secs(30)).await;
        sender.node.write([sample(metric, &[], sender.node.now_ms(), 1.0)]).await;
        sleep(Duration::from_secs(20)).await;
        assert_eq!(sender.accepted("file", count).await.len(), count, "{metric}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_entry_that_an_earlier_version_ignored_is_paused_without_trouble_and_resumes_at_the_present() {
    let sender = Sender::start(&[], |_, _| status(204)).await;
    let node = &sender.node;
    let entry = |name: &str| format!("{{name: {name}, url: 'http://127.0.0.1:1/{name}'}}");
    let notes = || forward::status::notes(&node.services.db.view().get());
    let write = async |metric| node.write([sample(metric, &[], node.now_ms(), 1.0)]).await;
    node.set_file(&format!("remote_write: [{}]", entry("old")));
    sender.status("old", |status| !status.is_paused).await;
    let removal =
        Command::Put { origin: Origin::File, names: Vec::new(), configuration: None, author: None, from_ms: None, is_paused: false };
    let untag = ServiceCommand::Untag { namespace: None, keys: vec!["flotilla:remote_write-applied-by".to_owned()] };
    sleep(Duration::from_secs(5)).await;
    node.change(ServiceCommand::Batch { commands: vec![untag, ServiceCommand::Forward { command: Box::new(removal) }] }).await;
    sender.status("old", |status| status.is_paused).await;

    node.set_file(&format!("remote_write: [{}, {}]", entry("old"), entry("new")));
    sender.status("new", |status| !status.is_paused).await;
    write("before").await;
    sleep(Duration::from_secs(400)).await;
    let paused = sender.status("old", |status| status.note.is_some()).await;
    assert_eq!((paused.lag_seconds, paused.errors.len(), sender.requests("old").len()), (Some(0.0), 0, 0));
    assert_eq!((sender.is_untroubled(), notes().len()), (true, 1));

    sender.change(Command::SetPaused { name: "old".to_owned(), is_paused: false }).await;
    sleep(Duration::from_secs(1)).await;
    write("after").await;
    assert_eq!(sender.accepted("new", 2).await[..1], sender.accepted("old", 1).await);
    assert_eq!((sender.status("old", |status| status.sent == 1).await.losses.len(), notes().len()), (0, 0));
}
