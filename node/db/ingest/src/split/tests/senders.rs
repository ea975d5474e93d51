//! Rules, and senders of the same series: what is recognised goes where it went when it was read.

use super::*;
use crate::split::{Contents, RELABEL};
use crate::tests::relabel::any_rules;
use crate::tests::wire::{Metadata2, Request2, Sample as Sample2, Series2};
use proptest::collection::vec;
use relabel::Relabel;
use relabel::RelabelRule;

fn rules(yaml: &str) -> Relabel {
    Relabel::new(&yaml::from_slice::<Vec<RelabelRule>>(yaml.as_bytes()).unwrap()).unwrap()
}

/// Everything about a split but whether rows have labels.
fn seen(request: &SplitRequest) -> Vec<String> {
    let SplitRequest { rejected, discarded, dropped, samples, metadata, series, .. } = request;
    let mut all = vec![format!("{rejected:?} {discarded:?} {dropped:?} {samples} {metadata} {series}")];
    for part in &request.parts {
        all.push(format!("{} {} {:?} {} {}", part.shard, part.generation, part.twin, part.row_count, part.sample_count));
        let mut rows = Rows::new(&part.rows);
        for row in rows.by_ref().map(Result::unwrap) {
            all.push(format!("{} {:x} {:x} {:?}", row.ordinal, row.fp128, row.placement, row.samples().collect::<Vec<_>>()));
        }
        all.push(format!("{:?}", rows.into_metadata()));
    }
    all
}

type Written = Vec<(usize, Option<usize>, Option<usize>, usize, i64)>;

