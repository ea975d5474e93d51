//! The requests of the operator's jobs.

use super::servers::{Reply, Server, TEXT, certificate, gzip, header, ok, path, redirect, reply};
use super::{Scraper, TIMEOUT, bearer, eventually, inline, job, oauth2, parts, target};
use crate::{FetchError, Parts};
use egress::{ConnectError, RedirectError};
use futures::FutureExt;
use futures::future::join_all;
use scrape_config::http::{Authentication, HttpClient, Proxy, Tls, Value};
use scrape_config::job::{Job, Protocol};
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

#[tokio::test]
async fn a_scrape_has_the_headers_of_prometheus() {
    let (server, scraper) = (Server::http(ok), Scraper::operator(parts()));
    assert_eq!(scraper.get(&server.url("/metrics?a=b")).await.unwrap(), "m 1\n");
    let other = Job { protocols: vec![Protocol::Protobuf], enable_compression: false, ..Job::default() };
    scraper.fetcher.scrape(&scraper.caller, &other, &target(&server.url("/"), Duration::from_millis(30_500))).await.unwrap();
    let log = server.log();
    let headers =
        |index: usize| ["accept", "accept-encoding", "x-prometheus-scrape-timeout-seconds"].map(|name| header(&log[index], name).unwrap());
    let text = "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.6,application/openmetrics-text;version=0.0.1;q=0.5,\
                text/plain;version=1.0.0;escaping=allow-utf-8;q=0.4,text/plain;version=0.0.4;q=0.3,*/*;q=0.2";
    let protobuf = "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited;q=0.6,*/*;q=0.5";
    assert_eq!((headers(0), headers(1)), ([text, "gzip", "60"], [protobuf, "identity", "30.5"]));
    assert!(log[0].starts_with("GET /metrics?a=b HTTP/1.1") && header(&log[0], "user-agent").unwrap().starts_with("Prometheus/3"));
    assert_eq!(server.accepted(), 1, "the connection is kept");
}

#[tokio::test]
async fn a_server_that_works_with_the_client_of_go_is_up() {
    let respond = |request: &str| {
        let headers = match path(request) {
            "/folded" => "X-Note: one\r\n two\r\n".to_owned(),
            "/space" => "X-Note : one\r\n".to_owned(),
            "/many" => "X-Note: one\r\n".repeat(300),
            "/short" => "Content-Length: 99\r\n".to_owned(),
            _ => String::new(),
        };
        let status = if request.contains("\r\nAuthorization: Bearer t\r\n") { 200 } else { 401 };
        // The server closes the connection without `close_notify`.
        Reply::Close(format!("HTTP/1.1 {status} OK\r\n{TEXT}{headers}\r\nm 1\n").into_bytes())
    };
    let (acceptor, ca) = certificate();
    let (plain, secure) = (Server::http(respond), Server::start("127.0.0.1", Some(acceptor), respond));
    let (scraper, job) =
        (Scraper::operator(parts()), job(HttpClient { tls: Tls { ca: Some(inline(&ca)), ..Tls::default() }, ..bearer(inline("t")) }));
    let without_host = format!("http://:{}/", plain.address.port());
    for url in [plain.url("/folded"), plain.url("/space"), plain.url("/many"), secure.url("/"), without_host] {
        assert_eq!(scraper.scrape(&job, &url).await.as_deref(), Ok("m 1\n"), "{url}");
    }
    assert_eq!(scraper.scrape(&job, &secure.url("/short")).await, Err(FetchError::Truncated));
}

