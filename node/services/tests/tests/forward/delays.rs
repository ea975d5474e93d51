//! What the refused series of a receiver cost its other series.

use super::*;
use std::collections::BTreeSet;

const SERIES: usize = 1000;
const SCRAPES: usize = 10;
const SCRAPE: Duration = Duration::from_secs(15);
const ROUND_TRIP: Duration = Duration::from_millis(50);

/// What a receiver has got.
#[derive(Debug, Default)]
struct Receipts {
    requests: usize,
    stored: BTreeSet<(String, i64)>,
    longest_delay_ms: i64,
}

/// Forwards to a receiver that stores every second series of each request, and answers 400 with `message` if there are others.
async fn forward_beyond_limit(message: &'static str) -> (Receipts, DestinationStatus) {
    let sender = Sender { node: TestNode::start(&[]).await, requests: Arc::default() };
    let receipts = Arc::<Mutex<Receipts>>::default();
    let shared = Arc::clone(&receipts);
    let clock = Arc::clone(sender.node.services.db.cluster.clock());
    sender.node.services.forward.intercept(Arc::new(move |_, headers, body| {
        let message_bytes = snap::raw::Decoder::new().decompress_vec(&body).unwrap().into();
        let request = Request { destination: String::new(), at: Instant::now(), headers, message: message_bytes, is_accepted: false };
        let (known, new): (Vec<_>, Vec<_>) = request.samples().into_iter().partition(|(name, _)| name.starts_with("known"));
        let mut receipts = shared.lock();
        receipts.requests += 1;
        for (name, t) in known {
            if receipts.stored.insert((name, t)) {
                receipts.longest_delay_ms = receipts.longest_delay_ms.max(clock.now_ms() - t);
            }
        }
        Box::pin(async move {
            sleep(ROUND_TRIP).await;
            Response::builder().status(if new.is_empty() { 204 } else { 400 }).body(message.into()).unwrap()
        })
    }));
    let settings = json!({"queue_config": {"max_samples_per_send": 200}, "metadata_config": {"send": false}});
    sender.set(sender.node.now_ms() - 1, &[("limited", settings)]).await;
    for _ in 0..SCRAPES {
        let now_ms = sender.node.now_ms();
        sender.node.write((0..SERIES).map(|n| sample(&format!("{}_{n}", ["known", "new"][n % 2]), &[], now_ms, 1.0))).await;
        sleep(SCRAPE).await;
    }
    let status = sender.status("limited", |status| status.oldest_unsent_ms.is_none()).await;
    let receipts = std::mem::take(&mut *receipts.lock());
    assert_eq!(receipts.stored.len(), SCRAPES * SERIES / 2);
    assert_eq!(status.sent + status.refused, (SCRAPES * SERIES) as u64);
    assert!(status.refused >= (SCRAPES * SERIES / 2) as u64 && status.losses[0].message.contains(message), "{status:?}");
    (receipts, status)
}

#[tokio::test(start_paused = true)]
async fn c18_a_receiver_at_its_series_limit_gets_each_request_once_and_without_delay() {
    let (Receipts { requests, longest_delay_ms, .. }, status) = forward_beyond_limit("per-user series limit of 500 exceeded").await;
    assert!(requests == 50 && longest_delay_ms <= 8_000, "{requests} requests, {longest_delay_ms} ms");
    assert!(status.losses[0].message.contains("probably stored"), "{status:?}");
}

#[tokio::test(start_paused = true)]
async fn a_search_that_saves_nothing_delays_later_samples_by_at_most_its_budget() {
    let (Receipts { requests, longest_delay_ms, .. }, _) = forward_beyond_limit("no").await;
    assert!(requests <= 3_000 && longest_delay_ms <= 15_000, "{requests} requests, {longest_delay_ms} ms");
}
