use super::*;
use meta::quotas::Quotas;
use meta::state::GenerationRecord;
use meta::testing;
use storage::shard::desk::unlimited;

const W: &str = "w";
const SHARDS: u32 = 3;

/// A workspace and its shards, as far as they count series; each takes budgets over a round after they were planned.
struct World {
    workspace: WorkspaceRecord,
    told: BTreeMap<u64, Told>,
    entries: u32,
}

impl World {
    fn new(quotas: Quotas, label_set_limits: Vec<LabelSetLimit>) -> Self {
        let mut state = testing::founded(&["", "", ""]);
        testing::workspace(&mut state, W, SHARDS);
        let mut workspace = state.workspaces[W].clone();
        (workspace.quotas, workspace.service.label_set_limits) = (quotas, label_set_limits);
        let used = BudgetUse { budgets: unlimited(), ..BudgetUse::default() };
        let told = workspace.current_shards().iter().map(|shard| (*shard, Told { used: used.clone(), ..Told::default() })).collect();
        Self { workspace, told, entries: 0 }
    }

    fn settle(&mut self) {
        for _ in 0..100 {
            let planned = plan(&self.workspace, &self.told, 1000);
            if planned.is_empty() {
                return;
            }
            for (shard, budgets) in planned {
                let told = self.told.get_mut(&shard).unwrap();
                assert_eq!(budgets.version, told.used.budgets.version + 1);
                told.used.label_sets.resize(budgets.label_sets.len(), 0);
                for metric in budgets.metrics.keys() {
                    told.used.metrics.entry(*metric).or_default();
                }
                told.used.budgets = budgets;
                self.entries += 1;
            }
        }
        panic!("budgets never settle");
    }

    fn shares(&self, of: impl Fn(&Budgets) -> u64) -> Vec<u64> {
        self.told.values().map(|told| of(&told.used.budgets)).collect()
    }
}

fn share(budget: Option<Budget>) -> u64 {
    budget.map_or(u64::MAX, |budget| budget.share)
}

#[test]
fn c9_a_limit_is_split_over_the_shards_and_follows_what_they_use() {
    let mut world = World::new(Quotas { max_series: Some(300), ..Quotas::default() }, Vec::new());
    world.settle();
    assert_eq!(world.shares(|budgets| share(budgets.series)), [100, 100, 100]);
    let entries = world.entries;
    world.settle();
    assert_eq!(world.entries, entries, "what is in force is not told again");
    world.told.values_mut().next().unwrap().used.series = 100;
    world.settle();
    let shares = world.shares(|budgets| share(budgets.series));
    assert!(shares[0] > 160 && shares.iter().sum::<u64>() <= 300, "{shares:?}");
    world.workspace.quotas = Quotas::default();
    world.settle();
    assert!(world.told.values().all(|told| Budgets { version: 1, ..told.used.budgets.clone() } == unlimited()), "no limit is none");
}

#[test]
fn c9_what_a_shard_may_have_taken_over_by_now_is_given_to_no_other() {
    const LIMIT: u64 = 300;
    for late in 0..12 {
        let mut world = World::new(Quotas { max_series: Some(LIMIT), ..Quotas::default() }, Vec::new());
        world.settle();
        let mut watch = Watch::default();
        for round in 0..40 {
            let handed = watch.wanted.remove(W).unwrap_or_default();
            // Shards tell what they use before they take over what came with the question.
            world.told.iter().for_each(|(shard, told)| note(&mut watch.told, *shard, told.clone()));
            watch.plan(&world.workspace, 1000);
            for (shard, budgets) in handed {
                let used = &mut world.told.get_mut(&shard).unwrap().used;
                if budgets.version > used.budgets.version {
                    used.budgets = budgets;
                }
            }
            let shares = world.shares(|budgets| share(budgets.series));
            assert!(shares.iter().sum::<u64>() <= LIMIT, "{shares:?} in round {round}, late {late}");
            // The first shard begins all the series it may from the beginning, the others a little later.
            for told in world.told.values_mut().take(if round < late { 1 } else { 3 }) {
                told.used.series = told.used.series.max(share(told.used.budgets.series));
            }
        }
        assert_eq!(world.told.values().map(|told| told.used.series).sum::<u64>(), LIMIT, "all of it can be used");
    }
}

