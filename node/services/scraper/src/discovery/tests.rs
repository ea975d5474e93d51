//! Discovery from files, and from servers that the tests start on 127.0.0.1.

use super::{DiscoveryError, GroupStream, dns, file, http};
use fetch::test_util::servers::{Server, header, reply};
use fetch::test_util::{Scraper, parts, source};
use fetch::{Fetcher, Parts};
use futures::StreamExt;
use hickory_resolver::proto::op::{Message, OpCode, ResponseCode};
use hickory_resolver::proto::rr::{self, Name, RData, Record, rdata};
use parking_lot::Mutex;
use scrape_config::discovery::{Dns, RecordType};
use scrape_config::http::HttpClient;
use scrape_config::source::Source;
use std::fs;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::time::{Instant, timeout};

const INTERVAL: Duration = Duration::from_millis(100);
const HOUR: Duration = Duration::from_secs(3600);

/// Returns the values of each target's labels, in the order of their names, and then those of its group.
async fn next(stream: &mut GroupStream) -> Result<Vec<String>, DiscoveryError> {
    let groups = timeout(Duration::from_secs(60), stream.next()).await.unwrap().unwrap()?;
    let targets = groups.iter().flat_map(|group| group.targets.iter().map(|target| target.values().chain(group.labels.values())));
    Ok(targets.map(|values| values.cloned().collect::<Vec<_>>().join(" ")).collect())
}

