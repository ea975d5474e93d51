use super::*;
use proptest::prelude::*;

const RATE: Rate = Rate { per_second: 1000.0, burst: 5000.0 };

/// The leases of some nodes and those who lend: more than one where a leader does not know yet that it leads no more.
struct World {
    leases: Vec<Lease>,
    lenders: Vec<Lender>,
    now: Duration,
    passed: f64,
    questions: u32,
}

impl World {
    fn new(nodes: usize) -> Self {
        let leases = (0..nodes).map(|_| Lease::default()).collect();
        Self { leases, lenders: vec![Lender::default()], now: Duration::from_secs(100), passed: 0.0, questions: 0 }
    }

    /// A request of `wanted` samples at a node that reaches the leader of a term, or none.
    fn write(&mut self, node: usize, wanted: f64, leader: Option<(usize, u64)>) -> bool {
        let stores = self.leases.len();
        let lease = &mut self.leases[node];
        let mut verdict = lease.take(RATE, wanted, self.now);
        if verdict == Verdict::Ask {
            self.questions += 1;
            let asked = lease.ask(node as u64, wanted, self.now);
            verdict = if let Some((lender, term)) = leader {
                let answer = self.lenders[lender].lend(term, "w", RATE, asked, self.now);
                lease.heard(answer, RATE, wanted, self.now)
            } else {
                lease.unheard(RATE, asked.left, stores, self.now);
                lease.take(RATE, wanted, self.now)
            };
        }
        let is_let_in = verdict == Verdict::LetIn;
        self.passed += if is_let_in { wanted } else { 0.0 };
        is_let_in
    }

    fn pass(&mut self, time_ms: u64) {
        self.now += Duration::from_millis(time_ms);
    }
}

#[test]
fn c9_what_is_within_the_rate_is_never_refused_however_it_is_spread() {
    let mut world = World::new(3);
    // 950 a second, now through one node, now through another, now in pieces that take a second's worth.
    for round in 0u64..2000 {
        let node = if round % 400 < 200 { 0 } else { (round % 3) as usize };
        assert!(world.write(node, 95.0, Some((0, 1))), "round {round}");
        world.pass(100);
        if round % 100 == 99 {
            world.pass(1000);
            assert!(world.write(2, 950.0, Some((0, 1))), "round {round}");
        }
    }
}

#[test]
fn c9_a_flood_is_refused_without_a_question_for_each_request_and_the_rate_goes_on() {
    let mut world = World::new(3);
    for n in 0..60_000u64 {
        world.write((n % 3) as usize, 100.0, Some((0, 1)));
        world.pass(1);
    }
    let most = RATE.burst + 60.0 * RATE.per_second;
    assert!(world.passed <= most + 100.0 && world.passed > 0.95 * most, "{} of {most}", world.passed);
    assert!(world.questions < 3000, "{} questions", world.questions);
}

#[test]
fn c9_nodes_that_reach_no_leader_keep_their_part_and_all_together_stay_below_twice_the_rate() {
    let mut world = World::new(3);
    for _ in 0..10_000 {
        for node in 0..3 {
            world.write(node, 10.0, Some((0, 1)));
        }
        world.pass(1);
    }
    world.passed = 0.0;
    for _ in 0..20_000 {
        world.write(0, 10.0, None);
        for node in 1..3 {
            world.write(node, 10.0, Some((0, 1)));
        }
        world.pass(1);
    }
    let rate = world.passed / 20.0;
    assert!(rate > 0.95 * RATE.per_second && rate < 1.6 * RATE.per_second, "{rate} a second");
}

#[test]
fn c9_a_new_leader_goes_on_from_what_the_last_one_had_left() {
    let mut world = World::new(3);
    while world.write(0, 100.0, Some((0, 1))) {}
    assert!(world.passed >= RATE.burst);
    world.lenders.push(Lender::default());
    world.pass(1000);
    let before = world.passed;
    for _ in 0..100 {
        world.write(0, 100.0, Some((1, 2)));
    }
    let after = world.passed - before;
    assert!((900.0..=1100.0).contains(&after), "{after} after a second, not another burst");
}

#[test]
fn c9_who_is_within_the_rate_is_not_refused_while_nobody_leads() {
    let mut world = World::new(3);
    for round in 0..700 {
        let leader = (round < 600).then_some((0, 1));
        assert!(world.write(0, 85.0, leader) && world.write(1, 10.0, leader), "round {round}");
        world.pass(100);
    }
}

#[test]
fn c10_a_pair_of_senders_takes_no_more_of_the_rate_than_one() {
    let mut world = World::new(2);
    for round in 0..600 {
        for node in 0..2 {
            assert!(world.write(node, 90.0, Some((0, 1))), "round {round}, node {node}");
        }
        // It comes from the one that is not followed.
        world.leases[1].put_back(90.0);
        world.pass(100);
    }
}

#[test]
fn a_question_that_is_given_up_gives_nothing_away() {
    let mut lease = Lease::default();
    let answer = Answer { granted: 500.0, level: 0.0, part: 1.0 };
    assert_eq!(lease.heard(answer, RATE, 100.0, Duration::from_secs(1)), Verdict::LetIn);
    let later = Duration::from_secs(3);
    assert_eq!(lease.ask(0, 900.0, later).left, 400.0);
    assert_eq!(lease.ask(0, 900.0, later).left, 0.0, "it went back once");
}

proptest! {
    #[test]
    fn c9_never_more_is_let_in_than_the_rate_and_a_burst_allow(
        writes in prop::collection::vec((0usize..3, 0u64..400, 1u32..800), 1..400),
    ) {
        let mut world = World::new(3);
        let began = world.now;
        for (node, pause, samples) in writes {
            world.write(node, f64::from(samples), Some((0, 1)));
            world.pass(pause);
        }
        let most = RATE.burst + (world.now - began).as_secs_f64() * RATE.per_second;
        prop_assert!(world.passed <= most + 1e-6, "{} of {most}", world.passed);
    }
}

proptest! {
    /// A flood at three nodes, beside rules that ask for a share of the rate.
    #[test]
    fn c9_rules_within_the_rate_are_not_refused_beside_a_flood_and_both_keep_the_rate(share in 0.1f64..3.0, has_leader: bool) {
        let mut world = World::new(3);
        let leader = has_leader.then_some((0, 1));
        let wanted = RATE.per_second * share / 10.0;
        for round in 0..1200 {
            (0..30).for_each(|request| _ = world.write(request % 3, 10.0, leader));
            let node = round % 3;
            if !world.write(node, wanted, leader) {
                let has_borrowed = world.leases[node].borrow(RATE, wanted, world.now);
                world.passed += if has_borrowed { wanted } else { 0.0 };
                prop_assert!(has_borrowed || share > 0.9, "round {round}");
            }
            world.pass(100);
        }
        prop_assert!(world.passed <= 120.0 * RATE.per_second + 3.0 * RATE.burst, "{}", world.passed);
    }
}
