use super::*;
use futures::FutureExt;
use tokio::sync::mpsc;

/// A query of these workspaces, of which so many may run at once.
fn of(workspaces: &[&str], running_max: usize) -> Arc<[Reads]> {
    workspaces.iter().map(|workspace| Reads { workspace: (*workspace).into(), running_max }).collect()
}

fn one(workspace: &str) -> Arc<[Reads]> {
    of(&[workspace], usize::MAX)
}

/// Starts a query that tells its name when it has a place, and gives the place back at once.
fn start(slots: &QuerySlots, workspace: &'static str, name: String, order: &mpsc::Sender<String>) -> tokio::task::JoinHandle<()> {
    let (slots, order) = (slots.clone(), order.clone());
    tokio::spawn(async move {
        let _place = slots.acquire(one(workspace)).await.unwrap();
        order.send(name).await.unwrap();
    })
}

async fn until_waiting(slots: &QuerySlots, count: usize) {
    while slots.waiting() != count {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn workspaces_take_turns_and_each_is_served_in_order() {
    let slots = QuerySlots::new(1);
    let held = slots.acquire(one("a")).await.unwrap();
    let (order, mut served) = mpsc::channel(16);
    for (i, workspace) in ["a", "a", "a", "b", "b", "c"].into_iter().enumerate() {
        start(&slots, workspace, format!("{workspace}{i}"), &order);
        until_waiting(&slots, i + 1).await;
    }
    drop((held, order));
    let mut names = Vec::new();
    while let Some(name) = served.recv().await {
        names.push(name);
    }
    assert_eq!(names, ["a0", "b3", "c5", "a1", "b4", "a2"]);
    assert_eq!((slots.waiting(), slots.queue.lock().free), (0, 1));
}

#[tokio::test]
async fn a_place_that_rests_keeps_its_own_workspace_waiting_and_no_other() {
    let slots = QuerySlots::new(1);
    let held = slots.acquire(of(&["loud", "quiet"], 1)).await.unwrap();
    assert!(!held.is_beyond_limit(), "nobody waits");
    let mut next = Box::pin(slots.acquire(of(&["loud"], 1)));
    assert!((&mut next).now_or_never().is_none());
    assert!(held.is_beyond_limit());
    let resting = held.rest();
    assert!(slots.acquire(of(&["quiet"], 1)).now_or_never().is_some_and(|place| place.is_ok()));
    assert!((&mut next).now_or_never().is_none());
    drop(resting);
    assert!(next.now_or_never().is_some_and(|place| place.is_ok()));
    assert_eq!(slots.queue.lock().free, 1);

    let held = slots.acquire(one("unlimited")).await.unwrap();
    let mut next = Box::pin(slots.acquire(one("unlimited")));
    assert!((&mut next).now_or_never().is_none());
    assert!(!held.is_beyond_limit(), "it waits for the node");
}

#[tokio::test]
async fn who_gives_up_waiting_leaves_the_queue_and_no_place_is_lost() {
    let slots = QuerySlots::new(1);
    let held = slots.acquire(one("a")).await.unwrap();
    let (order, mut served) = mpsc::channel(16);
    let gone = start(&slots, "b", "gone".to_owned(), &order);
    until_waiting(&slots, 1).await;
    start(&slots, "a", "stays".to_owned(), &order);
    until_waiting(&slots, 2).await;
    gone.abort();
    until_waiting(&slots, 1).await;
    drop((held, order));
    assert_eq!(served.recv().await.unwrap(), "stays");
    assert_eq!(served.recv().await, None);
    // Given up in the moment between the place being sent and taken: it goes on to the next.
    let held = slots.acquire(one("a")).await.unwrap();
    let mut late = Box::pin(slots.acquire(one("b")));
    assert!(futures::poll!(late.as_mut()).is_pending());
    drop(held);
    drop(late);
    assert_eq!(slots.queue.lock().free, 1);
    slots.acquire(one("c")).await.unwrap();
}

#[tokio::test]
async fn the_queue_is_bounded_for_a_workspace_and_for_the_node() {
    let slots = QuerySlots::new(1);
    let _held = slots.acquire(one("a")).await.unwrap();
    let names: Vec<String> = (0..6).map(|i| format!("w{i}")).collect();
    let mut waiting = Vec::new();
    for name in &names[..5] {
        for _ in 0..WAITING_PER_WORKSPACE {
            let mut one = Box::pin(slots.acquire(one(name)));
            assert!(futures::poll!(one.as_mut()).is_pending());
            waiting.push(one);
        }
        let expected = if waiting.len() == WAITING_PER_PLACE {
            TooManyQueries::Node { waiting_max: WAITING_PER_PLACE }
        } else {
            TooManyQueries::Workspace { waiting_max: WAITING_PER_WORKSPACE }
        };
        assert_eq!(slots.acquire(one(name)).await.unwrap_err(), expected);
    }
    assert_eq!(slots.acquire(one(&names[5])).await.unwrap_err(), TooManyQueries::Node { waiting_max: WAITING_PER_PLACE });
    waiting.clear();
    let queue = slots.queue.lock();
    assert_eq!((queue.waiting, queue.turns.len(), queue.waiters.len()), (0, 0, 0));
}

#[tokio::test]
async fn a_workspace_that_runs_as_many_queries_as_it_may_waits_and_keeps_no_other_waiting() {
    let slots = QuerySlots::new(3);
    let limited = |name: &str| of(&[name], 1);
    let first = slots.acquire(limited("a")).await.unwrap();
    let mut second = Box::pin(slots.acquire(limited("a")));
    assert!(futures::poll!(second.as_mut()).is_pending(), "there is a place, but not for this workspace");
    let other = slots.acquire(limited("b")).await.unwrap();
    drop(other);
    assert!(futures::poll!(second.as_mut()).is_pending());
    drop(first);
    let second = second.await.unwrap();
    let mut waiting = Vec::new();
    for _ in 0..WAITING_PER_WORKSPACE {
        let mut one = Box::pin(slots.acquire(limited("a")));
        assert!(futures::poll!(one.as_mut()).is_pending());
        waiting.push(one);
    }
    let full = TooManyQueries::Workspace { waiting_max: WAITING_PER_WORKSPACE };
    assert_eq!(slots.acquire(limited("a")).await.unwrap_err(), full, "what may run least may wait least");
    drop((waiting, second));
    let queue = slots.queue.lock();
    assert_eq!((queue.free, queue.waiting, queue.running.len(), queue.turns.len()), (3, 0, 0, 0));
}

#[tokio::test]
async fn a_query_of_several_workspaces_counts_in_each() {
    let slots = QuerySlots::new(4);
    let of_b = slots.acquire(of(&["b"], 1)).await.unwrap();
    let mut of_both = Box::pin(slots.acquire(of(&["a", "b"], 1)));
    assert!(futures::poll!(of_both.as_mut()).is_pending());
    let of_a = slots.acquire(of(&["a"], 1)).await.unwrap();
    drop(of_b);
    assert!(futures::poll!(of_both.as_mut()).is_pending(), "now the other one is busy");
    drop(of_a);
    let of_both = of_both.await.unwrap();
    for name in ["a", "b"] {
        let mut one = Box::pin(slots.acquire(of(&[name], 1)));
        assert!(futures::poll!(one.as_mut()).is_pending(), "{name}");
    }
    drop(of_both);
    assert_eq!(slots.queue.lock().free, 4);
}

type Pending<'a> = std::pin::Pin<Box<dyn Future<Output = Result<Place, TooManyQueries>> + 'a>>;

/// Requests that hold their slots until the test ends them.
struct Requests<'a> {
    slots: &'a QuerySlots,
    waiting: Vec<Pending<'a>>,
    running: VecDeque<Place>,
}

impl<'a> Requests<'a> {
    fn new(slots: &'a QuerySlots) -> Self {
        Self { slots, waiting: Vec::new(), running: VecDeque::new() }
    }

    fn arrive(&mut self, reads: Arc<[Reads]>, is_rule: bool) {
        self.waiting.push(Box::pin(self.slots.acquire_as(reads, is_rule)));
        self.poll();
    }

    fn end(&mut self, at: usize) {
        self.running.remove(at);
        self.poll();
    }

    fn poll(&mut self) {
        self.waiting.retain_mut(|request| request.now_or_never().map(|slot| self.running.extend(slot)).is_none());
    }

    fn rules(&self) -> usize {
        self.running.iter().filter(|slot| slot.is_rule).count()
    }
}

#[tokio::test(start_paused = true)]
async fn a_rule_runs_at_once_beside_a_full_queue_of_queries_that_never_end() {
    let slots = QuerySlots::new(20);
    let mut requests = Requests::new(&slots);
    requests.arrive(one("a"), true);
    requests.end(0);
    (0..250).for_each(|_| requests.arrive(one("a"), false));
    assert_eq!((requests.running.len(), slots.waiting()), (18, 200));
    requests.arrive(one("a"), true);
    assert_eq!(requests.rules(), 1);
    requests.end(18);
    tokio::time::sleep(RESERVE_LIFETIME).await;
    requests.end(0);
    assert_eq!(requests.running.len(), 20, "a node without rules reserves nothing");
}

#[tokio::test]
async fn rules_go_first_within_the_limit_of_their_workspace_and_starve_no_query() {
    let slots = QuerySlots::new(20);
    let mut requests = Requests::new(&slots);
    (0..5).for_each(|_| requests.arrive(of(&["a"], 1), false));
    (0..20).for_each(|_| requests.arrive(of(&["a"], 1), true));
    let next = |_| {
        requests.end(0);
        assert_eq!(requests.running.len(), 1);
        if requests.rules() == 1 { 'r' } else { 'q' }
    };
    assert_eq!((0..18).map(next).collect::<String>(), "rrrrrrrrqrrrrrrrrq");
}

proptest::proptest! {
    /// Each step adds a request of one of eight workspaces, or ends one.
    #[test]
    fn rules_get_half_of_the_slots_and_leave_the_other_half_to_waiting_queries(
        concurrency in 2usize..24,
        steps in proptest::collection::vec((0..5u8, 0..8usize), 1..300),
    ) {
        let slots = QuerySlots::new(concurrency);
        let mut requests = Requests::new(&slots);
        for (kind, number) in steps {
            let rules_before = requests.rules();
            let had_queries = slots.waiting() > 0;
            match kind {
                0..=2 => requests.arrive(one(&number.to_string()), kind > 0),
                _ => requests.end(number % requests.running.len().max(1)),
            }
            let queue = slots.queue.lock();
            assert_eq!((queue.free + requests.running.len(), queue.running_rules), (concurrency, requests.rules()));
            assert!(queue.free == 0 || queue.waiting_rules.is_empty(), "a rule waits beside a free slot");
            assert!(queue.free <= queue.free_reserve() || queue.waiting == 0, "a query waits beside a free slot");
            let has_grown = requests.rules() > rules_before;
            assert!(!(has_grown && had_queries && requests.rules() > concurrency / 2), "rules take more than half");
        }
    }
}
