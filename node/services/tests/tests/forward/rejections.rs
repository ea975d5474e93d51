//! Receivers that reject whole requests because of some samples, during outages too.

use super::*;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

const MINUTE_MS: i64 = 60_000;

/// Metrics and timestamps.
type Samples = BTreeSet<(String, i64)>;

/// Returns a number below `bound` that depends only on `key`.
fn draw(key: impl Hash, bound: u64) -> u64 {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish() % bound
}

/// What a receiver objects to.
#[derive(Clone, Copy, Debug, Default)]
enum Objection {
    #[default]
    Nothing,
    /// One series in so many.
    Series(u64),
    /// One sample in so many.
    Samples(u64),
    Before(i64),
}

/// What else goes wrong.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Fault {
    #[default]
    None,
    /// From the request with this number on, all requests get 500 for half a minute.
    Outage(usize),
    /// Half of the requests get 500.
    Flaky,
    /// Every third request is handled, and gets 504.
    LostAnswers,
}

/// Stores all of a request or nothing, and no sample before the newest of its series.
#[derive(Debug, Default)]
struct Receiver {
    seed: u64,
    objection: Objection,
    /// Its answer to a sample that it objects to.
    code: u16,
    fault: Fault,
    /// Whether it takes samples in any order.
    has_window: bool,
    down_until: Option<Instant>,
    stored: Samples,
}

impl Receiver {
    fn objects(&self, (name, t): &(String, i64)) -> bool {
        match self.objection {
            Objection::Nothing => false,
            Objection::Series(one_in) => draw((self.seed, name), one_in) == 0,
            Objection::Samples(one_in) => draw((self.seed, name, t), one_in) == 0,
            Objection::Before(oldest_ms) => *t < oldest_ms,
        }
    }

    fn receive(&mut self, number: usize, request: &Request) -> u16 {
        if self.fault == Fault::Outage(number) {
            self.down_until = Some(request.at + Duration::from_secs(30));
        }
        if self.down_until.is_some_and(|until| request.at < until) || (self.fault == Fault::Flaky && draw((self.seed, number), 2) == 0) {
            return 500;
        }
        let samples = request.samples();
        let has_later = |(name, t): &(String, i64)| self.stored.range((name.clone(), t + 1)..(name.clone(), i64::MAX)).next().is_some();
        let code = if samples.iter().any(|sample| self.objects(sample)) {
            self.code
        } else if !self.has_window && samples.iter().any(has_later) {
            400
        } else {
            self.stored.extend(samples);
            204
        };
        if self.fault == Fault::LostAnswers && number.is_multiple_of(3) { 504 } else { code }
    }
}

/// A sender, and receivers by the names of their destinations.
struct World {
    sender: Sender,
    receivers: Arc<Mutex<BTreeMap<String, Receiver>>>,
}

impl World {
    async fn start() -> Self {
        let receivers = Arc::<Mutex<BTreeMap<String, Receiver>>>::default();
        let shared = Arc::clone(&receivers);
        let answer = move |number, request: &Request| {
            let mut receivers = shared.lock();
            let receiver = receivers.get_mut(&request.destination).unwrap();
            let code = receiver.receive(number, request);
            let is_about_order = code == 400 && !request.samples().iter().any(|sample| receiver.objects(sample));
            let message = if is_about_order { "out of order sample" } else { "not this one" };
            Response::builder().status(code).body(message.into()).unwrap()
        };
        Self { sender: Sender::start(&[], answer).await, receivers }
    }

    async fn write(&self, samples: &Samples) {
        self.sender.node.write(samples.iter().map(|(name, t)| sample(name, &[], *t, 1.0))).await;
    }

    /// Replaces the destination.
    async fn send_to(&self, name: &str, receiver: Receiver, from_ms: i64, samples_max: usize) {
        self.receivers.lock().insert(name.to_owned(), receiver);
        self.sender.requests.lock().clear();
        let settings = json!({"queue_config": {"max_samples_per_send": samples_max}, "metadata_config": {"send": false}});
        self.sender.set(from_ms, &[(name, settings)]).await;
    }

    fn stored(&self, name: &str) -> Samples {
        self.receivers.lock()[name].stored.clone()
    }

    async fn drained(&self, name: &str) -> DestinationStatus {
        self.sender.status(name, |status| status.oldest_unsent_ms.is_none()).await
    }
}

fn grid(series: usize, times: impl Iterator<Item = i64>) -> Samples {
    times.flat_map(|t| (0..series).map(move |id| (format!("m{id:04}"), t))).collect()
}

