//! Reads of many days take labels from the index, and skip the days without their series.

use super::import::float_imports;
use super::*;
use crate::view::Detail;
use model::MatchOp;

const DAYS: usize = 6;
const PODS: usize = 60;

type Found = Vec<(Labels, Vec<i64>, Vec<f64>)>;

/// Each pod exists for one day, except the first. Some lack a label, and one series is still in the head.
fn replica() -> Replica {
    let mut replica = Replica::new();
    replica.apply(entry::evict_idle(T0));
    for day in 0..DAYS {
        let row = |n: usize| {
            let (name, pod) = (format!("m{}", n % 3), n / 3);
            let (team, zone) = (["a", "b", ""][pod % 3], ["x", ""][pod % 2]);
            let pod = if pod == 0 { "first".to_owned() } else { format!("{day}-{pod}") };
            let labels = Labels::from_pairs([("__name__", name.as_str()), ("Zone", zone), ("job", "j"), ("pod", &pod), ("team", team)]);
            (labels, T0 - (10 - day as i64) * 24 * HOUR, (day * 1000 + n) as f64)
        };
        for entry in float_imports(T0, day as u128, &(0..3 * PODS).map(row).collect::<Vec<_>>()) {
            replica.apply(entry);
        }
    }
    replica.shard.checkpoint().unwrap();
    replica.apply(entry::evict_idle(T0));
    replica.shard.checkpoint().unwrap();
    assert_eq!(replica.shard.series_in_head(), 0);
    replica.write(T0, 99, &[(Labels::from_pairs([("__name__", "m1"), ("job", "j"), ("team", "c")]), T0, 1.0)]);
    replica.restart()
}

/// Reads in parts, as the threads of a query do, and returns only the labels `names`.
fn read(replica: &Replica, sets: &[Vec<Matcher>], names: &[String], is_partial: bool) -> Found {
    let (view, mut found) = (replica.shard.read_view(), Vec::new());
    let selection = view.selection(sets, TimeRange::ALL).unwrap();
    let detail = Detail { label_names: is_partial.then_some(names), ..Detail::default() };
    for first in (0..selection.series()).step_by(20) {
        view.select_part(&selection, first..first + 20, detail, |series| {
            let labels = series.labels.filtered(|name| names.iter().any(|wanted| wanted == name));
            found.push((labels, series.timestamps.to_vec(), series.values.to_vec()));
            ControlFlow::Continue(())
        })
        .unwrap();
    }
    found
}

#[test]
fn labels_from_the_index_are_those_of_the_records() {
    let replica = replica();
    let (equal, pods) = (Matcher::equal, Matcher::new("pod", MatchOp::Regex, ".-1.*").unwrap());
    for sets in [
        vec![vec![equal("__name__", "m1")]],
        vec![vec![equal("job", "j")]],
        vec![vec![equal("job", "j"), equal("team", "")]],
        vec![vec![equal("__name__", "m2"), pods]],
        vec![vec![equal("job", "j"), equal("team", "a")], vec![equal("job", "j"), equal("team", "b")]],
        vec![vec![equal("pod", "first")]],
    ] {
        for names in [&["__name__"][..], &["Zone", "__name__", "job", "none", "team"], &["__name__", "pod", "team"], &["team"]] {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            let expected = read(&replica, &sets, &names, false);
            assert!(!expected.is_empty());
            assert_eq!(read(&replica, &sets, &names, true), expected, "{sets:?} {names:?}");
        }
    }
}

#[test]
fn an_aggregation_reads_neither_the_records_of_its_series_nor_days_without_them() {
    let replica = replica();
    let before = replica.db.values_read();
    let found = read(&replica, &[vec![Matcher::equal("__name__", "m1")]], &["__name__".to_owned(), "team".to_owned()], true);
    assert_eq!(found.iter().map(|(_, times, _)| times.len()).sum::<usize>(), DAYS * PODS + 1);
    // Five pages of the index for each day, and about one group for each part. Reading each day for each part takes over 100 more.
    let values = replica.db.values_read() - before;
    assert!(values <= 12 * DAYS as u64, "{values} values were read");
}
