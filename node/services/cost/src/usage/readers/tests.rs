use super::*;
use metric_usage::analysis::matching;
use metric_usage::{Batch, Fact, Merge};

fn observed() -> Usage {
    Usage { observed_since_ms: Some(0), observation_ms: 10, ..Usage::default() }
}

fn add_rule(usage: &mut Usage, name: &str, expr: &str) {
    let mut analysis = Analysis::default();
    analysis.add(expr, 5);
    usage.add(Source::Rule, name, analysis);
}

fn names(readers: &[Reader]) -> Vec<&str> {
    readers.iter().map(|reader| reader.name.as_str()).collect()
}

#[test]
fn a_metric_has_the_readers_of_its_name_and_of_patterns() {
    let mut usage = observed();
    add_rule(&mut usage, "n/g/exact", "sum by (job) (a) + sum by (pod) ({__name__=~'a|b'} offset 1s)");
    add_rule(&mut usage, "n/g/pattern", "{__name__=~'a.*', __name__!='ab'}");
    add_rule(&mut usage, "n/g/broad", "{job='x'}");
    usage.add(Source::Keep, ".*", Analysis { demands: [(matching(".*"), Demand::ALL)].into(), unparsed: Vec::new() });
    let readers = usage.readers("a");
    assert_eq!(names(&readers), ["n/g/exact", "n/g/pattern", ".*"]);
    assert_eq!((readers[0].labels.clone(), readers[0].age_ms), (Some(["job", "le", "pod"].map(str::to_owned).into()), Some(1005)));
    assert_eq!(names(&usage.readers("ab")), [".*"]);
    assert_eq!(names(&usage.broad), ["n/g/broad"]);
}

#[test]
fn queries_are_one_reader_with_their_aggregations() {
    let fact = |names, age_ms, count| (Fact { names, demand: Demand { labels: None, age_ms: Some(age_ms) } }, count);
    let (exact, sum) = (|name: &str| Names::Exact(name.to_owned()), Names::Aggregate { metric: "a".to_owned(), expr: "sum(a)".to_owned() });
    let mut state = State::default();
    for (id, facts) in [(1, vec![fact(exact("old"), 1, 1)]), (2, vec![fact(exact("a"), 1, 3), fact(exact("a"), 7, 4), fact(sum, 1, 2)])] {
        let merge = Merge { store: 1, id: i64::unsigned_abs(id), batch: Batch { facts, has_loss: false }, expired_before_ms: 0 };
        state.apply(id * DAY_MS + 5, merge);
    }
    let mut usage = observed();
    usage.add_queries(state, 2 * DAY_MS, 3 * DAY_MS);
    let reader = Reader::new(Source::Query, "", Demand { labels: None, age_ms: Some(7) });
    assert_eq!(
        usage.readers("a"),
        [Reader { count: 7, last_read_ms: Some(2 * DAY_MS), aggregates: vec![("sum(a)".to_owned(), 2)], ..reader }]
    );
    assert_eq!([usage.requests("a"), usage.requests("old")], [(7, Some(2 * DAY_MS + 5)), (0, None)]);
}

#[test]
fn a_recording_rule_is_unread_only_after_the_observation() {
    let mut usage = observed();
    add_rule(&mut usage, "n/g/first", "x");
    add_rule(&mut usage, "n/g/second", "first or second");
    usage.recording_rules = ["first", "second"].map(|name| (format!("n/g/{name}"), name.to_owned())).into();
    assert!(usage.unread_rules(9, &BTreeSet::new()).is_empty() && usage.unread_rules(10, &["second"].into()).is_empty());
    assert_eq!(usage.unread_rules(10, &BTreeSet::new()), ["n/g/second"]);
}

#[test]
fn the_reader_of_one_part_needs_the_whole_histogram() {
    let usage = Usage::of_rule("rate(h_sum[3d]) + {__name__=~'.+_bucket'}");
    let is_needed = |name, days| usage.family_readers(name).iter().any(|reader| reader.needs_more_than(days));
    assert_eq!([is_needed("h_count", 0), is_needed("h", 2), is_needed("h_count", 4), is_needed("other", 0)], [true, true, false, false]);
}

#[test]
fn too_many_patterns_end_the_observation() {
    let mut usage = observed();
    let demands = (0..=PATTERNS_MAX).map(|number| (matching(&format!("m{number}_.*")), Demand::ALL)).collect();
    usage.add(Source::Dashboard, "d", Analysis { demands, unparsed: Vec::new() });
    assert_eq!((usage.observed_since_ms, usage.unparsed.len()), (None, 1));
}
