//! What a sender does with receivers that hang or do not speak HTTP.

use super::*;
use crate::support::{eventually, sum_of};
use crate::wire;
use parking_lot::Mutex;
use prost::Message;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

#[derive(Clone)]
struct Request {
    headers: HeaderMap,
    message: Bytes,
    is_accepted: bool,
}

impl Request {
    fn v1(&self) -> wire::Request1 {
        Message::decode(self.message.clone()).unwrap()
    }

    /// Returns the labels and the timestamp of each float sample of protocol 1.0.
    fn samples(&self) -> Vec<(String, i64)> {
        let all = self.v1().timeseries;
        all.iter().flat_map(|series| series.samples.iter().map(|sample| (format!("{:?}", series.labels), sample.timestamp))).collect()
    }
}

/// A receiver that keeps its requests.
pub(super) struct Mock {
    pub(super) url: String,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Mock {
    /// If `answer` returns `None`, the request hangs.
    async fn start(answer: impl Fn() -> Option<StatusCode> + Clone + Send + Sync + 'static) -> Self {
        let requests = Arc::<Mutex<Vec<Request>>>::default();
        let kept = Arc::clone(&requests);
        let url = serve(move |headers, body| {
            let message = snap::raw::Decoder::new().decompress_vec(&body).unwrap().into();
            let response = answer().map(IntoResponse::into_response);
            kept.lock().push(Request { headers, message, is_accepted: response.is_some() });
            async move { if let Some(response) = response { response } else { std::future::pending().await } }
        });
        Self { url: url.await, requests }
    }

    pub(super) async fn healthy() -> Self {
        Self::start(|| Some(StatusCode::NO_CONTENT)).await
    }

    fn requests(&self) -> Vec<Request> {
        self.requests.lock().clone()
    }

    /// Waits until it has accepted at least `count` samples, and returns them sorted.
    pub(super) fn await_samples(&self, count: usize) -> Vec<(String, i64)> {
        eventually(&format!("{count} samples arrive"), || {
            let mut samples: Vec<_> = self.requests().iter().filter(|request| request.is_accepted).flat_map(Request::samples).collect();
            samples.sort();
            (samples.len() >= count).then_some(samples)
        })
    }
}

/// Starts a server whose answers are not HTTP, break off or never end. Returns its URL and the count of its answers.
fn serve_garbage() -> (String, Arc<AtomicUsize>) {
    let (listener, count) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::<AtomicUsize>::default());
    let served = (format!("http://{}", listener.local_addr().unwrap()), Arc::clone(&count));
    let answers: [(&[u8], bool); 5] = [
        (b"", false),
        (b"\x00\xff\x16garbage\r\n\r\n", false),
        (b"HTTP/1.1 200 OK\r\nContent-", false),
        (b"HTTP/1.1 200 OK\r\nEndless: ", true),
        (b"HTTP/1.1 500 Error\r\n\r\n\xff", true),
    ];
    std::thread::spawn(move || {
        for (mut stream, (answer, is_endless)) in listener.incoming().flatten().zip(answers.into_iter().cycle()) {
            let _ = stream.read(&mut [0; 8192]).and_then(|_| stream.write_all(answer));
            while is_endless && stream.write_all(&[b'x'; 8192]).is_ok() {}
            count.fetch_add(1, Relaxed);
        }
    });
    served
}

#[tokio::test(flavor = "multi_thread")]
async fn hanging_and_garbage_answers_lose_nothing_and_delay_nobody() {
    let ((node, sender), healthy, (garbage, answered)) = (Sender::single().await, Mock::healthy().await, serve_garbage());
    let is_back = Arc::<AtomicBool>::default();
    let answers = Arc::clone(&is_back);
    let slow = Mock::start(move || answers.load(Relaxed).then_some(StatusCode::NO_CONTENT)).await;
    let hanging = Mock::start(|| None).await;
    let destinations = |hanging: &str, garbage: &str| {
        [
            destination("hanging", hanging, json!({"remote_timeout": "5m"})),
            destination("slow", &slow.url, json!({"remote_timeout": "2s"})),
            destination("garbage", garbage, json!({"queue_config": {"max_backoff": "30ms"}})),
            destination("healthy", &healthy.url, json!({"headers": {"X-Team": "db"}})),
        ]
    };
    let times = past(2, 3000);
    sender.write_all(floats("f", 50, &times)).await;
    sender.set_from(times[0] - 1, &destinations(&hanging.url, &garbage)).await;
    eventually("all have a request", || (hanging.requests().len() * slow.requests().len() * answered.load(Relaxed) > 0).then_some(()));
    sender.write_all(floats("f", 50, &[now_ms()])).await;
    let expected = healthy.await_samples(150);
    sender.status("healthy", |status| status["sent"] == 150).await;
    let headers = healthy.requests().remove(0).headers;
    assert!(headers["x-team"] == "db" && headers.contains_key("user-agent"), "{headers:?}");

    let cost = async || {
        let (metrics, name) = (sender.metrics(0).await, "flotilla_raft_applied_index");
        // The log of the meta group grows by itself.
        let entries = sum_of(&metrics, name, &[]) - sum_of(&metrics, name, &["group=\"0\""]);
        (entries, node.proc_numbers("status", "RssAnon")[0], node.log().lines().count())
    };
    let ((entries, kib, lines), attempts) = (cost().await, answered.load(Relaxed));
    eventually("the sender keeps trying", || (answered.load(Relaxed) >= attempts + 50).then_some(()));
    let after = cost().await;
    assert!(entries > 0.0 && after.0 < entries + 5.0 && after.1 < kib + 16_384 && after.2 < lines + 5, "{entries} {kib} {lines} {after:?}");
    let status = sender.status("garbage", |status| status["errors"][0].is_string()).await;
    assert!(status["sent"] == 0 && status["lagSeconds"].as_f64() > Some(3.0) && status.to_string().len() < 4096, "{status}");

    is_back.store(true, Relaxed);
    assert_eq!(slow.await_samples(150), expected);
    let replacements = [Mock::healthy().await, Mock::healthy().await];
    sender.set(&destinations(&replacements[0].url, &replacements[1].url)).await;
    for mock in replacements {
        assert_eq!(mock.await_samples(150), expected);
    }
}