fn group(address: &str) -> String {
    format!(r#"[{{"targets": ["{address}"]}}]"#)
}

#[tokio::test(start_paused = true)]
async fn files_are_followed_and_a_broken_one_keeps_its_groups() {
    let (dir, scraper) = (tempfile::tempdir().unwrap(), Scraper::operator(parts()));
    let (a, b) = (dir.path().join("sd/a.json"), dir.path().join("sd/b.json"));
    let labelled = |address: &str, path: &Path| format!("{address} {}", path.display());
    let mut stream = file::discover(scraper.caller.clone(), &[dir.path().join("sd/*.json"), a.clone()], HOUR);
    assert_eq!(next(&mut stream).await.unwrap(), [""; 0]);
    fs::create_dir(dir.path().join("sd")).unwrap();
    fs::write(&a, group("a:1")).unwrap();
    fs::write(dir.path().join("sd/a.json.tmp"), "other").unwrap();
    let written = Instant::now();
    assert_eq!(next(&mut stream).await.unwrap(), [labelled("a:1", &a)]);
    assert!(written.elapsed() < Duration::from_secs(3));
    fs::write(&a, "[").unwrap();
    assert!(matches!(next(&mut stream).await, Err(DiscoveryError::InvalidFile { path, .. }) if path == a));
    fs::write(&b, group("b:1")).unwrap();
    assert_eq!(next(&mut stream).await.unwrap(), [labelled("a:1", &a), labelled("b:1", &b)]);
    assert!(next(&mut stream).await.is_err(), "the error still holds");
    fs::write(&a, group("a:1")).unwrap();
    assert_eq!(next(&mut stream).await.unwrap().len(), 2, "an unchanged list ends the error");
    assert!(timeout(Duration::from_secs(10), stream.next()).await.is_err());
    fs::remove_file(&a).unwrap();
    assert_eq!(next(&mut stream).await.unwrap(), [labelled("b:1", &b)]);
}

#[tokio::test(start_paused = true)]
async fn a_first_list_names_the_files_that_could_not_be_read() {
    let (dir, scraper) = (tempfile::tempdir().unwrap(), Scraper::operator(parts()));
    fs::write(dir.path().join("a.json"), "[").unwrap();
    fs::write(dir.path().join("b.json"), group("b:1")).unwrap();
    let mut both = file::discover(scraper.caller.clone(), &[dir.path().join("*.json")], HOUR);
    let groups = both.next().await.unwrap().unwrap();
    let (label, path) = super::unread_origin(&groups[0]).unwrap();
    assert!(label == "__meta_filepath" && path.ends_with("a.json") && groups[1].targets.len() == 1, "{groups:?}");
    assert!(next(&mut both).await.is_err());
    let mut broken = file::discover(scraper.caller.clone(), &[dir.path().join("a.json")], HOUR);
    assert!(next(&mut broken).await.is_err());
    assert!(timeout(Duration::from_secs(60), broken.next()).await.is_err(), "nothing known is not an empty list");
}

#[tokio::test]
async fn a_tenant_reads_only_files_inside_the_directory_of_its_source() {
    let dir = tempfile::tempdir().unwrap();
    let (root, secret) = (dir.path().join("root"), dir.path().join("secret.json"));
    fs::create_dir(&root).unwrap();
    fs::write(&secret, group("hunter2")).unwrap();
    fs::write(root.join("own.json"), group("a:1")).unwrap();
    fs::write(root.join("broken.json"), r#""hunter2""#).unwrap();
    fs::File::create(root.join("huge.json")).unwrap().set_len(9 << 20).unwrap();
    symlink("own.json", root.join("inside.json")).unwrap();
    symlink(&secret, root.join("outside.json")).unwrap();
    symlink("..", root.join("up")).unwrap();
    let scraper = Scraper::tenant(parts(), Source { file_directory: Some(root), ..source("127.0.0.1/32") });
    let first = async |pattern: &str| next(&mut file::discover(scraper.caller.clone(), &[pattern.into()], HOUR)).await;
    assert_eq!(first("inside.json").await.unwrap(), ["a:1 inside.json"]);
    for pattern in ["outside.json", "up/*.json", "../secret.json", secret.to_str().unwrap()] {
        assert!(matches!(first(pattern).await, Err(DiscoveryError::Outside { .. })), "{pattern}");
    }
    let broken = first("broken.json").await.unwrap_err().to_string();
    assert!(broken.starts_with("file discovery: broken.json: line 1") && !broken.contains("hunter2"), "{broken}");
    assert!(matches!(first("huge.json").await, Err(DiscoveryError::TooMuch { .. })));
    scraper.set_sources(vec![source("127.0.0.1/32")]);
    assert_eq!(first("own.json").await.unwrap_err().to_string(), "the source has no file_directory");
}

#[tokio::test]
async fn http_discovery_follows_its_server_within_the_source() {
    const JSON: &str = "content-type: application/json; charset=UTF-8\r\n";
    let answer = Arc::new(Mutex::new((200, JSON, group("a:1"))));
    let current = Arc::clone(&answer);
    let server = Server::http(move |_| {
        let (status, headers, body) = current.lock().clone();
        reply(status, headers, body)
    });
    let (scraper, url) = (Scraper::tenant(parts(), source("127.0.0.2/32")), server.url("/sd"));
    let with_user = url.replace("//", "//u:hunter2@").into();
    let mut stream = http::discover(scraper.fetcher.clone(), scraper.caller.clone(), &with_user, &HttpClient::default(), INTERVAL);
    assert!(next(&mut stream).await.unwrap_err().to_string().ends_with("outside the networks of the source") && server.accepted() == 0);
    scraper.set_sources(vec![source("127.0.0.1/32")]);
    assert_eq!(next(&mut stream).await.unwrap(), [format!("a:1 {url}")]);
    assert_eq!(header(&server.log()[0], "x-prometheus-refresh-interval-seconds"), Some("0.1"));
    for (status, headers, want) in [(503, JSON, "status 503"), (200, "", "not application/json"), (200, JSON, "line 1")] {
        *answer.lock() = (status, headers, r#""hunter2""#.to_owned());
        let error = next(&mut stream).await.unwrap_err().to_string();
        assert!(error.contains(want) && !error.contains("hunter2"), "{error}");
    }
    *answer.lock() = (200, JSON, "[]".to_owned());
    assert_eq!(next(&mut stream).await.unwrap(), [""; 0]);
}

/// Returns a fetcher whose only DNS server answers with `code`, and with one record if that is a success.
async fn with_dns_server(code: Arc<Mutex<ResponseCode>>) -> Fetcher {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let name_servers = vec![socket.local_addr().unwrap()];
    tokio::spawn(async move {
        let mut buffer = [0; 1500];
        while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
            let request = Message::from_vec(&buffer[..length]).unwrap();
            let (query, host) = (request.queries[0].clone(), Name::from_ascii("host.test.").unwrap());
            let data = match query.query_type() {
                rr::RecordType::A => RData::A(rdata::A(Ipv4Addr::LOCALHOST)),
                rr::RecordType::AAAA => RData::AAAA(rdata::AAAA(Ipv6Addr::LOCALHOST)),
                rr::RecordType::MX => RData::MX(rdata::MX::new(1, host)),
                rr::RecordType::NS => RData::NS(rdata::NS(host)),
                _ => RData::SRV(rdata::SRV::new(1, 1, 9100, host)),
            };
            let mut response = Message::response(request.metadata.id, OpCode::Query);
            response.metadata.response_code = *code.lock();
            if response.metadata.response_code == ResponseCode::NoError {
                response.add_answer(Record::from_rdata(query.name().clone(), 3600, data));
            }
            response.add_query(query);
            socket.send_to(&response.to_vec().unwrap(), client).await.unwrap();
        }
    });
    Fetcher::from_parts(Parts { name_servers, ..parts() })
}

fn names(record: RecordType) -> Dns {
    Dns { names: vec!["_m._tcp.sd.test".to_owned()], record, port: 80, refresh_ms: 100 }
}

#[tokio::test]
async fn every_type_of_dns_record_gives_targets_with_meta_labels() {
    let fetcher = with_dns_server(Arc::new(Mutex::new(ResponseCode::NoError))).await;
    let table = [
        (RecordType::Srv, "host.test:9100 _m._tcp.sd.test 9100 host.test."),
        (RecordType::A, "127.0.0.1:80 _m._tcp.sd.test"),
        (RecordType::Aaaa, "[::1]:80 _m._tcp.sd.test"),
        (RecordType::Mx, "host.test:80 host.test. _m._tcp.sd.test"),
        (RecordType::Ns, "host.test:80 _m._tcp.sd.test host.test."),
    ];
    for (record, want) in table {
        assert_eq!(next(&mut dns::discover(fetcher.clone(), &names(record))).await.unwrap(), [want]);
    }
}

#[tokio::test]
async fn a_name_that_does_not_exist_has_no_targets_and_a_dns_failure_keeps_them() {
    let code = Arc::new(Mutex::new(ResponseCode::NoError));
    let mut stream = dns::discover(with_dns_server(Arc::clone(&code)).await, &names(RecordType::A));
    for failure in [ResponseCode::ServFail, ResponseCode::Refused] {
        *code.lock() = ResponseCode::NoError;
        assert_eq!(next(&mut stream).await.unwrap().len(), 1);
        *code.lock() = failure;
        assert!(matches!(next(&mut stream).await, Err(DiscoveryError::Dns { .. })), "{failure}");
    }
    *code.lock() = ResponseCode::NXDomain;
    assert_eq!(next(&mut stream).await.unwrap(), [""; 0]);
}
