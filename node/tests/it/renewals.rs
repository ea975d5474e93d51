//! Credentials and certificates that age, and senders that must lose nothing meanwhile (`invariants.md` C7).

use crate::support::oidc::{Issuer, Key, issuer};
use crate::support::peers::program;
use crate::support::{
    ROOT, ROOT_KEY, Server, ShiftedClock, Single, Up, Who, World, backup_job, compress, ctl, eventually, eventually_async, free_ports,
    http, now_ms, series, sum_of, write_request,
};
use auth::sigv4::{Service, Signer, amz_date};
use auth::{Payload, Secret};
use base::tls::authority::{Authority, Life};
use prost::Message;
use reqwest::{Method, RequestBuilder, StatusCode};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};

const ROLE_ARN: &str = "arn:aws:iam::000000000000:role/writer";

/// A node with access control that trusts an issuer and has a backup store.
struct OidcNode {
    up: Up,
    world: World,
    _dir: TempDir,
}

impl OidcNode {
    fn start(issuer: &Issuer, shared: &Path, env: &[(&str, PathBuf)]) -> Self {
        fs::create_dir_all(shared.join("backups")).unwrap();
        fs::write(shared.join("issuer-token"), "of-the-pod").unwrap();
        let flags = [
            ROOT_KEY[0].to_owned(),
            ROOT_KEY[1].to_owned(),
            format!("--auth.oidc-issuer={}", issuer.url),
            "--auth.oidc-fetch".to_owned(),
            format!("--auth.oidc-token-file={}={}", issuer.url, shared.join("issuer-token").display()),
            format!("--backup.url=file://{}", shared.join("backups").display()),
            "--self-metrics.interval=0".to_owned(),
        ];
        let dir = tempfile::tempdir().unwrap();
        let mut up = Up::start_with_env(1, &dir, &flags.each_ref().map(String::as_str), env);
        up.wait_ready();
        Self { world: World::new(&up), up, _dir: dir }
    }

    /// Creates a role that may write, and a workspace whose ID it returns.
    async fn prepare(&self, issuer: &Issuer) -> String {
        let principal = json!({"Federated": issuer.url.trim_start_matches("http://")});
        let allow = json!({"Effect": "Allow", "Action": "sts:AssumeRoleWithWebIdentity", "Principal": principal});
        let trust = json!({"Version": "2012-10-17", "Statement": allow}).to_string();
        self.world.access("create-role", json!({"name": "writer", "trust": trust})).await;
        let holder = json!({"kind": "role", "name": "writer"});
        self.world.access("attach-policy", json!({"holder": holder, "policy": "AmazonPrometheusRemoteWriteAccess"})).await;
        self.world.workspace("own").await
    }

    /// Returns the reply of STS for a session of 15 minutes.
    async fn assume(&self, token: &str) -> String {
        let form = [
            ("Action", "AssumeRoleWithWebIdentity"),
            ("Version", "2011-06-15"),
            ("RoleArn", ROLE_ARN),
            ("RoleSessionName", "session"),
            ("DurationSeconds", "900"),
            ("WebIdentityToken", token),
        ];
        let answer = self.world.client.post(format!("{}/", self.world.url)).form(&form).send().await.unwrap();
        let (status, xml) = (answer.status(), answer.text().await.unwrap());
        assert_eq!(status, StatusCode::OK, "{xml}");
        xml
    }

    /// Posts to `path` with the session in the STS reply `xml`, signed at `at_ms`.
    async fn signed(&self, xml: &str, path: &str, at_ms: i64) -> StatusCode {
        let (date, token, body) = (amz_date(at_ms), element(xml, "SessionToken"), write_body());
        let host = self.world.url.trim_start_matches("http://");
        let headers = [("host", host.as_bytes()), ("x-amz-date", date.as_bytes()), ("x-amz-security-token", token.as_bytes())];
        let request = auth::Request {
            method: "POST",
            path,
            query: "",
            authority: None,
            headers: &headers,
            body: Payload::Whole(&body),
            is_tls: false,
        };
        let secret = Secret::from(element(xml, "SecretAccessKey"));
        let signer = Signer { access_key_id: element(xml, "AccessKeyId"), secret: &secret, region: "local", service: Service::Aps };
        let authorization = signer.authorize(&request).unwrap();
        let request = self.post(path).header("x-amz-date", &date).header("x-amz-security-token", token);
        request.header("authorization", authorization).body(body).send().await.unwrap().status()
    }

    async fn with_token(&self, token: &str, path: &str) -> StatusCode {
        self.post(path).bearer_auth(token).body(write_body()).send().await.unwrap().status()
    }

