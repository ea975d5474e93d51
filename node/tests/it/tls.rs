//! Encrypted clusters of real processes.

use crate::support::{
    AUTH, Node, Up, compress, eventually, eventually_async, flotilla, free_ports, now_ms, run, series, sum_of, write_request,
};
use axum::http::{Method, Request, StatusCode};
use base::client::{Credentials, HttpClient, Trust};
use base::config::{RpcTls, TlsMode};
use base::tls::NodeConnector;
use base::tls::authority::{Authority, Life};
use base::tls::material::Source;
use base::tls::watched::Watched;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use cluster::peers::{Peers, header, request};
use model::{Clock, StoreId, clock::SystemClock};
use prost::Message;
use proto::node::PingRequest;
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);

fn outcome(arguments: &[&str]) -> Result<String, String> {
    run(flotilla().args(arguments))
}

fn now() -> Life {
    Life::days(SystemClock::default().now_ms(), 1).unwrap()
}

/// Replaces a file at once, as tools that renew certificates do.
fn replace(path: &Path, text: &str) {
    let written = path.with_extension("written");
    fs::write(&written, text).unwrap();
    fs::rename(written, path).unwrap();
}

/// Asks nodes over HTTP or HTTPS.
struct Asker {
    client: HttpClient,
    urls: Vec<String>,
}

impl Asker {
    fn new(urls: Vec<String>, trust: &Trust) -> Self {
        Self { client: HttpClient::new(trust, TIMEOUT, 1 << 24).unwrap(), urls }
    }

    async fn write(&self, node: usize, name: &str, t: i64, value: f64) -> Result<StatusCode, String> {
        let timeseries = vec![series(&[("__name__", name)], &[(t, value)])];
        let body = compress(&write_request(timeseries).encode_to_vec());
        let request = Request::post(format!("{}/api/v1/write", self.urls[node]))
            .header("content-encoding", "snappy")
            .header("content-type", "application/x-protobuf");
        let answer = self.client.send(request.body(Bytes::from(body)).unwrap()).await;
        answer.map(|answer| answer.status()).map_err(|e| e.to_string())
    }

    async fn text(&self, node: usize, path: &str, query: &[(&str, String)]) -> Result<(StatusCode, String), String> {
        let url = format!("{}{path}", self.urls[node]);
        let answer = self.client.ask(Method::GET, &url, query, &Credentials::None).await.map_err(|e| e.to_string())?;
        Ok((answer.status(), String::from_utf8(answer.body().to_vec()).unwrap()))
    }

    async fn value(&self, node: usize, query: &str) -> Result<String, String> {
        let (status, text) = self.text(node, "/api/v1/query", &[("query", query.to_owned())]).await?;
        let body: Value = serde_json::from_str(&text).map_err(|e| e.to_string())?;
        match body["data"]["result"][0]["value"][1].as_str() {
            Some(value) if status == StatusCode::OK => Ok(value.to_owned()),
            _ => Err(text),
        }
    }

    /// The sum of a metric's series whose labels hold all of `parts`.
    async fn metric(&self, node: usize, name: &str, parts: &[&str]) -> u64 {
        let (_, text) = self.text(node, "/metrics", &[]).await.unwrap();
        sum_of(&text, name, parts) as u64
    }
}

fn trust(folder: &Path) -> Trust {
    Trust { ca_file: Some(folder.join("ca.crt")), certificate: None }
}

fn start(nodes: u16, dir: &tempfile::TempDir, flags: &[&str]) -> (Up, Asker, PathBuf) {
    let mut up = Up::start_with(nodes, dir, &[&["--tls"], flags].concat());
    up.line("cluster ready: https://127.0.0.1:");
    let folder = up.data.join("tls");
    let urls: Vec<String> = (0..nodes).map(|i| format!("https://127.0.0.1:{}", up.port + 2 * i)).collect();
    let asker = Asker::new(urls, &trust(&folder));
    (up, asker, folder)
}

/// Writes and reads through all nodes in turn until told to stop; counts what failed.
async fn load(asker: Arc<Asker>, trusted: Trust, stop: Arc<AtomicBool>, done: Arc<AtomicU64>) -> Vec<String> {
    let (mut failed, mut asker) = (Vec::new(), asker);
    let mut n = 0;
    while !stop.load(Ordering::Relaxed) {
        let node = n % asker.urls.len();
        match asker.write(node, "under_load", now_ms(), n as f64).await {
            Ok(StatusCode::NO_CONTENT) => {}
            other => failed.push(format!("write {n}: {other:?}")),
        }
        if let Err(e) = asker.value(node, "count_over_time(under_load[1h]) > 0").await {
            failed.push(format!("read {n}: {e}"));
        }
        n += 1;
        done.store(n as u64, Ordering::Relaxed);
        // Some over connections that are open, some over new ones.
        if n % 6 == 0 {
            asker = Arc::new(Asker { client: HttpClient::new(&trusted, TIMEOUT, 1 << 24).unwrap(), urls: asker.urls.clone() });
        }
    }
    failed
}

