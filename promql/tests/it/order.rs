//! The order of the series in the result of an instant query.

use crate::harness::{over_the_wire, placed};
use model::Labels;
use promql::{Budget, Distributed, MemorySource, Options, Plan, QueryParams, RawSeries, Value, parse_with};

/// `m` has the pods a to e with the values 2, 5, 1, 4 and 3. `n` has the pods b, c, f and g. `one` has no pod.
fn series() -> Vec<RawSeries> {
    let one = |labels: &[(&str, &str)], value| RawSeries::floats(Labels::from_pairs(labels.iter().copied()), vec![0], vec![value]);
    let m = [("a", 2.0), ("b", 5.0), ("c", 1.0), ("d", 4.0), ("e", 3.0)].map(|(pod, v)| one(&[("__name__", "m"), ("pod", pod)], v));
    let n = [("b", 1.0), ("c", 2.0), ("f", 3.0), ("g", 4.0)].map(|(pod, v)| one(&[("__name__", "n"), ("pod", pod)], v));
    let buckets = [("x", 1.0), ("y", 3.0), ("z", 2.0)].map(|(le, v)| one(&[("__name__", "buckets"), ("le", le)], v));
    [&m[..], &n, &buckets, &[one(&[("__name__", "one")], 1.0)]].concat()
}

fn assert_orders(cases: &[(&str, &str)]) {
    let (series, budget) = (series(), Budget::default());
    for ((query, expected), delayed_name_removal) in cases.iter().flat_map(|case| [(case, false), (case, true)]) {
        let params = QueryParams { delayed_name_removal, ..QueryParams::instant(0) };
        let plan = Plan::new(&parse_with(query, Options::ALL).expect(query), params).expect(query);
        let unsplit = Distributed::raw(plan.clone()).evaluate(query, &[&MemorySource::new(series.clone())], &budget);
        let distributed = Distributed::new(plan);
        let sharded = [1, 2, 3, 7].map(|shards| over_the_wire(&distributed, query, &placed(&series, shards, 42), &budget));
        for answer in sharded.into_iter().chain([unsplit]) {
            let Value::Vector { samples, .. } = answer.expect(query).value else { panic!("{query} is a vector") };
            let order: String = samples.iter().filter_map(|s| s.labels.get("pod").or(s.labels.get("le"))).collect();
            assert_eq!(order, *expected, "{query}");
        }
    }
}

#[test]
fn functions_keep_the_order() {
    assert_orders(&[
        (r#"label_replace(sort_desc(m), "a", "b", "", "")"#, "bdeac"),
        (r#"label_join(sort(m), "a", "-", "pod")"#, "caedb"),
        (r#"label_replace(topk(3, m), "a", "b", "", "")"#, "bde"),
        ("round(-bottomk(3, m))", "cae"),
        (r#"timestamp(sort_by_label_desc(m, "pod"))"#, "edcba"),
        ("sort(sort_desc(m) * 0)", "bdeac"),
        (r#"histogram_quantile(0.5, label_replace(sort_desc(m), "le", "+Inf", "", ""))"#, "bdeac"),
    ]);
}

#[test]
fn binary_operators_keep_the_order_of_the_many_side() {
    assert_orders(&[
        ("2 * sort_desc(m) > 2", "bdea"),
        ("sort_desc(m) + m", "bdeac"),
        ("m + sort_desc(m)", "abcde"),
        ("sort_desc(m) * on () group_left one", "bdeac"),
        ("one * on () group_right sort_desc(m)", "bdeac"),
        ("sort_desc(m) + fill_right (0) n", "bdeac"),
        ("sort(m) + fill (0) sort_desc(n)", "caedbgf"),
    ]);
}

#[test]
fn set_operators_keep_the_order() {
    assert_orders(&[
        ("sort(m) and n", "cb"),
        ("sort_desc(m) unless n", "dea"),
        ("sort_desc(m) or n", "bdeacfg"),
        ("n or sort_desc(m)", "bcfgdea"),
        ("sort(m) > 3 or sort_desc(m)", "dbeac"),
    ]);
}

#[test]
fn aggregations_order_groups_by_their_first_series() {
    assert_orders(&[
        ("sum by (pod) (sort_desc(m))", "bdeac"),
        ("quantile by (pod) (0.5, sort(m))", "caedb"),
        ("max by (pod) (sort(m) > 1 or sort(n))", "aedbcfg"),
        ("topk by (pod) (1, sort_desc(m))", "bdeac"),
        ("limitk(2, sort(m))", "ca"),
        ("topk(1, sort_desc(m) * 0)", "b"),
        ("topk without (le) (3, buckets)", "yzx"),
        ("bottomk without (le) (2, buckets) * 2", "xz"),
    ]);
}