#[test]
fn a_limit_below_the_number_of_shards_can_be_used_wherever_its_series_lie() {
    let set = LabelSetLimit { label_set: BTreeMap::from([("team".to_owned(), "a".to_owned())]), max_series: Some(1) };
    let mut world = World::new(Quotas { max_series: Some(2), ..Quotas::default() }, vec![set]);
    world.settle();
    assert_eq!(world.shares(|budgets| share(budgets.series)), [1, 1, 1]);
    assert_eq!(world.shares(|budgets| share(budgets.label_sets[0].budget)), [1, 1, 1]);
}

#[test]
fn c9_a_metric_that_is_near_its_limit_gets_shares_of_its_own() {
    let mut world = World::new(Quotas { max_series_per_metric: Some(90), ..Quotas::default() }, Vec::new());
    world.settle();
    assert_eq!(world.shares(|budgets| share(budgets.metric)), [30, 30, 30]);
    world.told.values_mut().next().unwrap().used.metrics.insert(7, 30);
    world.settle();
    let shares = world.shares(|budgets| budgets.metrics.get(&7).copied().unwrap_or(0));
    assert!(shares[0] >= 50 && shares.iter().sum::<u64>() <= 90, "{shares:?}");
}

#[test]
fn label_sets_are_limited_or_only_counted() {
    let set = |value: &str, max_series| LabelSetLimit { label_set: BTreeMap::from([("team".to_owned(), value.to_owned())]), max_series };
    let mut world = World::new(Quotas::default(), vec![set("a", Some(30)), set("b", None)]);
    world.settle();
    assert_eq!(world.shares(|budgets| share(budgets.label_sets[0].budget)), [10, 10, 10]);
    assert!(world.told.values().all(|told| told.used.budgets.label_sets[1].budget.is_none()));
    assert_eq!(world.told.values().next().unwrap().used.budgets.label_sets[1].matchers, [Matcher::equal("team", "b")]);
}

#[test]
fn c8_shards_that_get_series_of_others_have_room_for_them_before_they_come() {
    let mut world = World::new(Quotas { max_series: Some(300), max_series_per_metric: Some(90), ..Quotas::default() }, Vec::new());
    world.told.values_mut().for_each(|told| told.used.series = 100);
    world.settle();
    let mut shards = world.workspace.current_shards().to_vec();
    shards.push(99);
    world.workspace.generations.push(GenerationRecord { generation: 2, rev: 2, from_ms: 1500, shards });
    assert!(plan(&world.workspace, &world.told, 1000).is_empty(), "the new shard has not told");
    world.told.values_mut().for_each(|told| told.leaving = BTreeMap::from([(99, 25)]));
    world.told.insert(99, Told { used: BudgetUse { budgets: unlimited(), ..BudgetUse::default() }, ..Told::default() });
    world.settle();
    let budgets = &world.told[&99].used.budgets;
    assert_eq!((share(budgets.series), share(budgets.metric)), (75, 90));
    assert_eq!(world.shares(|budgets| share(budgets.series))[..3], [100, 100, 100], "until then they are where they were");
}

#[test]
fn c8_series_count_once_at_the_start_of_a_generation_whether_or_not_their_shards_have_counted_again() {
    for (series, departing) in [(100, 25), (75, 0)] {
        let mut world = World::new(Quotas { max_series: Some(300), ..Quotas::default() }, Vec::new());
        world.settle();
        let shards = [world.workspace.current_shards(), &[99]].concat();
        let generation = GenerationRecord { generation: 2, rev: 2, from_ms: 1500, shards };
        let version = first_version(&generation);
        world.workspace.generations.push(generation);
        for (shard, told) in &mut world.told {
            (told.used.series, told.departing, told.leaving) = (series, departing, BTreeMap::from([(*shard, 75), (99, 25)]));
        }
        let used = BudgetUse { budgets: unlimited(), series: 5, ..BudgetUse::default() };
        world.told.insert(99, Told { used, awaited: 70, ..Told::default() });
        let planned: Vec<_> = plan(&world.workspace, &world.told, 1500).values().map(|new| (new.version, share(new.series))).collect();
        assert_eq!(planned, [(version, 75); 4]);
    }
}

#[test]
fn a_replica_that_led_before_takes_nothing_back() {
    let told = |version, series| {
        let used = BudgetUse { budgets: Budgets { version, ..unlimited() }, series, ..BudgetUse::default() };
        Told { used, ..Told::default() }
    };
    let mut known = BTreeMap::new();
    for (version, series) in [(3, 10), (2, 99), (3, 11)] {
        note(&mut known, 7, told(version, series));
    }
    assert_eq!((known[&7].used.budgets.version, known[&7].used.series), (3, 11));
}