#[tokio::test]
async fn the_content_type_or_else_the_fallback_selects_the_format() {
    let table = [
        ("content-type: Text/Plain; version=0.0.4; charset=utf-8\r\n", Ok(Protocol::Text0)),
        ("content-type: application/openmetrics-text; version=1.0.0\r\n", Ok(Protocol::OpenMetrics1)),
        ("content-type: application/vnd.google.protobuf; encoding=delimited\r\n", Ok(Protocol::Protobuf)),
        ("content-type: text/html\r\n", Err(FetchError::ContentType { content_type: "text/html".to_owned() })),
        ("", Err(FetchError::NoContentType)),
    ];
    let scraper = Scraper::operator(parts());
    for (headers, want) in table {
        let empty = Server::http(move |_| reply(200, headers, ""));
        assert_eq!(scraper.get(&empty.url("/")).await.as_deref(), Ok(""), "an empty body needs no format");
        let target = target(&Server::http(move |_| reply(200, headers, "m 1\n")).url("/"), TIMEOUT);
        for fallback_protocol in [None, Some(Protocol::Text1)] {
            let body = scraper.fetcher.scrape(&scraper.caller, &Job { fallback_protocol, ..Job::default() }, &target).await;
            assert_eq!(body.map(|body| body.protocol), want.clone().or_else(|error| fallback_protocol.ok_or(error)), "{headers}");
        }
    }
}

#[tokio::test]
async fn gzip_of_any_size_and_number_of_members_is_decompressed() {
    let scraper = Scraper::operator(parts());
    let lines: String = (0..100_000_u64).map(|n| format!("m{{n=\"{n}\"}} {}\n", n * n)).collect();
    for length in [0, 1, 16 << 10, (16 << 10) + 1, 100_000, lines.len()] {
        let (first, second) = lines.as_bytes()[..length].split_at(length / 3);
        let body = [gzip(first), gzip(second)].concat();
        let server = Server::http(move |_| reply(200, &format!("{TEXT}content-encoding: gzip\r\n"), &body));
        // The second scrape knows the size.
        for _ in 0..2 {
            assert!(scraper.get(&server.url("/")).await.unwrap() == lines[..length], "{length}");
        }
    }
    assert_eq!(scraper.fetcher.0.memory.used_bytes(), 0);
}

#[tokio::test]
async fn credentials_come_from_the_job_the_url_or_a_file_that_may_change() {
    let (server, scraper, dir) = (Server::http(ok), Scraper::operator(parts()), tempfile::tempdir().unwrap());
    let (url, file) = (server.url("/"), dir.path().join("token"));
    let authentication = Some(Authentication::Basic { username: inline("u"), password: inline("p") });
    let headers = vec![("X-Key".to_owned(), inline("1")), ("X-Key".to_owned(), inline("2"))];
    scraper.scrape(&job(HttpClient { authentication, headers, ..HttpClient::default() }), &url).await.unwrap();
    assert!(server.authorization().unwrap() == "Basic dTpw" && server.log()[0].contains("X-Key: 1\r\nX-Key: 2\r\n"));
    scraper.get(&url.replace("//", "//u:p%40@")).await.unwrap();
    assert_eq!(server.authorization().unwrap(), "Basic dTpwQA==");

    let from_file = job(bearer(Value::File(file.clone())));
    let missing = scraper.scrape(&from_file, &url).await;
    assert_eq!(missing, Err(FetchError::File { path: file.clone(), kind: std::io::ErrorKind::NotFound }));
    for token in ["one", "second"] {
        fs::write(&file, format!("\u{feff}{token}\r\n")).unwrap();
        eventually("the new token is sent", async || {
            scraper.scrape(&from_file, &url).await.is_ok() && server.authorization() == Some(format!("Bearer {token}"))
        })
        .await;
    }
}