async fn taken(asker: &Asker, door: &str, at_least: u64) {
    for node in 0..asker.urls.len() {
        let is_taken = || async { (asker.metric(node, "flotilla_tls_reloads_total", &[door, "taken"]).await >= at_least).then_some(()) };
        eventually_async("the node takes up its certificates", is_taken).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_encrypted_cluster_serves_while_its_certificates_and_its_authority_are_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let (mut up, asker, folder) = start(3, &dir, &[]);
    let t = now_ms();
    assert_eq!(asker.write(0, "kept", t, 7.0).await.unwrap(), StatusCode::NO_CONTENT);
    for node in 0..3 {
        assert_eq!(asker.value(node, "kept").await.unwrap(), "7");
    }
    // The tools that come along.
    let url = asker.urls[1].clone();
    let ca = folder.join("ca.crt").display().to_string();
    let text = outcome(&["ctl", "nodes", "--url", &url, "--ca", &ca]).unwrap();
    assert!(text.contains("node-3"), "{text}");
    assert!(outcome(&["ctl", "nodes", "--url", &url]).is_err(), "an authority that nobody knows");
    assert!(outcome(&["health", &format!("{url}/-/ready"), "--ca", &ca]).is_ok());
    assert!(outcome(&["health", &url.replace("https", "http")]).is_err());

    // Under load, first new certificates of the same authority.
    let both = folder.join("both.crt");
    let old_ca = fs::read_to_string(folder.join("ca.crt")).unwrap();
    let (authority, issued) = Authority::create("flotilla", now()).unwrap();
    fs::write(&both, format!("{old_ca}{}", issued.certificate)).unwrap();
    let trusted = Trust { ca_file: Some(both.clone()), certificate: None };
    let patient = Arc::new(Asker::new(asker.urls.clone(), &trusted));
    let (stop, done) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let sender = tokio::spawn(load(Arc::clone(&patient), trusted, Arc::clone(&stop), Arc::clone(&done)));
    let old = Authority::open(&old_ca, &fs::read_to_string(folder.join("ca.key")).unwrap()).unwrap();
    let hosts = ["127.0.0.1".to_owned()];
    let reissue = |authority: &Authority| {
        for name in ["node-1", "node-2", "node-3"] {
            let issued = authority.node(name, None, &hosts, now()).unwrap();
            replace(&folder.join(format!("{name}.crt")), &issued.certificate);
            replace(&folder.join(format!("{name}.key")), &issued.key);
        }
    };
    let outcast = old.node("node-2", None, &hosts, now()).unwrap();
    reissue(&old);
    taken(&patient, "rpc", 1).await;
    // Then a new authority: known beside the old one, used, and alone.
    replace(&folder.join("ca.crt"), &fs::read_to_string(&both).unwrap());
    taken(&patient, "rpc", 2).await;
    reissue(&authority);
    taken(&patient, "rpc", 3).await;
    replace(&folder.join("ca.crt"), &issued.certificate);
    taken(&patient, "rpc", 4).await;
    taken(&patient, "web", 2).await;
    // A node that starts now finds the others by the new authority only.
    let restarted = up.node_pid(3);
    let before = done.load(Ordering::Relaxed);
    eventually("the load goes on", || (done.load(Ordering::Relaxed) > before + 3).then_some(()));
    stop.store(true, Ordering::Relaxed);
    assert_eq!(sender.await.unwrap(), Vec::<String>::new());
    kill_process(restarted, Signal::KILL).unwrap();
    up.line("node-3: died");
    let anew = Asker::new(asker.urls.clone(), &trust(&folder));
    eventually_async("node 3 is back", || async { anew.value(2, "kept").await.ok().filter(|value| value == "7") }).await;
    assert_eq!(anew.value(2, "count(under_load)").await.unwrap(), "1");
    // Whom only the old authority knows is out.
    fs::write(folder.join("old.crt"), &outcast.certificate).unwrap();
    fs::write(folder.join("old.key"), &outcast.key).unwrap();
    fs::write(folder.join("old-ca.crt"), format!("{old_ca}{}", issued.certificate)).unwrap();
    let count = || anew.metric(0, "flotilla_tls_refused_total", &["rpc", "accept", "unknown_authority"]);
    let refused = count().await;
    assert!(ping(&folder, "old", "old-ca.crt", up.port + 1, 0).await.is_err());
    // The connection is closed first.
    eventually_async("the refusal is counted", || async { (count().await > refused).then_some(()) }).await;
}

/// Calls a node's RPC as another one with the certificate `name`, which says it is a store.
async fn ping(folder: &Path, name: &str, ca: &str, port: u16, store: u64) -> Result<u64, tonic::Status> {
    let file = |name: String| Some(folder.join(name));
    let files = RpcTls {
        mode: TlsMode::Required,
        cert_file: file(format!("{name}.crt")),
        key_file: file(format!("{name}.key")),
        ca_file: file(ca.to_owned()),
    };
    let files = Watched::open("rpc", Source::Rpc { files, cluster: "flotilla".to_owned() }).unwrap();
    let peers = Peers::dialling(NodeConnector::new(Arc::new(files), TlsMode::Required).dialer());
    let message = PingRequest { header: Some(header("", store, TIMEOUT)), ..PingRequest::default() };
    let mut client = peers.client(&format!("127.0.0.1:{port}")).unwrap();
    client.ping(request(message, TIMEOUT)).await.map(|answer| answer.into_inner().store_id)
}

/// Sends bytes to a port and reads until it closes.
fn exchange(port: u16, bytes: &[u8]) -> Vec<u8> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(bytes).unwrap();
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer);
    answer
}

