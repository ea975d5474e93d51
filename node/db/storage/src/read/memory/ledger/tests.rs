use super::*;
use proptest::prelude::*;

/// A general pool of 800 and a reserve of 100.
const BUDGET: u64 = 900;
const NODES: usize = 3;

fn ticket(sequence: u64) -> Ticket {
    Ticket { arrived_ms: 0, store: 1, sequence, is_rule: false, may_download: false }
}

fn ledger() -> Ledger {
    Ledger::new(Capacity::of(BUDGET))
}

fn running(ledger: &mut Ledger, ticket: Ticket, bytes: u64) -> Option<Key> {
    let key = ledger.enter(ticket, 0);
    ledger.grow(key, bytes).then_some(key)
}

#[test]
fn small_queries_and_rules_run_while_the_general_pool_is_full_and_rules_also_when_small_queries_fill_their_part() {
    let mut ledger = ledger();
    running(&mut ledger, ticket(0), 800).unwrap();
    ledger.enter(ticket(1), 500);
    assert_eq!(ledger.schedule(), []);
    assert!(running(&mut ledger, ticket(2), 13).is_none(), "not small");
    assert_eq!((3..20).filter_map(|sequence| running(&mut ledger, ticket(sequence), 10)).count(), 5);
    assert!(running(&mut ledger, Ticket { is_rule: true, ..ticket(20) }, 50).is_some());
    assert_eq!(ledger.used_bytes(), BUDGET);
}

#[test]
fn the_oldest_waiter_preempts_only_as_many_as_it_needs_and_is_not_overtaken() {
    let mut ledger = ledger();
    let [first, second, third] = [1, 2, 3].map(|sequence| running(&mut ledger, ticket(sequence), 150).unwrap());
    let oldest = ledger.enter(ticket(0), 450);
    assert_eq!(ledger.schedule(), [(third, Event::Preempted)]);
    assert_eq!(ledger.schedule(), []);
    assert!(!ledger.grow(first, 151) && !ledger.grow(second, 151));
    ledger.leave(third);
    assert_eq!(ledger.schedule(), [(oldest, Event::Granted)]);
}

#[test]
fn a_response_is_not_preempted_and_nobody_is_preempted_in_vain() {
    let mut ledger = ledger();
    let [response, other] = [1, 2].map(|sequence| running(&mut ledger, ticket(sequence), 200).unwrap());
    ledger.pin(response, 500);
    ledger.enter(ticket(0), 700);
    assert_eq!(ledger.schedule(), []);
    ledger.leave(response);
    assert_eq!(ledger.schedule(), [(other, Event::Preempted)]);
}

#[test]
fn a_full_node_aborts_the_largest_read_and_serves_small_ones_until_it_has_memory_again() {
    let mut ledger = ledger();
    let [small, large] = [(1, 100), (2, 200)].map(|(sequence, bytes)| running(&mut ledger, ticket(sequence), bytes).unwrap());
    assert_eq!(ledger.set_node_full(false), None);
    assert_eq!(ledger.set_node_full(true), Some(large));
    ledger.leave(large);
    assert!(!ledger.grow(small, 101));
    assert!(running(&mut ledger, ticket(3), 10).is_some());
    assert!(running(&mut ledger, Ticket { is_rule: true, ..ticket(4) }, 50).is_some());
    let again = ledger.enter(ticket(2), 200);
    assert_eq!(ledger.schedule(), []);
    ledger.set_node_full(false);
    assert_eq!(ledger.schedule(), [(again, Event::Granted)]);
}

#[test]
fn reads_yield_to_the_rest_of_the_node_and_wait_only_for_what_comes_back() {
    let mut ledger = ledger();
    let [older, younger] = [1, 2].map(|sequence| running(&mut ledger, ticket(sequence), 300).unwrap());
    assert_eq!(ledger.resize(BUDGET, BUDGET), []);
    assert_eq!(ledger.resize(BUDGET, 500), [younger]);
    ledger.leave(younger);
    assert!(!ledger.grow(older, 401) && running(&mut ledger, ticket(3), 10).is_some());
    ledger.leave(older);
    let waiter = ledger.enter(ticket(2), 800);
    assert_eq!(ledger.schedule(), []);
    // State has taken the memory for good, so the waiter gets what is left.
    assert_eq!(ledger.resize(500, 500), []);
    assert_eq!(ledger.schedule(), [(waiter, Event::Granted)]);
    assert_eq!(ledger.used_bytes(), 410);
}

/// The work of a query on one node.
#[derive(Clone, Debug, Default)]
struct Part {
    node: usize,
    /// What it needs in the end.
    peak: u64,
    /// What its next attempt starts with.
    start: u64,
    claim: Option<Key>,
    is_done: bool,
}

/// A root that holds half of its memory while it waits for fragments on other nodes, and then takes the rest and responds.
#[derive(Clone, Debug)]
struct Query {
    ticket: Ticket,
    root: Part,
    fragments: Vec<Part>,
}

struct Model {
    nodes: Vec<Ledger>,
}

impl Model {
    fn entry(&self, part: &Part) -> Option<Entry> {
        part.claim.map(|key| self.nodes[part.node].entries[&key])
    }

