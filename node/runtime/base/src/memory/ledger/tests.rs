use super::*;
use crate::memory::budget::Budget;
use proptest::prelude::*;

const MIB: u64 = 1 << 20;
const GRANTED: [Class; 6] = [Class::Series, Class::ScrapedSeries, Class::Alerts, Class::LargeWrite, Class::Reads, Class::SeriesCache];

fn is_state(class: &Class) -> bool {
    class.rank() == Rank::State
}

/// Takes what the limit allows. The classes that can give memory back then do so, the first to be refused last.
fn ask(ledger: &mut Ledger, class: Class, bytes: u64) {
    ledger.set_held(class, bytes.min(ledger.limit(class)));
    for class in [Class::LargeWrite, Class::Reads, Class::SeriesCache] {
        ledger.set_held(class, ledger.held(class).min(ledger.limit(class)));
    }
}

fn nodes() -> impl Strategy<Value = Ledger> {
    let machine_mib = prop_oneof![256..4096_u64, 4096..1_u64 << 20];
    (machine_mib, any::<bool>()).prop_map(|(mib, scrapes)| Budget::by_default(mib * MIB, scrapes).ledger())
}

/// Each step has a class and thousandths of the total.
fn steps<const N: usize>(classes: [Class; N]) -> impl Strategy<Value = Vec<(Class, u64)>> {
    prop::collection::vec((prop::sample::select(classes.to_vec()), prop_oneof![0..100_u64, 0..1000_u64]), 1..60)
}

proptest! {
    #[test]
    fn c16_grants_stay_within_the_total_and_no_state_loses_its_room(mut ledger in nodes(), steps in steps(GRANTED)) {
        for (class, part) in steps {
            let bytes = ledger.total / 1000 * part;
            ask(&mut ledger, class, bytes);
            prop_assert!(ledger.held(class) >= bytes.min(ledger.bounds(class).floor), "{class:?} lacks its floor: {ledger:?}");
            prop_assert!(Class::ALL.map(|class| ledger.held(class)).iter().sum::<u64>() <= ledger.total, "{ledger:?}");
            for class in Class::ALL.into_iter().filter(is_state) {
                prop_assert!(ledger.limit(class) >= ledger.held(class), "{class:?} is overrun: {ledger:?}");
            }
        }
    }

    #[test]
    fn c16_the_room_of_state_never_depends_on_reads_writes_or_work(mut ledger in nodes(), steps in steps(Class::ALL)) {
        let mut idle = ledger.clone();
        for (class, part) in steps.into_iter().filter(|(class, _)| *class != Class::Buffers) {
            let bytes = ledger.total / 1000 * part;
            ledger.set_held(class, bytes);
            if is_state(&class) {
                idle.set_held(class, bytes);
            }
            for class in Class::ALL {
                prop_assert!(ledger.limit(class) >= ledger.bounds(class).floor);
                prop_assert!(!is_state(&class) || ledger.limit(class) == idle.limit(class), "{class:?}: {ledger:?}");
            }
            // So a read that waits needs only work to end.
            prop_assert_eq!(ledger.lasting_limit(Class::Reads), idle.limit(Class::Reads));
        }
    }
}

#[test]
fn c16_series_borrow_two_and_a_half_times_their_floor_and_the_others_keep_theirs() {
    for (mib, scrapes) in [(2048, false), (2048, true), (65_536, false), (65_536, true)] {
        let mut ledger = Budget::by_default(mib * MIB, scrapes).ledger();
        assert!(ledger.limit(Class::Series) * 2 >= ledger.bounds(Class::Series).floor * 5, "{ledger:?}");
        ask(&mut ledger, Class::Series, u64::MAX);
        assert!(ledger.limit(Class::Alerts) >= mib * MIB / 16 && ledger.limit(Class::Reads) >= mib * MIB / 3, "{ledger:?}");
        assert!(!scrapes || ledger.limit(Class::ScrapedSeries) >= mib * MIB / 8, "{ledger:?}");
    }
}

#[test]
fn c16_beside_series_at_their_floor_each_class_gets_its_ceiling() {
    for (mib, scrapes) in [(512, false), (2048, false), (2048, true), (65_536, true)] {
        let mut ledger = Budget::by_default(mib * MIB, scrapes).ledger();
        ledger.set_held(Class::Series, ledger.bounds(Class::Series).floor);
        for class in [Class::ScrapedSeries, Class::Alerts, Class::Reads] {
            assert_eq!(ledger.limit(class), ledger.bounds(class).ceiling, "{class:?} on {mib} MiB");
        }
    }
}

#[test]
fn settings_keep_their_meaning() {
    let default = Budget::by_default(2048 * MIB, false);
    let ledger = Budget { is_storage_set: true, ..default }.ledger();
    assert_eq!(ledger.limit(Class::Series), default.shares.heads);
    let mut ledger = Budget { is_query_set: true, query_bytes: 1024 * MIB, ..default }.ledger();
    ask(&mut ledger, Class::Series, u64::MAX);
    assert!(ledger.held(Class::Series) > default.shares.heads);
    assert_eq!(ledger.limit(Class::Reads), 1024 * MIB);
    let ledger = Budget { is_query_set: true, query_bytes: 4096 * MIB, ..default }.ledger();
    assert_eq!(ledger.limit(Class::Reads), 4096 * MIB, "the operator knows better than the machine");
}
