//! Targets that hang, never end, expand without end or send garbage.

use super::servers::{Reply, Server, TEXT, gzip, ok, path, reply};
use super::{Scraper, TIMEOUT, eventually, parts, source, target};
use crate::{FetchError, Parts};
use egress::ConnectError;
use scrape_config::job::Job;
use std::time::Duration;
use tokio::task::JoinSet;

fn misbehave(request: &str) -> Reply {
    let head = |headers: &str| format!("HTTP/1.1 200 OK\r\n{TEXT}{headers}\r\n").into_bytes();
    let (zipped, member) = ("content-encoding: gzip\r\n", || gzip(&vec![b'#'; 1 << 20]));
    match path(request).split('?').next().unwrap() {
        "/hangs" => Reply::Send(Vec::new()),
        "/stalls" => Reply::Send([head(""), vec![b'#'; 200_000]].concat()),
        "/streams" => Reply::Endless(head(""), vec![b'#'; 64 << 10]),
        "/expands" => Reply::Endless(head(zipped), member()),
        "/empty-blocks" => Reply::Endless([head(zipped).as_slice(), &gzip(b"")[..10]].concat(), [0, 0, 0, 255, 255].repeat(10_000)),
        "/announces" => Reply::Send(head("content-length: 9999999999\r\n")),
        "/endless-head" => Reply::Endless(b"HTTP/1.1 200 OK\r\nx: ".to_vec(), vec![b'x'; 1000]),
        "/breaks-off" => Reply::Close([head("content-length: 99\r\n"), b"m 1\n".to_vec()].concat()),
        "/half-gzip" => reply(200, &format!("{TEXT}{zipped}"), gzip(b"m 1\n").split_last().unwrap().1),
        "/no-gzip" => reply(200, &format!("{TEXT}{zipped}"), "hunter2 is not gzip"),
        "/garbage" => Reply::Close(b"hunter2\r\n\r\n".to_vec()),
        "/fails" => reply(500, TEXT, "hunter2"),
        "/large" => reply(200, TEXT, vec![b'#'; 1 << 20]),
        _ => ok(request),
    }
}

#[tokio::test]
async fn each_kind_of_bad_target_has_its_error_and_leaves_nothing_behind() {
    let (server, scraper) = (Server::http(misbehave), Scraper::operator(Parts { body_bytes_max: 2 << 20, ..parts() }));
    let (too_large, timeout) = (FetchError::TooLarge { bytes_max: 2 << 20 }, Duration::from_millis(200));
    let table = [
        ("/half-gzip /no-gzip", TIMEOUT, FetchError::Gzip),
        ("/fails", TIMEOUT, FetchError::Status { status: 500 }),
        ("/hangs /stalls", timeout, FetchError::Timeout { timeout }),
        ("/streams /expands /empty-blocks /announces", TIMEOUT, too_large),
        ("/endless-head /garbage", TIMEOUT, ConnectError::Interrupted.into()),
        ("/breaks-off", TIMEOUT, FetchError::Truncated),
    ];
    for (paths, timeout, want) in table {
        for path in paths.split(' ') {
            let error = scraper.fetcher.scrape(&scraper.caller, &Job::default(), &target(&server.url(path), timeout)).await.unwrap_err();
            assert!(error == want && !error.to_string().contains("hunter2"), "{path}: {error}");
        }
    }
    eventually("all is released", async || server.open() == 0 && scraper.fetcher.0.memory.used_bytes() == 0).await;
}

#[tokio::test]
async fn only_the_operator_raises_the_limit_of_a_body_and_only_up_to_the_memory_of_the_node() {
    let (server, parts) = (Server::http(misbehave), || Parts { body_bytes_max: 1000, pool_bytes: 50_000, ..parts() });
    let (operator, tenant) = (Scraper::operator(parts()), Scraper::tenant(parts(), source("127.0.0.1/32")));
    let too_large = |bytes_max| FetchError::TooLarge { bytes_max };
    let table = [
        (&operator, 0, too_large(1000)),
        (&operator, 2000, too_large(2000)),
        (&operator, 60_000, too_large(60_000)),
        (&operator, 500_000, FetchError::LargerThanMemory { bytes_max: 400_000 }),
        (&tenant, 2000, too_large(1000)),
        (&tenant, 10, too_large(10)),
    ];
    for (scraper, body_bytes_max, want) in table {
        assert_eq!(scraper.scrape(&Job { body_bytes_max, ..Job::default() }, &server.url("/streams")).await, Err(want));
    }
    let exact = |body_bytes_max| Job { body_bytes_max, ..Job::default() };
    assert_eq!(operator.scrape(&exact(4), &server.url("/")).await, Err(too_large(4)));
    operator.scrape(&exact(5), &server.url("/")).await.unwrap();
}