    fn release(&mut self, part: &mut Part) {
        if let Some(key) = part.claim.take() {
            self.nodes[part.node].leave(key);
        }
    }

    /// Takes one step towards holding `target`. Returns false if the part is blocked or has that much.
    fn advance(&mut self, ticket: Ticket, part: &mut Part, target: u64) -> bool {
        let (Some(key), Some(entry)) = (part.claim, self.entry(part)) else {
            part.claim = Some(self.nodes[part.node].enter(ticket, part.start));
            return true;
        };
        let ledger = &mut self.nodes[part.node];
        match entry.state {
            State::Aborted => {
                part.start = part.start.max(entry.bytes);
                self.release(part);
            }
            State::Running if entry.bytes < target => {
                let bytes = target.min(entry.bytes + 1 + target / 4);
                if !ledger.grow(key, bytes) {
                    part.start = ledger.capacity.after_refusal(bytes);
                    ledger.abort(key);
                }
            }
            State::Running | State::Waiting | State::Pinned => return false,
        }
        true
    }

    fn holds(&self, part: &Part, bytes: u64) -> bool {
        self.entry(part).is_some_and(|entry| entry.state == State::Running && entry.bytes >= bytes)
    }

    /// Returns false if the query is blocked or done.
    fn step(&mut self, query: &mut Query, choice: usize) -> bool {
        let Query { ticket, root, fragments } = query;
        let state = self.entry(root).map(|entry| entry.state);
        if root.is_done || state == Some(State::Pinned) {
            self.release(root);
            return !std::mem::replace(&mut root.is_done, true);
        }
        if state == Some(State::Aborted) {
            for fragment in fragments.iter_mut() {
                self.release(fragment);
                (fragment.is_done, fragment.start) = (false, 0);
            }
        }
        let (peak, count) = (root.peak, fragments.len());
        let target = if fragments.iter().all(|fragment| fragment.is_done) { peak } else { peak / 2 };
        if !self.holds(root, target) {
            return self.advance(*ticket, root, target);
        }
        if let Some(key) = root.claim.filter(|_| fragments.iter().all(|fragment| fragment.is_done)) {
            self.nodes[root.node].pin(key, peak / 2);
            return true;
        }
        (0..count).any(|offset| self.step_fragment(*ticket, &mut fragments[(choice + offset) % count]))
    }

    fn step_fragment(&mut self, ticket: Ticket, fragment: &mut Part) -> bool {
        let peak = fragment.peak;
        if self.holds(fragment, peak) {
            self.release(fragment);
            fragment.is_done = true;
            return true;
        }
        !fragment.is_done && self.advance(ticket, fragment, peak)
    }
}

fn queries() -> impl Strategy<Value = Vec<Query>> {
    let peak = || prop_oneof![1..=12_u64, 1..=800_u64, Just(800_u64)];
    let query = (0..NODES, peak(), prop::collection::vec((1..NODES, peak()), 0..4), 0..5_i64, any::<bool>());
    prop::collection::vec(query, 1..12).prop_map(|all| {
        let part = |node, peak| Part { node, peak, ..Part::default() };
        let mut queries = Vec::new();
        for (sequence, (node, peak, fragments, arrived_ms, is_rule)) in (0..).zip(all) {
            let fragments = fragments.into_iter().map(|(offset, peak)| part((node + offset) % NODES, peak)).collect();
            queries.push(Query {
                ticket: Ticket { arrived_ms, store: node as u64, sequence, is_rule, may_download: false },
                root: part(node, peak),
                fragments,
            });
        }
        queries
    })
}

proptest! {
    #[test]
    fn c16_queries_across_nodes_all_finish_within_the_budget_in_any_interleaving(
        mut queries in queries(),
        choices in prop::collection::vec(0..1000_usize, 1..200),
        loans in prop::collection::vec(0..BUDGET, 0..100),
    ) {
        let mut model = Model { nodes: (0..NODES).map(|_| ledger()).collect() };
        let count = queries.len();
        // The growing offset makes the schedule fair.
        for step in 0.. {
            if queries.iter().all(|query| query.root.is_done) {
                break;
            }
            prop_assert!(step < 100_000, "livelock: {:?}", model.nodes);
            let choice = choices[step % choices.len()] + step / choices.len();
            // Other work of the nodes takes memory for a while.
            let lent_bytes = loans.get(step).copied().unwrap_or(0);
            for node in &mut model.nodes {
                node.resize(BUDGET, BUDGET - lent_bytes);
                node.schedule();
            }
            let has_moved = (0..count).any(|offset| model.step(&mut queries[(choice + offset) % count], choice / count));
            prop_assert!(has_moved || lent_bytes > 0, "deadlock: {:?}", model.nodes);
            for node in &mut model.nodes {
                node.schedule();
                let held = node.entries.values().filter(|entry| entry.state != State::Waiting).map(|entry| entry.bytes).sum::<u64>();
                prop_assert!(held == node.used_bytes() && held <= BUDGET, "{:?}", node);
            }
        }
        prop_assert!(model.nodes.iter().all(|node| node.entries.is_empty() && node.used_bytes() == 0 && node.waiting() == 0));
    }
}
