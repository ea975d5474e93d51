use super::*;
use proptest::collection::vec;
use proptest::prelude::*;

const POOL_BYTES: usize = 256 << 10;

fn charged_target(pool: &NodeMemory) -> Target {
    let mut target = Target::new(SampleRules::default());
    target.series.memory = Arc::new(TargetMemory::new(pool));
    target
}

fn body(numbers: std::ops::Range<usize>) -> String {
    numbers.map(|number| format!("m{{n=\"{number}\"}} 1\n")).collect()
}

#[test]
fn c16_a_target_that_does_not_fit_is_down_ends_its_series_and_gives_its_memory_back() {
    let pool = NodeMemory::with_limits(POOL_BYTES as u64);
    let mut target = charged_target(&pool);
    target.text(&body(0..1000));
    let (batch, error) = target.scrape(body(0..5000), Protocol::Text0);
    assert!(
        error
            .unwrap()
            .without_body()
            .ends_with("(262144 bytes for all targets); reduce its series, or raise the node's memory, or --storage.memory if that is set")
    );
    assert!(reports(&batch).starts_with("0 "));
    assert_eq!(samples(&batch).iter().filter(|line| line.contains("stale")).count(), 1000);
    target.error(&body(0..5000));
    assert_eq!(charged_target(&pool).text(&body(0..1200)).len(), 1200);
}

#[test]
fn c16_slices_have_each_row_once_and_a_bounded_size() {
    let mut target = Target::new(SampleRules::default());
    let padding = "p".repeat(2000);
    let line = |number: usize| format!("h_bucket{{le=\"{}\",n=\"{}\",padding=\"{padding}\"}} 1\n", number % 7, number / 7);
    let (batch, _) = target.scrape((0..5000).map(line).collect::<String>(), Protocol::Text0);
    let generation = Generation { generation: 1, rev: 1, from_ms: i64::MIN, shards: vec![ShardId(1)] };
    let admit = AdmitLimits::new(0);
    let generations = GenerationList::new(vec![generation]).unwrap();
    let mut lines = Vec::new();
    let mut start = 0;
    while start < batch.rows.len() {
        let slice = batch.slice_from(start, usize::MAX);
        let request = batch.split_slice(&slice, &SplitRules::new(&admit, &generations, HASH_KEY), true).unwrap();
        assert!(request.bytes() <= batch.split_bytes(&slice, true) && request.bytes() < 5 << 20);
        assert_eq!(start % 7, 0, "a histogram stays whole");
        lines.extend(render(&request));
        start = slice.rows.end;
    }
    assert_eq!(lines, render(&split(&batch, 1, true)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn c16_targets_stay_within_the_pool_and_only_one_that_changes_is_refused(
        scrapes in vec((0..6usize, prop::option::of((0..2000usize, 0..2000usize))), 1..40),
    ) {
        let pool = NodeMemory::with_limits(POOL_BYTES as u64);
        let mut targets: Vec<Target> = (0..6).map(|_| charged_target(&pool)).collect();
        let mut bodies = vec![String::new(); targets.len()];
        let mut are_up = vec![true; targets.len()];
        for (number, change) in scrapes {
            if let Some((first, count)) = change {
                bodies[number] = body(first..first + count);
            }
            let (batch, error) = targets[number].scrape(&bodies[number], Protocol::Text0);
            prop_assert!(error.as_ref().is_none_or(|error| error.is_out_of_memory() && (change.is_some() || !are_up[number])), "{error:?}");
            are_up[number] = error.is_none();
            let catalogs: usize = targets.iter().map(|target| target.series.catalog.bytes).sum();
            prop_assert!(catalogs + batch.sample_bytes() <= POOL_BYTES);
            prop_assert_eq!(charged_target(&pool).scrape(body(0..5), Protocol::Text0).1, None, "a small target still fits");
        }
    }
}