/// Series of several metrics, clusters and replicas, some with a sample that is too old.
fn bodies(written: &Written) -> [(Version, Vec<u8>); 2] {
    let (names, clusters, replicas, jobs) = (["m1", "m2", "m7", "a"], ["eu", "b", "us"], ["a", "b"], ["x", "y", "long"]);
    let labels = |(name, cluster, replica, job, _): &(usize, Option<usize>, Option<usize>, usize, i64)| {
        let mut labels = vec![("__name__", names[*name]), ("job", jobs[*job])];
        labels.extend(cluster.map(|at| ("cluster", clusters[at])));
        labels.extend(replica.map(|at| ("__replica__", replicas[at])));
        labels.sort_unstable();
        labels
    };
    let one = written.iter().map(|of| series(&labels(of), &[(of.4, 1.0), (20, 2.0)])).collect();
    let mut symbols = vec![String::new()];
    let mut reference = |text: &str| {
        let at = symbols.iter().position(|symbol| symbol == text).unwrap_or(symbols.len());
        if at == symbols.len() {
            symbols.push(text.to_owned());
        }
        at as u32
    };
    let two = written.iter().map(|of| Series2 {
        labels_refs: labels(of).into_iter().flat_map(|(name, value)| [reference(name), reference(value)]).collect(),
        samples: [of.4, 20].map(|timestamp| Sample2 { value: 1.0, timestamp, start_timestamp: 0 }).to_vec(),
        metadata: Some(Metadata2 { r#type: 1, help_ref: of.3 as u32, unit_ref: 0 }),
        ..Series2::default()
    });
    let two: Vec<_> = two.collect();
    let two = Request2 { symbols, timeseries: two }.encode_to_vec();
    [(Version::V1, WriteRequest { timeseries: one, metadata: vec![] }.encode_to_vec()), (Version::V2, two)]
}

proptest! {
    #[test]
    fn series_that_are_recognised_meet_the_same_rules_and_senders(
        written in vec((0usize..4, prop::option::of(0usize..3), prop::option::of(0usize..2), 0usize..3, 5i64..15), 1..30),
        relabel in any_rules(),
        follows_twins: bool,
    ) {
        let list = generations(&[(i64::MIN, &[7, 8]), (12, &[7, 8, 9])]);
        let (admit, relabel, known) = (AdmitLimits::new(10), Relabel::new(&relabel).unwrap(), KnownSeries::new(1 << 20));
        let rules = SplitRules { relabel: &relabel, follows_twins, ..SplitRules::new(&admit, &list, KEY) };
        let mut splitter = Splitter::default();
        for (version, body) in bodies(&written) {
            let whole = splitter.split_decoded(version, &body, &rules).unwrap();
            for _ in 0..2 {
                let request = splitter.split_decoded(version, &body, &SplitRules { known: Some(&known), ..rules }).unwrap();
                prop_assert_eq!(seen(&request), seen(&whole));
                known.learn(&request.learned, &request.twins);
            }
            // Under other rules nothing of it is known.
            let others = SplitRules { known: Some(&known), follows_twins: !follows_twins, ..rules };
            let other = splitter.split_decoded(version, &body, &others).unwrap();
            let expected = splitter.split_decoded(version, &body, &SplitRules { known: None, ..others }).unwrap();
            prop_assert_eq!(seen(&other), seen(&expected));
        }
    }
}

#[test]
fn c10_parts_tell_their_sender_and_each_has_one_alone() {
    let list = generations(&[(i64::MIN, &[7])]);
    let (admit, known) = (AdmitLimits::new(0), KnownSeries::new(1 << 20));
    let from = |cluster: &'static str, replica: &'static str| {
        let labels = [("__name__", "up"), ("__replica__", replica), ("cluster", cluster)];
        series(&labels.into_iter().filter(|(_, value)| !value.is_empty()).collect::<Vec<_>>(), &[(9, 1.0)])
    };
    let timeseries = vec![from("eu", "a"), from("eu", "b"), from("us", "a"), from("eu", ""), from("", "a"), from("eu", "a")];
    let body = WriteRequest { timeseries, metadata: vec![] }.encode_to_vec();
    let rules = SplitRules { follows_twins: true, known: Some(&known), ..SplitRules::new(&admit, &list, KEY) };
    let mut splitter = Splitter::default();
    for _ in 0..2 {
        let request = splitter.split_decoded(Version::V1, &body, &rules).unwrap();
        let senders = request.parts.iter().map(|part| part.twin.as_ref().map(|twin| format!("{}/{}", twin.cluster, twin.replica)));
        let expected = [Some("eu/a"), Some("eu/b"), Some("us/a"), None].map(|sender| sender.map(str::to_owned));
        assert_eq!(senders.collect::<Vec<_>>(), expected, "a mixed request is taken apart");
        let identities: Vec<Vec<u128>> =
            request.parts.iter().map(|part| Rows::new(&part.rows).map(|row| row.unwrap().fp128).collect()).collect();
        assert_eq!(identities[0][0], identities[1][0], "twins write the same series");
        // With one of the labels alone there is no twin, and the label stays.
        assert!(identities[3][0] == identities[0][0] && identities[3][1] != identities[0][0] && identities[0].len() == 2);
        known.learn(&request.learned, &request.twins);
        assert!(lacks_labels(&splitter.split_decoded(Version::V1, &body, &rules).unwrap()));
    }
}

#[test]
fn what_rules_drop_is_recognised_and_is_no_error() {
    let list = generations(&[(i64::MIN, &[7])]);
    let (admit, known) = (AdmitLimits::new(0), KnownSeries::new(1 << 20));
    let relabel = rules("- {source_labels: [__name__], regex: 'go_.*', action: drop}");
    let rules = SplitRules { relabel: &relabel, known: Some(&known), ..SplitRules::new(&admit, &list, KEY) };
    let timeseries = vec![series(&[("__name__", "go_gc")], &[(9, 1.0), (10, 1.0)]), series(&[("__name__", "up")], &[(9, 1.0)])];
    let body = WriteRequest { timeseries, metadata: vec![] }.encode_to_vec();
    let mut splitter = Splitter::default();
    for learned in [2, 0] {
        let request = splitter.split_decoded(Version::V1, &body, &rules).unwrap();
        assert_eq!((request.samples, request.series, request.rejected.is_empty(), request.learned.len()), (1, 1, true, learned));
        assert_eq!(request.discarded, [(RELABEL, 2)]);
        assert_eq!(request.dropped, Contents { samples: 2, histograms: 0, exemplars: 0 });
        known.learn(&request.learned, &request.twins);
    }
}