    fn post(&self, path: &str) -> RequestBuilder {
        let request = self.world.client.post(format!("{}{path}", self.world.url));
        request.header("content-encoding", "snappy").header("content-type", "application/x-protobuf")
    }
}

fn write_body() -> Vec<u8> {
    let timeseries = vec![series(&[("__name__", "m")], &[(now_ms(), 1.0)])];
    compress(&write_request(timeseries).encode_to_vec())
}

fn element<'a>(xml: &'a str, name: &str) -> &'a str {
    xml.split_once(&format!("<{name}>")).unwrap().1.split_once('<').unwrap().0
}

/// Returns the sum of the series of a metric on a `/metrics` page whose line contains `label`.
async fn metric(url: &str, name: &str, label: &str) -> Option<f64> {
    let text = http::client().get(format!("{url}/metrics")).send().await.ok()?.text().await.ok()?;
    Some(sum_of(&text, name, &[label]))
}

#[tokio::test]
async fn c7_writes_get_503_until_a_restore_or_a_renewal_and_other_requests_get_403() {
    let (shared, key) = (tempfile::tempdir().unwrap(), Key::new("k"));
    let issuer = issuer(&key).await;
    issuer.failures.store(2, Ordering::Relaxed);
    let old = OidcNode::start(&issuer, shared.path(), &[]);
    let workspace = old.prepare(&issuer).await;
    let [write, otlp, query] =
        ["api/v1/remote_write", "api/v1/otlp/v1/metrics", "api/v1/query"].map(|path| format!("/workspaces/{workspace}/{path}"));
    let session = old.assume(&key.token(&issuer.url)).await;
    assert_eq!(issuer.asked.load(Ordering::Relaxed), 3, "one request has outlasted two failed fetches");
    let Who::Token { token, .. } = old.world.user("agent", &["aps:RemoteWrite"], json!("*")).await else { panic!() };
    backup_job(&old.world.url, "create");
    drop(old);

    let new = OidcNode::start(&issuer, shared.path(), &[]);
    assert_eq!(new.signed(&session, &write, now_ms()).await, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(new.with_token(&token, &write).await, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(new.with_token(&token, &otlp).await, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(new.with_token(&token, &query).await, StatusCode::FORBIDDEN);
    backup_job(&new.world.url, "restore");
    assert_eq!(new.signed(&session, &write, now_ms()).await, StatusCode::NO_CONTENT);
    assert_eq!(new.with_token(&token, &write).await, StatusCode::NO_CONTENT);
    assert_eq!(new.with_token(&token, "/workspaces/ws-none/api/v1/remote_write").await, StatusCode::NOT_FOUND);

    assert_eq!(new.signed(&session, &write, now_ms() - 600_000).await, StatusCode::SERVICE_UNAVAILABLE, "an old signature");
    let brief = new.world.access("create-token", json!({"user": "agent", "expires_s": 1})).await;
    let brief = brief["token"].as_str().unwrap();
    let expired = || async { Some(new.with_token(brief, &write).await).filter(|status| !status.is_success()) };
    assert_eq!(eventually_async("the token expires", expired).await, StatusCode::SERVICE_UNAVAILABLE);
    new.world.access("revoke-sessions", json!({"role": "writer", "not_before_ms": now_ms()})).await;
    assert_eq!(new.signed(&session, &write, now_ms()).await, StatusCode::SERVICE_UNAVAILABLE, "its sender will get a new session");
    let renewed = new.assume(&key.token(&issuer.url)).await;
    assert_eq!(new.signed(&renewed, &write, now_ms()).await, StatusCode::NO_CONTENT);
    new.world.access("delete-role", json!({"name": "writer"})).await;
    assert_eq!(new.signed(&renewed, &write, now_ms()).await, StatusCode::FORBIDDEN);
    let denials = || async { Some(new.world.ask(&Who::Root, Method::GET, "/api/v1/audit?decision=denied").await.2) };
    eventually_async("a 503 is audited", || async { denials().await.filter(|log| log.contains("ExpiredTokenException")) }).await;
}

/// A Prometheus that scrapes itself every second, and writes with the session of a web identity.
struct Prometheus {
    url: String,
    _server: Server,
}

impl Prometheus {
    fn start(dir: &Path, token: &str, sts_url: &str, write_url: &str) -> Self {
        let address = format!("127.0.0.1:{}", free_ports(1));
        let config = json!({
            "global": {"scrape_interval": "1s"},
            "scrape_configs": [{
                "job_name": "itself",
                "static_configs": [{"targets": [address]}],
                "metric_relabel_configs": [{"action": "drop"}],
            }],
            "remote_write": [{
                "url": write_url,
                "sigv4": {"region": "local"},
                "queue_config": {"batch_send_deadline": "1s", "max_backoff": "1s"},
                "metadata_config": {"send": false},
            }],
        });
        fs::write(dir.join("prometheus.yml"), config.to_string()).unwrap();
        fs::write(dir.join("web-identity"), token).unwrap();
        let mut command = Command::new(program("prometheus"));
        command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=tsdb", "--log.level=warn", "--web.listen-address", &address]);
        command.current_dir(dir).env_clear().env("HOME", dir).env("AWS_WEB_IDENTITY_TOKEN_FILE", dir.join("web-identity"));
        command.envs([("AWS_ENDPOINT_URL_STS", sts_url), ("AWS_ROLE_ARN", ROLE_ARN), ("AWS_EC2_METADATA_DISABLED", "true")]);
        Self { url: format!("http://{address}"), _server: Server::spawn(&mut command) }
    }

    /// Checks that the site receives each scrape so far, and prints the count.
    async fn assert_none_lost(&self, site: &OidcNode, workspace: &str) {
        let scraped = scrapes(&self.url).await;
        let last = *scraped.last().unwrap();
        let ask =
            || async { Some(scrapes(&format!("{}/workspaces/{workspace}", site.world.url)).await).filter(|all| all.last() >= Some(&last)) };
        let stored = eventually_async("the sender catches up", ask).await;
        let lost = scraped.difference(&stored).count();
        assert_eq!(lost, 0, "of {} scrapes", scraped.len());
        assert_eq!(metric(&self.url, "prometheus_remote_storage_samples_failed_total", "").await, Some(0.0));
        std::io::Write::write_all(&mut std::io::stderr(), format!("{lost} of {} scrapes lost\n", scraped.len()).as_bytes()).unwrap();
    }
}

/// Returns the timestamps of `up`.
async fn scrapes(url: &str) -> BTreeSet<i64> {
    let request = http::client().get(format!("{url}/api/v1/query?query=up[10m]")).basic_auth(ROOT.0, Some(ROOT.1));
    let body: Value = request.send().await.unwrap().json().await.unwrap_or_default();
    let samples = body["data"]["result"][0]["values"].as_array().into_iter().flatten();
    samples.map(|sample| (sample[0].as_f64().unwrap() * 1000.0).round() as i64).collect()
}

async fn await_refusals(site: &OidcNode, count: f64) {
    let ask = || async { metric(&site.world.url, "flotilla_refused_writes_total", "credentials").await.filter(|seen| *seen >= count) };
    eventually_async("the sender repeats its write", ask).await;
}

/// Forwards connections to the port in `target`, as a load balancer does. Returns its URL.
async fn balancer(target: Arc<AtomicU16>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            if let Ok(mut node) = TcpStream::connect(("127.0.0.1", target.load(Ordering::Relaxed))).await {
                let target = Arc::clone(&target);
                let is_cut = async move {
                    while target.load(Ordering::Relaxed) != 0 {
                        tokio::time::sleep(Duration::from_millis(10)).await;
                    }
                };
                tokio::spawn(async move {
                    tokio::select! {
                        _ = tokio::io::copy_bidirectional(&mut client, &mut node) => {}
                        () = is_cut => {}
                    }
                });
            }
        }
    });
    url
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn c7_prometheus_starts_despite_a_failed_key_fetch_and_loses_no_scrape_in_a_restore() {
    let (shared, key) = (tempfile::tempdir().unwrap(), Key::new("k"));
    let issuer = issuer(&key).await;
    issuer.failures.store(1, Ordering::Relaxed);
    let old = OidcNode::start(&issuer, shared.path(), &[]);
    let workspace = old.prepare(&issuer).await;
    let target = Arc::new(AtomicU16::new(old.up.port));
    let url = balancer(Arc::clone(&target)).await;
    let sender =
        Prometheus::start(shared.path(), &key.token(&issuer.url), &url, &format!("{url}/workspaces/{workspace}/api/v1/remote_write"));
    let stored = format!("{}/workspaces/{workspace}", old.world.url);
    eventually_async("Prometheus writes", || async { scrapes(&stored).await.pop_first() }).await;
    // The backup then has everything that the old cluster has acknowledged.
    target.store(0, Ordering::Relaxed);
    backup_job(&old.world.url, "create");
    drop(old);
    let new = OidcNode::start(&issuer, shared.path(), &[]);
    target.store(new.up.port, Ordering::Relaxed);
    await_refusals(&new, 3.0).await;
    backup_job(&new.world.url, "restore");
    sender.assert_none_lost(&new, &workspace).await;
}

/// A sender whose clock is behind takes a session that has ended for valid. Go's clock cannot be shifted, so the test serves such a
/// session with a later `Expiration`. `SENDER_LAG_S` sets the lag.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn c7_prometheus_loses_no_scrape_while_it_uses_a_session_that_has_ended() {
    let lag_s: u64 = std::env::var("SENDER_LAG_S").map_or(0, |text| text.parse().unwrap());
    let (shared, key) = (tempfile::tempdir().unwrap(), Key::new("k"));
    let (issuer, clock) = (issuer(&key).await, ShiftedClock::new(shared.path()));
    // The node issues the session 15 minutes in the past.
    clock.set(-900_000);
    let site = OidcNode::start(&issuer, shared.path(), &clock.env);
    let workspace = site.prepare(&issuer).await;
    let ended = site.assume(&key.token_at(&issuer.url, now_ms() - 900_000)).await;
    clock.set(0);
    let served = Arc::new(parking_lot::Mutex::new(ended));
    let reply = {
        let served = Arc::clone(&served);
        move || {
            let xml = served.lock().clone();
            std::future::ready(xml.replace(element(&xml, "Expiration"), &model::time::format_time(now_ms() + 1000)))
        }
    };
    let sts_url = http::serve(axum::Router::new().fallback(reply)).await;
    let write_url = format!("{}/workspaces/{workspace}/api/v1/remote_write", site.world.url);
    let sender = Prometheus::start(shared.path(), "unused", &sts_url, &write_url);
    await_refusals(&site, 3.0).await;
    tokio::time::sleep(Duration::from_secs(lag_s)).await;
    assert!(scrapes(&format!("{}/workspaces/{workspace}", site.world.url)).await.is_empty(), "the session grants nothing");
    let renewed = site.assume(&key.token(&issuer.url)).await;
    *served.lock() = renewed;
    sender.assert_none_lost(&site, &workspace).await;
}

