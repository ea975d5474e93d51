//! Write requests as large as they may be, and as many as a node has room for.

use crate::support::{Caller, Up, compress, eventually, metric, now_ms, send, send_once, series};
use model::limits::{REMOTE_WRITE_COMPRESSED_BYTES_MAX, REMOTE_WRITE_DECODED_BYTES_MAX};
use prost::Message;
use proto::prometheus::WriteRequest;
use reqwest::{Method, RequestBuilder, StatusCode};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

fn post(caller: &Caller, node: usize, body: Vec<u8>) -> RequestBuilder {
    let request = caller.request(node, Method::POST, "/api/v1/write").header("content-encoding", "snappy");
    request.header("content-type", "application/x-protobuf").body(body)
}

/// One series of a request with a sample and labels of about so many bytes.
fn piece(metric: &str, number: usize, bytes: usize, t: i64) -> Vec<u8> {
    let number = number.to_string();
    let names: Vec<String> = (0..bytes.div_ceil(2000)).map(|n| format!("l{n:02}")).collect();
    let values = (0..names.len()).map(|n| "x".repeat(2000.min(bytes - n * 2000)));
    let values: Vec<String> = values.collect();
    let long = names.iter().zip(&values).map(|(name, value)| (name.as_str(), value.as_str()));
    let labels: Vec<(&str, &str)> = [("__name__", metric)].into_iter().chain(long).chain([("n", number.as_str())]).collect();
    WriteRequest { timeseries: vec![series(&labels, &[(t, 1.0)])], metadata: vec![] }.encode_to_vec()
}

/// A request of exactly so many bytes, and how many series it has.
fn request_of(bytes: usize, metric: &str, t: i64) -> (Vec<u8>, usize) {
    let (mut body, mut count) = (Vec::with_capacity(bytes), 0);
    for labels in [30_000, 1000] {
        while body.len() + labels + 1000 < bytes {
            body.extend(piece(metric, count, labels, t));
            count += 1;
        }
    }
    let left = bytes - body.len();
    let last = (0..left).map(|labels| piece(metric, count, labels, t)).find(|last| last.len() == left);
    body.extend(last.expect("one more byte of a label is one more byte"));
    (body, count + 1)
}

/// A snappy block that holds `body` as it is.
fn uncompressed(body: &[u8]) -> Vec<u8> {
    let mut block = Vec::new();
    prost::encoding::encode_varint(body.len() as u64, &mut block);
    block.push(63 << 2);
    block.extend_from_slice(&u32::try_from(body.len() - 1).unwrap().to_le_bytes());
    block.extend_from_slice(body);
    block
}

/// Begins a request whose body is said to have so many bytes, and sends none of them.
fn announce(up: &Up, bytes: usize) -> TcpStream {
    let head = format!(
        "POST /api/v1/write HTTP/1.1\r\nhost: flotilla\r\ncontent-encoding: snappy\r\ncontent-type: application/x-protobuf\r\n\
         content-length: {bytes}\r\n\r\n"
    );
    let mut stream = TcpStream::connect(("127.0.0.1", up.port)).unwrap();
    stream.write_all(head.as_bytes()).unwrap();
    stream
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_largest_requests_go_through_three_nodes_and_one_byte_more_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(3, &dir, &[]);
    let (caller, t) = (Caller::new(&up), now_ms());

    let (decoded, decoded_series) = request_of(REMOTE_WRITE_DECODED_BYTES_MAX, "decoded", t);
    assert_eq!(decoded.len(), REMOTE_WRITE_DECODED_BYTES_MAX);
    let more = compress(&request_of(REMOTE_WRITE_DECODED_BYTES_MAX + 1, "more", t).0);
    assert!(more.len() < REMOTE_WRITE_COMPRESSED_BYTES_MAX);
    assert_eq!(send_once(post(&caller, 0, more)).await.status, StatusCode::PAYLOAD_TOO_LARGE);
    assert_eq!(send(post(&caller, 0, compress(&decoded))).await.status, StatusCode::NO_CONTENT);

    // What stands around the body in its block.
    let around = uncompressed(&vec![0; 15 << 20]).len() - (15 << 20);
    let (body, sent_series) = request_of(REMOTE_WRITE_COMPRESSED_BYTES_MAX - around, "sent", t);
    let block = uncompressed(&body);
    assert_eq!(block.len(), REMOTE_WRITE_COMPRESSED_BYTES_MAX);
    let mut answer = String::new();
    BufReader::new(announce(&up, block.len() + 1)).read_line(&mut answer).unwrap();
    assert_eq!(answer, "HTTP/1.1 413 Payload Too Large\r\n");
    assert_eq!(send(post(&caller, 1, block)).await.status, StatusCode::NO_CONTENT);

    for node in 0..3 {
        for (metric, series) in [("decoded", decoded_series), ("sent", sent_series)] {
            let counted = caller.result(node, &format!("count({metric})"), t).await;
            assert_eq!(counted[0]["value"][1], series.to_string(), "{metric} on node {node}");
        }
        assert_eq!(caller.result(node, "more", t).await.as_array().unwrap().len(), 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c7_a_node_without_room_for_more_requests_answers_503_and_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    // With so little memory the largest body does not fit the pool.
    let up = Up::ready(1, &dir, &["--storage.memory=64MiB"]);
    let (caller, t) = (Caller::new(&up), now_ms());
    let request = |n: i64| compress(&piece("kept", n as usize, 0, t));
    assert_eq!(send_once(post(&caller, 0, request(0))).await.status, StatusCode::NO_CONTENT);

    // One takes the place beyond the pool and stalls. The other waits for it, and so cancels it.
    let streams = [(); 2].map(|()| {
        let mut stream = announce(&up, REMOTE_WRITE_COMPRESSED_BYTES_MAX);
        stream.write_all(&vec![0; REMOTE_WRITE_COMPRESSED_BYTES_MAX - 1]).unwrap();
        stream.set_nonblocking(true).unwrap();
        stream
    });
    let cancelled = eventually("one has a response", || streams.iter().find(|stream| stream.peek(&mut [0]).is_ok()));
    cancelled.set_nonblocking(false).unwrap();
    let mut lines = BufReader::new(cancelled).lines().map(Result::unwrap);
    let head: Vec<String> = lines.by_ref().take_while(|line| !line.is_empty()).collect();
    assert!(head[0] == "HTTP/1.1 503 Service Unavailable" && head.iter().any(|line| line == "retry-after: 1"), "{head:?}");
    assert_eq!(lines.next().unwrap(), "too many inflight push requests");
    assert_eq!(metric(&caller, 0, "flotilla_refused_writes_total{reason=\"no_room\"}").await, Some(1.0));
    assert!(metric(&caller, 0, "flotilla_write_memory_waits_total{pool=\"write_room\"}").await >= Some(1.0));

    assert_eq!(send_once(post(&caller, 0, request(1))).await.status, StatusCode::NO_CONTENT);
    assert_eq!(caller.result(0, "count(kept)", t).await[0]["value"][1], "2");
}