#[tokio::test(start_paused = true)]
async fn c18_generated_receivers_get_every_sample_that_they_would_accept() {
    let world = World::start().await;
    let first_ms = world.sender.node.now_ms() - 16 * MINUTE_MS;
    let all = grid(40, (0..6).map(|step| first_ms + step * 3 * MINUTE_MS));
    world.write(&all).await;
    let objections = [Objection::Nothing, Objection::Series(12), Objection::Series(3), Objection::Samples(25)];
    let mut seed = 0;
    for (objection, code) in objections.into_iter().flat_map(|objection| [(objection, 400), (objection, 500)]) {
        for fault in [Fault::None, Fault::Outage(0), Fault::Outage(1 + draw(seed, 25) as usize), Fault::Flaky, Fault::LostAnswers] {
            seed += 1;
            let receiver = Receiver { seed, objection, code, fault, ..Receiver::default() };
            let case = format!("{receiver:?}");
            let offending: Samples = all.iter().filter(|sample| receiver.objects(sample)).cloned().collect();
            let name = format!("d{seed}");
            world.send_to(&name, receiver, first_ms, 60).await;
            let mut expected = &all - &offending;
            if code == 500 && !offending.is_empty() {
                // A series waits behind its first offending sample.
                expected.retain(|(series, t)| offending.range((series.clone(), 0)..(series.clone(), *t)).next().is_none());
                let count = offending.iter().map(|(series, _)| series).collect::<BTreeSet<_>>().len() as u64;
                let is_held = |status: &DestinationStatus| status.held.as_ref().is_some_and(|held| held.series == count);
                let status = world.sender.status(&name, |status| is_held(status) && world.stored(&name) == expected).await;
                assert!(status.errors.concat().contains("held back") && status.losses.is_empty(), "{case}: {status:?}");
                world.receivers.lock().get_mut(&name).unwrap().objection = Objection::Nothing;
                expected = all.clone();
            }
            let status = world.sender.status(&name, |status| status.oldest_unsent_ms.is_none()).await;
            assert_eq!(world.stored(&name), expected, "{case}: {status:?}");
            let missing = (all.len() - expected.len()) as u64;
            let repeats: u64 = status.repeats.iter().filter_map(|range| range.samples).sum();
            assert_eq!(status.sent + status.refused, all.len() as u64, "{case}: {status:?}");
            assert!(missing <= status.refused && (missing > 0 || status.losses.is_empty()), "{case}: {status:?}");
            assert!(fault != Fault::None || (status.refused, repeats) == (missing, 0), "{case}: {status:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_series_costs_few_requests_and_only_its_old_samples() {
    let world = World::start().await;
    let now_ms = world.sender.node.now_ms();
    let oldest_ms = now_ms - 10 * MINUTE_MS;
    let receiver = Receiver { objection: Objection::Before(oldest_ms), code: 400, has_window: true, ..Receiver::default() };
    world.send_to("window", receiver, now_ms, 2000).await;
    world.drained("window").await;
    let mut all = grid(500, [now_ms].into_iter());
    all.extend((0..1350).map(|step| ("late".to_owned(), now_ms - step * 4000)));
    world.write(&all).await;

    let status = world.drained("window").await;
    all.retain(|(_, t)| *t >= oldest_ms);
    assert_eq!(world.stored("window"), all);
    assert_eq!((status.sent, status.refused), (651, 1199));
    assert!(status.losses[0].message.contains("not this one") && status.losses[0].message.contains("late"), "{status:?}");
    assert!(world.sender.requests("window").len() < 50);
}

#[tokio::test(start_paused = true)]
async fn a_series_that_stays_refused_costs_one_request_a_round() {
    let world = World::start().await;
    let receiver = Receiver { objection: Objection::Series(200), code: 422, ..Receiver::default() };
    let offending: Samples = grid(1000, [0].into_iter()).into_iter().filter(|sample| receiver.objects(sample)).collect();
    let (odd, _) = offending.first().unwrap();
    world.send_to("strict", receiver, world.sender.node.now_ms(), 2000).await;
    for (round, requests) in [(1, 3..=21), (2, 2..=2), (3, 2..=2)] {
        let before = world.sender.requests("strict").len();
        let mut samples = grid(1000, [world.sender.node.now_ms()].into_iter());
        samples.retain(|(name, _)| name == odd || !offending.contains(&(name.clone(), 0)));
        world.write(&samples).await;
        let status = world.drained("strict").await;
        assert_eq!((status.sent, status.refused), (round * (samples.len() as u64 - 1), round));
        assert!(requests.contains(&(world.sender.requests("strict").len() - before)), "in round {round}");
    }
}

#[tokio::test(start_paused = true)]
async fn searches_are_bounded_if_everything_is_refused() {
    let world = World::start().await;
    let now_ms = world.sender.node.now_ms();
    world.write(&grid(4000, [now_ms].into_iter())).await;
    world.send_to("closed", Receiver { objection: Objection::Series(1), code: 400, ..Receiver::default() }, now_ms, 200).await;
    assert_eq!(world.drained("closed").await.refused, 4000);
    assert!(world.sender.requests("closed").len() <= 1024 + 20 * (1 + 8));
}

#[tokio::test(start_paused = true)]
async fn c18_ten_minutes_of_server_errors_are_no_reason_to_hold_or_refuse_anything() {
    let world = World::start().await;
    let now_ms = world.sender.node.now_ms();
    world.send_to("down", Receiver::default(), now_ms, 2000).await;
    let [first, second] = [now_ms, now_ms + 1].map(|t| grid(20, [t].into_iter()));
    world.write(&first).await;
    world.drained("down").await;
    world.receivers.lock().get_mut("down").unwrap().down_until = Some(Instant::now() + Duration::from_secs(600));
    world.write(&second).await;
    sleep(Duration::from_secs(590)).await;
    let status = world.sender.status("down", |_| true).await;
    assert!(status.held.is_none() && status.refused == 0 && status.errors[0].contains("500"), "{status:?}");
    // After each pause of 5 s: the request, one of its series, and the sample that was accepted last.
    assert!(world.sender.requests("down").len() <= 3 * (590 / 5 + 10));
    assert_eq!(world.drained("down").await.losses, []);
    assert_eq!(world.sender.accepted("down", 40).await, Vec::from_iter(&first | &second));
}

#[tokio::test(start_paused = true)]
async fn c18_a_series_that_fails_by_itself_is_held_while_later_rounds_are_sent() {
    let world = World::start().await;
    let node = &world.sender.node;
    world.send_to("picky", Receiver { code: 500, ..Receiver::default() }, node.now_ms(), 2000).await;
    let mut all = grid(1, [node.now_ms()].into_iter());
    world.write(&all).await;
    world.drained("picky").await;
    let receiver = |seed| Receiver { seed, objection: Objection::Series(2), code: 500, ..Receiver::default() };
    let is_picky = |one: &Receiver| one.objects(&("odd".to_owned(), 0)) && !one.objects(&("m0000".to_owned(), 0));
    let picky = Receiver { stored: all.clone(), ..(0..).map(receiver).find(is_picky).unwrap() };
    world.receivers.lock().insert("picky".to_owned(), picky);

    let first_ms = node.now_ms();
    for name in ["odd", "m0000", "odd", "m0000"] {
        let samples = Samples::from([(name.to_owned(), node.now_ms())]);
        world.write(&samples).await;
        all.extend(samples);
        sleep(Duration::from_secs(20)).await;
    }
    let status = world.sender.status("picky", |status| status.sent == 3).await;
    let held = status.held.unwrap();
    assert!(held.series == 1 && held.first_ms == first_ms && held.message.contains("odd"), "{held:?}");
    assert_eq!((world.sender.behind(), node.services.forward.recent_losses()), (vec!["picky".to_owned()], Vec::new()));

    world.receivers.lock().get_mut("picky").unwrap().objection = Objection::Nothing;
    let status = world.drained("picky").await;
    assert_eq!((world.stored("picky"), status.sent, status.held), (all, 5, None));
}

#[tokio::test(start_paused = true)]
async fn a_refused_repeat_is_no_loss() {
    let world = World::start().await;
    let now_ms = world.sender.node.now_ms();
    let all = grid(30, (1..=4).map(|age| now_ms - age * 15_000));
    world.write(&all).await;
    world.send_to("strict", Receiver { fault: Fault::LostAnswers, ..Receiver::default() }, now_ms - MINUTE_MS, 2000).await;
    let status = world.drained("strict").await;
    assert_eq!((world.stored("strict"), status.sent, status.refused, &status.losses[..]), (all, 120, 0, &[][..]));
    assert_eq!(status.repeats[0].first_ms, now_ms - MINUTE_MS);
    sleep(db_client::duty::Probe::OFTEN).await;
    assert!(world.sender.is_untroubled());
}

#[tokio::test(start_paused = true)]
async fn samples_that_are_too_old_are_a_loss_also_after_a_lost_answer() {
    let world = World::start().await;
    let now_ms = world.sender.node.now_ms();
    world.write(&grid(1, (1..=4).map(|age| now_ms - age * 15_000))).await;
    let objection = Objection::Before(now_ms - 30_000);
    let receiver = Receiver { objection, code: 400, fault: Fault::LostAnswers, has_window: true, ..Receiver::default() };
    world.send_to("window", receiver, now_ms - MINUTE_MS, 2000).await;
    let status = world.drained("window").await;
    assert_eq!((world.stored("window").len(), status.sent, status.refused), (2, 2, 2), "{status:?}");
}
