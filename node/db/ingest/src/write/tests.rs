use super::*;
use crate::verdict::Rejections;
use tsdb::verdict::PartVerdict;
use tsdb::verdict::{FirstError, Refusal};

fn rejected_by_shard(ordinal: u32) -> PartOutcome {
    let error = FirstError { ordinal, kind: Refusal::Duplicate, labels: format!("{{n=\"{ordinal}\"}}"), timestamp_ms: 1 };
    let mut verdict = PartVerdict { first_error: Some(error), ..PartVerdict::default() };
    verdict.rejected[3] = 1;
    PartOutcome::Final(verdict)
}

#[test]
fn c7_any_part_without_a_final_outcome_makes_the_request_503() {
    let unfinished = PartOutcome::Unfinished(RouteError::NoLeader(ShardId(1)));
    let accepted = PartOutcome::Final(PartVerdict { accepted: 3, ..PartVerdict::default() });
    let WriteOutcome { written, result, .. } = conclude("w", Rejections::default(), &[rejected_by_shard(1), accepted, unfinished]);
    assert!(matches!(result, Err(WriteError::Unavailable { .. })));
    assert_eq!(written, Written::default(), "all of it comes again");
}

#[test]
fn what_shards_refuse_is_counted_once_the_request_does_not_come_again() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let counted = |outcomes: &[PartOutcome]| {
        let _ = ::metrics::with_local_recorder(&recorder, || conclude("w", Rejections::default(), outcomes));
        let shown = recorder.handle().render();
        let of_refused = |line: &&str| line.starts_with("flotilla_discarded_samples_total{");
        shown.lines().find(of_refused).and_then(|line| line.rsplit(' ').next()).map(str::to_owned)
    };
    // No newer map came in time: the sender repeats all of it.
    assert_eq!(counted(&[rejected_by_shard(1), PartOutcome::StaleMap(PartVerdict::default())]), None);
    assert_eq!(counted(&[rejected_by_shard(1), PartOutcome::Final(PartVerdict::default())]).as_deref(), Some("1"));
}

#[test]
fn c7_the_first_error_in_request_order_decides_the_400() {
    let mut rejected = Rejections::default();
    rejected.push(5, 1, || "edge".into());
    let outcomes = [rejected_by_shard(9), rejected_by_shard(2)];
    let Err(WriteError::Rejected { cause }) = conclude("w", rejected, &outcomes).result else { panic!() };
    let text = cause.to_string();
    assert!(text.starts_with("duplicate sample for timestamp"), "{text}");
    assert!(text.contains("n=\"2\""), "{text}");
    let verdict = PartVerdict { accepted: 3, unchanged: 4, histograms: 2, exemplars: 1, ..PartVerdict::default() };
    let written = Written { samples: 5, histograms: 2, exemplars: 1, rejected: 0 };
    let outcome = conclude("w", Rejections::default(), &[PartOutcome::Final(verdict)]);
    assert_eq!((outcome.written, outcome.result), (written, Ok(Accepted::Stored)));
}

#[test]
fn c7_only_where_all_of_it_was_deduplicated_the_answer_is_202() {
    let passed_over = PartOutcome::Final(PartVerdict { deduplicated: 4, histograms: 1, exemplars: 2, ..PartVerdict::default() });
    let taken = PartOutcome::Final(PartVerdict { unchanged: 1, ..PartVerdict::default() });
    let written = Written { samples: 3, histograms: 1, exemplars: 2, rejected: 0 };
    let told = |outcomes: &[PartOutcome]| conclude("w", Rejections::default(), outcomes);
    let outcome = told(std::slice::from_ref(&passed_over));
    assert_eq!((outcome.written, outcome.result), (written, Ok(Accepted::Deduplicated)));
    assert_eq!(told(&[passed_over.clone(), taken]).result, Ok(Accepted::Stored));
    assert_eq!(told(&[]).result, Ok(Accepted::Stored));
    let refused = told(&[passed_over, rejected_by_shard(1)]).result;
    assert!(matches!(refused, Err(WriteError::Rejected { .. })));
}

#[test]
fn c9_series_beyond_a_limit_are_a_400_and_the_others_are_stored() {
    let (samples, kind) = ([2, 0, 0], tsdb::verdict::SeriesLimit::Workspace);
    let labels = "{a=\"b\"}".to_owned();
    let excess = tsdb::verdict::Excess { samples, ordinals: vec![1, 4], kind, limit: 30, share: 10, labels, growth: String::new() };
    let verdict = PartVerdict { accepted: 3, excess: Some(Box::new(excess)), ..PartVerdict::default() };
    let outcomes = [PartOutcome::Final(verdict), rejected_by_shard(2)];
    assert_eq!(rejected_by_limits(&outcomes), BTreeSet::from([1, 4]));
    let WriteOutcome { written, result, .. } = conclude("w", Rejections::default(), &outcomes);
    let Err(WriteError::Rejected { cause }) = result else { panic!("{result:?}") };
    let text = cause.to_string();
    assert!(text.starts_with("per-user series limit of 30 exceeded, "), "{text}");
    assert_eq!((text.lines().count(), written.samples), (2, 3));
}

#[test]
fn c7_all_parts_of_a_shard_go_again_with_labels_however_many_there_are_then() {
    let part = |shard, rows: &'static str| ShardWrite {
        shard: ShardId(shard),
        generation: 1,
        follows: false,
        rows: Bytes::from_static(rows.as_bytes()),
        row_count: 1,
        sample_count: 1,
        twin: None,
    };
    let sent = [part(7, "short"), part(8, "short"), part(7, "short too")];
    let verdict = |accepted| PartOutcome::Final(PartVerdict { accepted, ..PartVerdict::default() });
    let whole = vec![part(7, "first half"), part(8, "all"), part(7, "second half"), part(7, "third half")];
    let again = Again::of(&sent, whole, vec![PartOutcome::NeedsLabels, verdict(2), verdict(3)]);
    let rows: Vec<&[u8]> = again.parts.iter().map(|part| part.rows.as_ref()).collect();
    assert_eq!(rows, [&b"first half"[..], b"second half", b"third half"], "a part in the place of another would leave rows unwritten");
    assert_eq!((again.outcomes, again.accepted), (vec![verdict(2)], 3));
}