#[tokio::test]
async fn credentials_follow_a_redirect_only_on_the_same_host() {
    let (near, far) = (Server::http(ok), Server::start("127.0.0.2", None, ok));
    let first = Server::http(|request| redirect(path(request).strip_prefix("/to/").unwrap_or("/loop")));
    let http = HttpClient { headers: vec![("x-key".to_owned(), inline("k"))], ..bearer(inline("t")) };
    let (scraper, follows) = (Scraper::operator(parts()), job(http.clone()));
    for (server, want) in [(&near, [true, true, true]), (&far, [false, false, true])] {
        scraper.scrape(&follows, &first.url(&format!("/to/{}", server.url("/")))).await.unwrap();
        assert_eq!(["authorization", "x-key", "accept"].map(|name| header(&server.log()[0], name).is_some()), want);
    }
    assert_eq!(scraper.get(&first.url("/loop")).await, Err(RedirectError::TooMany(10).into()));
    assert_eq!(scraper.get(&first.url("/to/ftp://127.0.0.1/")).await, Err(RedirectError::Invalid.into()));
    let unfollowed = scraper.scrape(&job(HttpClient { follow_redirects: false, ..http }), &first.url("/loop")).await;
    assert_eq!(unfollowed.unwrap_err().to_string(), "server returned HTTP status 302 Found");
}

