use super::*;
use model::Labels;
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

struct Model {
    series: Vec<Labels>,
    all: RoaringBitmap,
}

impl Source for Model {
    type Error = Infallible;

    fn all(&self) -> &RoaringBitmap {
        &self.all
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        ["x", "y"].into_iter()
    }

    fn value_count(&self, name: &str) -> u64 {
        self.series.iter().filter_map(|labels| labels.get(name)).collect::<BTreeSet<_>>().len() as u64
    }

    fn visit(&self, name: &str, values: Values<'_>, visit: Visit<'_>) -> Result<(), Infallible> {
        let mut by_value: BTreeMap<&str, Vec<u32>> = BTreeMap::new();
        for (sid, labels) in (0u32..).zip(&self.series) {
            labels.get(name).into_iter().for_each(|value| by_value.entry(value).or_default().push(sid));
        }
        let is_meant = |value: &str| match values {
            Values::One(one) => value == one,
            Values::Where { prefix, keep } => value.starts_with(prefix) && keep(value),
        };
        let _ = by_value.into_iter().filter(|(value, _)| is_meant(value)).try_for_each(|(value, sids)| {
            if sids.len() % 2 == 0 {
                visit(value, Postings::Bitmap(&sids.into_iter().collect()))
            } else {
                visit(value, Postings::Listed(&sids))
            }
        });
        Ok(())
    }

    fn texts(&self, name: &str, visit: &mut dyn FnMut(&str) -> ControlFlow<()>) -> Result<(), Infallible> {
        self.visit(name, Values::ALL, &mut |value, _| visit(value))
    }

    fn len_of(&self, _: &Matcher) -> Option<u64> {
        None
    }
}

proptest! {
    #[test]
    fn selection_is_what_every_matcher_accepts(
        series in vec((0u8..4, 0u8..4), 0..20),
        matchers in vec((0usize..3, 0usize..4, 0usize..14), 0..4),
    ) {
        let value = |n: u8| ["", "a", "b", "ab"][usize::from(n)];
        let labels: Vec<Labels> = series.iter().map(|(x, y)| Labels::from_pairs([("x", value(*x)), ("y", value(*y))])).collect();
        let source = Model { all: (0..labels.len() as u32).collect(), series: labels };
        let matchers: Vec<Matcher> = matchers
            .iter()
            .map(|(name, op, pattern)| {
                let op = [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex][*op];
                Matcher::new(["x", "y", "z"][*name], op, ["", "a", "b", "a|b", "a|", ".*", ".+", "a.*", "ab|zz", "(a|b)", "(?:ab|c\\.d)", ".*.*", "(.+).*", ".*b"][*pattern]).unwrap()
            })
            .collect();
        let found: Vec<u32> = select(&source, &matchers).unwrap().iter().collect();
        let expected: Vec<u32> = (0u32..)
            .zip(&source.series)
            .filter(|(_, labels)| matchers.iter().all(|m| m.matches_labels(labels)))
            .map(|(sid, _)| sid)
            .collect();
        prop_assert_eq!(found, expected.clone());
        let (rough, unchecked) = select_roughly(&source, &matchers).unwrap();
        let is_selected = |sid: &u32| unchecked.iter().all(|m| m.matches_labels(&source.series[*sid as usize]));
        prop_assert_eq!(rough.iter().filter(is_selected).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn a_large_set_selects_the_same_by_scan_and_by_look_ups() {
    let members: Vec<String> = (0..300).map(|i| format!("pod-{}", 2 * i)).collect();
    for values in [500, 5_000] {
        let series = (0..values).map(|i| Labels::from_pairs([("x", format!("pod-{i}").as_str())])).collect();
        let source = Model { all: (0..values).collect(), series };
        let found = |op| select(&source, &[Matcher::new("x", op, members.join("|")).unwrap()]).unwrap();
        let expected: RoaringBitmap = (0..values.min(600)).step_by(2).collect();
        assert_eq!(found(MatchOp::Regex), expected);
        assert_eq!(found(MatchOp::NotRegex), &source.all - expected);
    }
}

/// Runs and evenly spaced IDs around the border of two containers, in every kind of container.
fn spaced_ids() -> impl Strategy<Value = RoaringBitmap> {
    let count = prop_oneof![20 => 0..60_usize, 1 => Just(5000_usize)];
    (vec((65_200..65_800_u32, 1..5_usize, count), 0..4), any::<bool>()).prop_map(|(pieces, has_runs)| {
        let mut ids: RoaringBitmap = pieces.into_iter().flat_map(|(first, step, count)| (first..).step_by(step).take(count)).collect();
        if has_runs {
            ids.optimize();
        }
        ids
    })
}

proptest! {
    #[test]
    fn postings_find_exactly_the_series_that_they_share(left in spaced_ids(), right in spaced_ids()) {
        let shared: Vec<u32> = left.iter().filter(|sid| right.contains(*sid)).collect();
        prop_assert_eq!(Postings::Bitmap(&left).intersects(&right), !shared.is_empty());
        let mut visited = Vec::new();
        Postings::Bitmap(&left).any_in(Some(&right), |sid| {
            visited.push(sid);
            false
        });
        prop_assert_eq!(visited, shared);
    }
}