/// The first message of a client that knows nothing newer than TLS 1.1.
fn hello_of_tls11() -> Vec<u8> {
    let hello = [&[3, 2][..], &[7; 32], &[0, 0, 2, 0xc0, 0x13, 1, 0]].concat();
    let message = [&[1, 0, 0, u8::try_from(hello.len()).unwrap()][..], &hello].concat();
    [&[0x16, 3, 1, 0, u8::try_from(message.len()).unwrap()][..], &message].concat()
}

#[tokio::test]
async fn every_refusal_between_nodes_closes_the_connection_and_is_counted() {
    let dir = tempfile::tempdir().unwrap();
    let (up, asker, folder) = start(1, &dir, &[]);
    let rpc = up.port + 1;
    let read = |name: &str| fs::read_to_string(folder.join(name)).unwrap();
    let ours = Authority::open(&read("ca.crt"), &read("ca.key")).unwrap();
    let (foreign, foreign_ca) = Authority::create("flotilla", now()).unwrap();
    let put = |name: &str, issued: &base::tls::authority::Issued| {
        fs::write(folder.join(format!("{name}.crt")), &issued.certificate).unwrap();
        fs::write(folder.join(format!("{name}.key")), &issued.key).unwrap();
    };
    let now_s = SystemClock::default().now_ms().unsigned_abs() / 1000;
    put("good", &ours.node("good", None, &[], now()).unwrap());
    put("first", &ours.node("first", Some(StoreId(1)), &[], now()).unwrap());
    put("ninth", &ours.node("ninth", Some(StoreId(9)), &[], now()).unwrap());
    put("foreign", &foreign.node("foreign", None, &[], now()).unwrap());
    put("over", &ours.node("over", None, &[], Life { from_s: now_s - 7200, to_s: now_s - 60 }).unwrap());
    put("client", &ours.client("client", now()).unwrap());
    fs::write(folder.join("all.crt"), format!("{}{}", read("ca.crt"), foreign_ca.certificate)).unwrap();

    assert_eq!(ping(&folder, "good", "ca.crt", rpc, 5).await.unwrap(), 1);
    assert_eq!(ping(&folder, "ninth", "ca.crt", rpc, 9).await.unwrap(), 1);
    assert!(ping(&folder, "foreign", "all.crt", rpc, 5).await.is_err());
    // Certificates that a node would not take up itself are shown by a client of another make.
    for name in [None, Some("over"), Some("client"), Some("other")] {
        if name == Some("other") {
            let (elsewhere, ca) = Authority::create("elsewhere", now()).unwrap();
            put("other", &elsewhere.node("other", None, &[], now()).unwrap());
            // The node trusts that authority as well from now on; it is still not one of the cluster.
            replace(&folder.join("ca.crt"), &format!("{}{}", read("ca.crt"), ca.certificate));
            taken(&asker, "rpc", 1).await;
        }
        assert!(!shows(&folder, name, rpc).await, "{name:?}");
    }
    assert!(shows(&folder, Some("good"), rpc).await);
    let answer = exchange(rpc, &hello_of_tls11());
    assert_eq!(answer.first(), Some(&0x15), "an alert: {answer:?}");
    assert_eq!(exchange(rpc, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"), b"");
    let told = exchange(up.port, b"GET /-/ready HTTP/1.1\r\nhost: a\r\n\r\n");
    assert!(String::from_utf8(told).unwrap().starts_with("HTTP/1.0 400 "));
    assert_eq!(exchange(up.port, &hello_of_tls11()).first(), Some(&0x15));
    // A node that says it is a store whose certificate is another's.
    let denied = ping(&folder, "ninth", "ca.crt", rpc, 5).await.unwrap_err();
    assert!(denied.message().contains("the certificate is of store 9, but the peer claims to be 5"), "{denied}");

    let expected = [
        ("rpc", "unknown_authority", 1),
        ("rpc", "no_certificate", 1),
        ("rpc", "expired", 1),
        ("rpc", "identity", 2),
        ("rpc", "version", 1),
        ("rpc", "plaintext", 1),
        ("web", "plaintext", 1),
        ("web", "version", 1),
    ];
    for (door, reason, at_least) in expected {
        let parts = [format!("door=\"{door}\""), format!("reason=\"{reason}\"")];
        let count = asker.metric(0, "flotilla_tls_refused_total", &[&parts[0], &parts[1]]).await;
        assert!(count >= at_least, "{door} {reason}: {count}");
    }
    assert!(asker.metric(0, "flotilla_raft_false_stores_total", &[]).await >= 1);
    assert!(asker.metric(0, "flotilla_tls_certificate_expiry_timestamp_seconds", &["web"]).await > now_s);
}

/// Whether a node lets in who shows this certificate: then it sends the first frame of HTTP/2.
async fn shows(folder: &Path, name: Option<&str>, port: u16) -> bool {
    use base::tls::pem::{authorities, certificates, private_key};
    use rustls::pki_types::ServerName;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let provider = base::tls::provider();
    let builder = rustls::ClientConfig::builder_with_provider(provider).with_protocol_versions(&[&rustls::version::TLS13]).unwrap();
    let builder = builder.with_root_certificates(authorities(&folder.join("ca.crt")).unwrap());
    let file = |name: &str, kind: &str| folder.join(format!("{name}.{kind}"));
    let mut config = match name {
        Some(name) => {
            let (chain, key) = (certificates(&file(name, "crt")).unwrap(), private_key(&file(name, "key")).unwrap());
            builder.with_client_auth_cert(chain, key).unwrap()
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    let stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let Ok(mut stream) = connector.connect(ServerName::try_from("127.0.0.1").unwrap(), stream).await else { return false };
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    let _ = stream.write_all(preface).await;
    let _ = stream.flush().await;
    let mut head = [0; 9];
    stream.read_exact(&mut head).await.is_ok_and(|_| head[3] == 4)
}

/// Nodes that are started and stopped one by one, each with its own flags.
struct Fleet {
    port: u16,
    data: PathBuf,
    folder: PathBuf,
    nodes: Vec<Option<Node>>,
}

impl Fleet {
    fn new(dir: &tempfile::TempDir) -> Self {
        let folder = dir.path().join("certs");
        let dir_flag = folder.display().to_string();
        assert!(outcome(&["ctl", "certs", "ca", "--dir", &dir_flag]).is_ok());
        for name in ["n1", "n2", "n3"] {
            assert!(outcome(&["ctl", "certs", "node", name, "--dir", &dir_flag]).is_ok());
        }
        Self { port: free_ports(6), data: dir.path().join("data"), folder, nodes: vec![None, None, None] }
    }

    fn urls(&self) -> Vec<String> {
        (0..3).map(|i| format!("http://127.0.0.1:{}", self.port + 2 * i)).collect()
    }

    fn start(&mut self, node: u16, mode: &str) {
        let rpc = |node: u16| format!("127.0.0.1:{}", self.port + 2 * node + 1);
        let name = format!("n{}", node + 1);
        let file = |kind: &str| self.folder.join(format!("{name}.{kind}")).display().to_string();
        let flags = [
            format!("--node-name={name}"),
            format!("--initial-nodes={}", [rpc(0), rpc(1), rpc(2)].join(",")),
            format!("--rpc.tls={mode}"),
            format!("--rpc.tls-cert-file={}", file("crt")),
            format!("--rpc.tls-key-file={}", file("key")),
            format!("--rpc.tls-ca-file={}", self.folder.join("ca.crt").display()),
            "--log.level=error".to_owned(),
        ];
        let started = Node::start(&self.data.join(&name), self.port + 2 * node, &flags.each_ref().map(String::as_str));
        self.nodes[usize::from(node)] = Some(started);
    }

    fn stop(&mut self, node: u16) {
        self.nodes[usize::from(node)].take().unwrap().stop();
    }
}

async fn ready(asker: &Asker, node: usize) {
    let is_ready = || async { asker.text(node, "/-/ready", &[]).await.ok().filter(|(status, _)| *status == StatusCode::OK) };
    eventually_async("the node is ready", is_ready).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_cluster_goes_from_clear_to_encrypted_and_takes_every_write_meanwhile() {
    let dir = tempfile::tempdir().unwrap();
    let mut fleet = Fleet::new(&dir);
    let asker = Arc::new(Asker::new(fleet.urls(), &Trust::default()));
    for node in 0..3 {
        fleet.start(node, "off");
    }
    for node in 0..3 {
        ready(&asker, node).await;
    }
    let (stop, acknowledged) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let sender = tokio::spawn(persistent(Arc::clone(&asker), Arc::clone(&stop), Arc::clone(&acknowledged)));
    for mode in ["optional", "required"] {
        for node in 0..3 {
            fleet.stop(node);
            fleet.start(node, mode);
            ready(&asker, usize::from(node)).await;
        }
    }
    let before = acknowledged.load(Ordering::Relaxed);
    eventually("writes go on", || (acknowledged.load(Ordering::Relaxed) > before + 3).then_some(()));
    stop.store(true, Ordering::Relaxed);
    let written = sender.await.unwrap();
    assert!(written > 0);
    for node in 0..3 {
        assert_eq!(asker.value(node, "count_over_time(moved[1h] offset -10s)").await.unwrap(), written.to_string(), "node {node}");
        assert_eq!(asker.metric(node, "flotilla_tls_handshakes_total", &["rpc", "encrypted=\"false\""]).await, 0);
        assert!(asker.metric(node, "flotilla_tls_handshakes_total", &["rpc", "encrypted=\"true\""]).await > 0);
    }
    // Now nobody speaks in the clear any more.
    assert_eq!(exchange(fleet.port + 1, b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"), b"");
}

/// Writes one sample after the other, each until it is acknowledged by whichever node answers; answers how many.
async fn persistent(asker: Arc<Asker>, stop: Arc<AtomicBool>, acknowledged: Arc<AtomicU64>) -> u64 {
    let mut last = 0;
    while !stop.load(Ordering::Relaxed) {
        let t = now_ms().max(last + 1);
        last = t;
        let began = now_ms();
        for node in (0..3).cycle() {
            if asker.write(node, "moved", t, 1.0).await == Ok(StatusCode::NO_CONTENT) {
                break;
            }
            assert!(now_ms() - began < 60_000, "a write waits for a minute");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        acknowledged.fetch_add(1, Ordering::Relaxed);
    }
    acknowledged.load(Ordering::Relaxed)
}

#[tokio::test]
async fn a_role_that_trusts_encrypted_requests_alone_is_assumed_over_https() {
    let dir = tempfile::tempdir().unwrap();
    let (_up, asker, _) = start(1, &dir, &AUTH);
    let post = async |path: &str, kind: &str, body: String| {
        let request = Request::post(format!("{}{path}", asker.urls[0]))
            .header("authorization", format!("Basic {}", BASE64_STANDARD.encode("root-key:root-secret")))
            .header("content-type", kind);
        let answer = asker.client.send(request.body(Bytes::from(body)).unwrap()).await.unwrap();
        (answer.status(), String::from_utf8(answer.body().to_vec()).unwrap())
    };
    let condition = json!({"Bool": {"aws:SecureTransport": "true"}});
    let allow = json!({"Effect": "Allow", "Action": "sts:AssumeRole", "Principal": "*", "Condition": condition});
    let trust = json!({"Version": "2012-10-17", "Statement": [allow]}).to_string();
    let (status, text) = post("/access/create-role", "application/json", json!({"name": "reader", "trust": trust}).to_string()).await;
    assert_eq!(status, StatusCode::OK, "{text}");
    let role = "arn%3Aaws%3Aiam%3A%3A000000000000%3Arole%2Freader";
    let form = format!("Action=AssumeRole&Version=2011-06-15&RoleArn={role}&RoleSessionName=session");

    // The cluster's first session key may still be on its way.
    let assume = || async { Some(post("/", "application/x-www-form-urlencoded", form.clone()).await).filter(|answer| answer.0 != 500) };
    let answer = eventually_async("the cluster has a session key", assume).await;
    assert!(answer.0 == StatusCode::OK && answer.1.contains("<SecretAccessKey>"), "{answer:?}");
}