#[tokio::test]
async fn the_status_and_the_metrics_show_aging_certificates_and_plain_requests() {
    let (dir, now_s) = (tempfile::tempdir().unwrap(), now_ms().unsigned_abs() / 1000);
    let (authority, _) = Authority::create("flotilla", Life::days(now_ms(), 1).unwrap()).unwrap();
    let (cert, key) = (dir.path().join("web.crt"), dir.path().join("web.key"));
    let install = |to_s: u64| {
        let issued = authority.node("n1", None, &["127.0.0.1".to_owned()], Life { from_s: now_s - 90 * 86_400, to_s }).unwrap();
        for (path, text) in [(&cert, issued.certificate), (&key, issued.key)] {
            fs::write(path.with_extension("new"), format!("\u{feff}{text}")).unwrap();
            fs::rename(path.with_extension("new"), path).unwrap();
        }
    };
    install(now_s + 86_400);
    let files = [format!("--web.tls-cert-file={}", cert.display()), format!("--web.tls-key-file={}", key.display())];
    let node = Single::start(&["--web.tls=optional", &files[0], &files[1]]);
    let url = format!("http://127.0.0.1:{}", node.port);
    let await_problems = |expected: &[&str]| {
        eventually(&format!("the problems are {expected:?}"), || {
            let status = ctl(&url, &["status"]).ok()?;
            let kinds: Vec<&str> = status["problems"].as_array()?.iter().filter_map(|problem| problem["kind"].as_str()).collect();
            (kinds == expected).then_some(())
        });
    };
    await_problems(&["certificate_expiring"]);
    install(now_s - 60);
    await_problems(&["certificate_unusable", "certificate_expiring"]);
    let gauge = |name| metric(&url, name, "web");
    assert_eq!(gauge("flotilla_tls_certificate_expiry_timestamp_seconds").await, Some((now_s + 86_400) as f64));
    assert_eq!(gauge("flotilla_tls_certificate_faults").await, Some(1.0));
    install(now_s + 90 * 86_400);
    await_problems(&[]);
    let client = http::client();
    for _ in 0..3 {
        client.get(format!("{url}/api/v1/labels")).send().await.unwrap().text().await.unwrap();
    }
    assert_eq!(metric(&url, "flotilla_tls_plaintext_requests_total", "/api/v1/labels").await, Some(3.0), "on one connection");
}