#[tokio::test]
async fn targets_share_an_oauth2_token_until_it_is_rejected() {
    let issuer = Server::http(|request| reply(200, "", if path(request) == "/" { r#"{"access_token":"t"}"# } else { "hunter2" }));
    let server = Server::http(|request| if path(request) == "/" { ok(request) } else { reply(401, "", "") });
    let (scraper, client, url) = (Scraper::operator(parts()), job(oauth2(&issuer.url("/"), inline("s"))), server.url("/"));
    assert!(join_all((0..5).map(|_| scraper.scrape(&client, &url))).await.iter().all(Result::is_ok));
    assert_eq!((issuer.log().len(), server.authorization().unwrap().as_str()), (1, "Bearer t"));
    assert!(issuer.log()[0].ends_with("grant_type=client_credentials") && issuer.authorization().unwrap() == "Basic Yzpz");
    assert_eq!(scraper.scrape(&client, &server.url("/rejects")).await, Err(FetchError::Status { status: 401 }));
    scraper.scrape(&client, &url).await.unwrap();
    assert_eq!(issuer.log().len(), 2);
    let garbage = scraper.scrape(&job(oauth2(&issuer.url("/garbage"), inline("s"))), &url).await;
    assert_eq!(garbage.unwrap_err().to_string(), "cannot get an OAuth 2.0 token: the response has no access_token");
}

#[tokio::test]
async fn a_ca_file_is_read_again_when_it_changes() {
    let ((acceptor, pem), dir) = (certificate(), tempfile::tempdir().unwrap());
    let (server, scraper, file) = (Server::start("127.0.0.1", Some(acceptor), ok), Scraper::operator(parts()), dir.path().join("ca"));
    let tls = Tls { ca: Some(Value::File(file.clone())), server_name: "target.test".to_owned(), ..Tls::default() };
    let (job, url) = (job(HttpClient { tls, ..HttpClient::default() }), server.url("/"));
    fs::write(&file, "").unwrap();
    assert_eq!(scraper.scrape(&job, &url).await, Err(FetchError::EmptyFile { path: file.clone() }));
    fs::write(&file, pem).unwrap();
    eventually("the server is trusted", async || scraper.scrape(&job, &url).await.is_ok()).await;
    fs::write(&file, certificate().1).unwrap();
    let is_refused = async || matches!(scraper.scrape(&job, &url).await, Err(FetchError::Connection(ConnectError::Tls { .. })));
    eventually("the server is no longer trusted", is_refused).await;
    assert_eq!(server.accepted(), 2, "one connection for each version of the file");
}

fn through(url: &str, no_proxy: &str) -> Job {
    let connect_headers = vec![("X-Team".to_owned(), "a".into())];
    let proxy = Some(Proxy { url: Some(url.into()), no_proxy: no_proxy.to_owned(), connect_headers });
    job(HttpClient { proxy, tls: Tls { insecure_skip_verify: true, ..Tls::default() }, ..HttpClient::default() })
}

#[tokio::test]
async fn an_http_proxy_forwards_plain_requests_and_tunnels_tls() {
    let server = Server::start("127.0.0.1", Some(certificate().0), ok);
    let (upstream, scraper) = (server.address, Scraper::operator(parts()));
    for tls in [None, Some(certificate().0)] {
        let proxy = Server::start(
            "127.0.0.1",
            tls,
            move |request| if request.starts_with("CONNECT") { Reply::Tunnel(upstream) } else { ok(request) },
        );
        let (job, plain) = (through(&proxy.url("").replace("//", "//u:p@"), ""), format!("http://{upstream}/metrics"));
        scraper.scrape(&job, &plain).await.unwrap();
        scraper.scrape(&job, &server.url("/")).await.unwrap();
        scraper.scrape(&through(&proxy.url(""), "127.0.0.0/8"), &server.url("/")).await.unwrap();
        let log = proxy.log();
        assert_eq!(log.iter().map(|request| path(request)).collect::<Vec<_>>(), [plain, upstream.to_string()]);
        assert_eq!(header(&log[0], "proxy-authorization"), Some("Basic dTpw"));
        assert_eq!((header(&log[1], "Proxy-Authorization"), header(&log[1], "X-Team")), (Some("Basic dTpw"), Some("a")));
        assert_eq!(header(&log[1], "User-Agent"), Some(base::client::AGENT));
    }
    assert!(!server.log().concat().to_lowercase().contains("proxy-authorization"));
}

#[tokio::test]
async fn a_socks_proxy_opens_a_tunnel() {
    let (server, listener) = (Server::http(ok), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let (upstream, job) = (server.address, through(&format!("socks5://{}", listener.local_addr().unwrap()), ""));
    tokio::spawn(async move {
        let (mut stream, mut request) = (listener.accept().await.unwrap().0, [0; 10]);
        stream.read_exact(&mut request[..3]).await.unwrap();
        stream.write_all(&[5, 0]).await.unwrap();
        stream.read_exact(&mut request).await.unwrap();
        assert_eq!(request[..8], [5, 1, 0, 1, 127, 0, 0, 2]);
        stream.write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]).await.unwrap();
        let _ = tokio::io::copy_bidirectional(&mut stream, &mut TcpStream::connect(upstream).await.unwrap()).await;
    });
    assert_eq!(Scraper::operator(parts()).scrape(&job, &format!("http://127.0.0.2:{}/", upstream.port())).await.unwrap(), "m 1\n");
}

#[tokio::test]
async fn connections_beyond_the_budget_are_closed_after_their_scrape() {
    let scraper = Scraper::operator(Parts { connections_max: 8, ..parts() });
    let servers: Vec<_> = (0..20).map(|_| Server::http(ok)).collect();
    for _ in 0..3 {
        for server in &servers {
            scraper.get(&server.url("/")).await.unwrap();
        }
    }
    eventually("half of the budget stays open", async || servers.iter().map(Server::open).sum::<usize>() == 4).await;
    assert_eq!(servers.iter().map(Server::accepted).collect::<Vec<_>>(), [[1; 4].as_slice(), &[3; 16]].concat());
}

#[tokio::test]
async fn a_kept_connection_that_the_server_closes_does_not_fail_the_scrape() {
    let requests = AtomicUsize::new(0);
    let server =
        Server::http(move |request| if requests.fetch_add(1, Ordering::SeqCst) == 1 { Reply::Close(Vec::new()) } else { ok(request) });
    let scraper = Scraper::operator(parts());
    for _ in 0..2 {
        scraper.get(&server.url("/")).await.unwrap();
    }
    assert_eq!((server.accepted(), server.log().len()), (2, 3));
}

#[tokio::test]
async fn an_interceptor_replaces_the_network_and_keeps_the_timeout() {
    let (server, scraper, timeout) = (Server::http(ok), Scraper::operator(parts()), Duration::from_millis(10));
    scraper.fetcher.intercept(Arc::new(|_: &str| std::future::pending().boxed()));
    let result = scraper.fetcher.scrape(&scraper.caller, &Job::default(), &target(&server.url("/"), timeout)).await;
    assert_eq!((result.unwrap_err(), server.accepted()), (FetchError::Timeout { timeout }, 0));
}