#[tokio::test]
async fn c16_a_body_counts_against_the_pool_until_it_is_dropped() {
    let (server, scraper) = (Server::http(misbehave), Scraper::operator(Parts { pool_bytes: 1200 << 10, ..parts() }));
    let (job, url) = (Job::default(), server.url("/large"));
    let first = scraper.fetcher.scrape(&scraper.caller, &job, &target(&url, TIMEOUT)).await.unwrap();
    let _beyond_the_pool = scraper.fetcher.scrape(&scraper.caller, &job, &target(&url, TIMEOUT)).await.unwrap();
    let hurried = scraper.fetcher.scrape(&scraper.caller, &job, &target(&url, Duration::from_secs(5))).await;
    assert_eq!(hurried.unwrap_err(), FetchError::Busy, "the target is not down");
    let mut second = Box::pin(scraper.get(&url));
    assert!(tokio::time::timeout(Duration::from_millis(300), &mut second).await.is_err(), "it waits for memory");
    drop(first);
    assert_eq!(second.await.unwrap().len(), 1 << 20);
}

#[tokio::test]
async fn c16_large_responses_take_turns_and_one_may_exceed_the_pool() {
    let server = Server::http(misbehave);
    for pool_bytes in [2700 << 10, 900 << 10] {
        let scraper = Scraper::operator(Parts { pool_bytes, ..parts() });
        let urls: Vec<String> = (0..12).map(|number| server.url(&format!("/large?{number}"))).collect();
        for _ in 0..2 {
            let sizes = futures::future::join_all(urls.iter().map(async |url| scraper.get(url).await.map(|body| body.len()))).await;
            assert_eq!(sizes, vec![Ok(1 << 20); 12]);
        }
    }
}

/// Scrapes `count` targets at `path` once each.
fn flood(scraper: &Scraper, server: &Server, path: &str, count: usize) -> JoinSet<FetchError> {
    let scrape = |number| {
        let (scraper, url) = (scraper.clone(), server.url(&format!("{path}?{number}")));
        async move { scraper.get(&url).await.unwrap_err() }
    };
    (0..count).map(scrape).collect()
}

#[tokio::test]
async fn c16_hundreds_of_endless_responses_do_not_take_the_memory_of_a_healthy_target() {
    let (bad, good, scraper) =
        (Server::http(misbehave), Server::http(misbehave), Scraper::operator(Parts { pool_bytes: 4 << 20, ..parts() }));
    scraper.get(&good.url("/large")).await.unwrap();
    let mut stalled = flood(&scraper, &bad, "/stalls", 150);
    while stalled.join_next().await.unwrap().unwrap() != FetchError::Stalled {}
    let (streaming, expanding) = (flood(&scraper, &bad, "/streams", 100), flood(&scraper, &bad, "/expands", 5));
    for round in 0..10 {
        assert_eq!(scraper.get(&good.url("/large")).await.unwrap().len(), 1 << 20);
        scraper.get(&good.url(&format!("/new?{round}"))).await.unwrap();
        assert!(scraper.fetcher.0.memory.used_bytes() <= 4 << 20);
    }
    for error in [streaming.join_all().await, expanding.join_all().await].concat() {
        assert!(matches!(error, FetchError::Busy | FetchError::Stalled | FetchError::TooLarge { .. }), "{error}");
    }
}

#[tokio::test]
async fn targets_that_hang_give_their_connections_to_others() {
    let (server, scraper) = (Server::http(misbehave), Scraper::operator(Parts { connections_max: 200, ..parts() }));
    let mut hanging = flood(&scraper, &server, "/hangs", 200);
    eventually("all slots are taken", async || server.log().len() >= 100).await;
    scraper.get(&server.url("/")).await.unwrap();
    assert_eq!(hanging.join_next().await.unwrap().unwrap(), FetchError::OutOfConnections);
    eventually("the cancelled connections are closed", async || server.open() <= 101).await;
}
