//! Bodies of signed requests cost bounded memory until their signature is verified.

use crate::support::{AUTH, PATIENCE, ROOT, Single, compress, http, now_ms, series, write_request};
use auth::sigv4::{Service, Signer, amz_date};
use auth::{Payload, Secret};
use prost::Message;
use std::io::{Read, Write};
use std::net::TcpStream;

const BODY_BYTES: usize = 16 << 20;

fn start() -> Single {
    Single::start(&[&AUTH[..], &["--root-may-write", "--storage.memory=256MiB"]].concat())
}

/// Sends the head of a write that is signed for `signed_body` and announces `length` bytes.
fn begin(node: &Single, (key, secret): (&str, &str), signed_body: &[u8], length: usize) -> TcpStream {
    let date = amz_date(now_ms());
    let headers = [("host", &b"a"[..]), ("x-amz-date", date.as_bytes())];
    let (path, body) = ("/api/v1/write", Payload::Whole(signed_body));
    let request = auth::Request { method: "POST", path, query: "", authority: None, headers: &headers, body, is_tls: false };
    let signer = Signer { access_key_id: key, secret: &Secret::from(secret), region: "local", service: Service::Aps };
    let authorization = signer.authorize(&request).unwrap();
    let mut stream = TcpStream::connect(("127.0.0.1", node.port)).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let head = format!("host: a\r\nx-amz-date: {date}\r\nauthorization: {authorization}\r\ncontent-length: {length}");
    write!(stream, "POST {path} HTTP/1.1\r\ncontent-encoding: snappy\r\n{head}\r\n\r\n").unwrap();
    stream
}

fn status(stream: &mut TcpStream) -> u16 {
    let mut line = [0; 12];
    stream.read_exact(&mut line).unwrap();
    std::str::from_utf8(&line[9..]).unwrap().parse().unwrap()
}

/// Leaves 30 requests one byte short of their end, and checks what they cost.
fn unfinished(node: &Single, key: &str) -> Vec<TcpStream> {
    let (resident_mib, body) = (|| node.proc_numbers("status", "VmRSS")[0] >> 10, vec![1; BODY_BYTES - 1]);
    let before = resident_mib();
    let send = || {
        let mut stream = begin(node, (key, "guessed"), b"", BODY_BYTES);
        stream.write_all(&body).unwrap();
        stream
    };
    let streams = std::thread::scope(|scope| {
        let senders: Vec<_> = (0..30).map(|_| scope.spawn(send)).collect();
        senders.into_iter().map(|sender| sender.join().unwrap()).collect()
    });
    let after = resident_mib();
    assert!(after < before + 100, "from {before} to {after} MiB");
    streams
}

/// Returns a valid body of about `count` kilobytes.
fn write_body(count: u64) -> Vec<u8> {
    let noise = |i: u64| (0..64).map(|j| format!("{:016x}", (i * 64 + j).wrapping_mul(0x9e37_79b9_7f4a_7c15))).collect::<String>();
    let timeseries = (0..count).map(|i| series(&[("__name__", "m"), ("i", &noise(i))], &[(now_ms(), 1.0)])).collect();
    compress(&write_request(timeseries).encode_to_vec())
}

fn signed_write(node: &Single, body: &[u8]) -> u16 {
    let mut stream = begin(node, ROOT, body, body.len());
    stream.write_all(body).unwrap();
    status(&mut stream)
}

#[test]
fn c16_an_unknown_key_is_rejected_before_its_body_is_kept() {
    let node = start();
    let mut streams = unfinished(&node, "unknown");
    assert_eq!(streams.iter_mut().map(status).collect::<Vec<_>>(), [403; 30]);
    let _announced: Vec<_> = (0..30).map(|_| begin(&node, ROOT, b"", BODY_BYTES)).collect();
    assert_eq!(signed_write(&node, &write_body(200)), 204, "an announced length reserves nothing");
}

#[tokio::test]
async fn c16_unverified_bodies_of_a_known_key_share_a_budget_that_leaves_room_for_other_writers() {
    let node = start();
    let mut streams = unfinished(&node, ROOT.0);
    let request = http::client().post(format!("{}/api/v1/write", node.url)).basic_auth(ROOT.0, Some(ROOT.1));
    assert_eq!(request.header("content-encoding", "snappy").body(write_body(200)).send().await.unwrap().status(), 204);
    let finish = |stream: &mut TcpStream| {
        let _ = stream.write_all(&[1]);
        status(stream)
    };
    let statuses: Vec<u16> = streams.iter_mut().map(finish).collect();
    assert!(statuses.contains(&503) && statuses.iter().all(|status| matches!(status, 403 | 503)), "{statuses:?}");
    assert_eq!(signed_write(&node, &write_body(200)), 204, "the memory is free again");
}
