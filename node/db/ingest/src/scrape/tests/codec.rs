use super::*;
use db_client::scrape::SampleSelection;
use tsdb::error::Unreadable;

const GOLDEN: &str = "0184000000f11c070400000001016207636f756e74657200000112085f5f6e616d655f5f027570036a6f62016a0000040000020045f03f02\
                      1720008207625f746f74616c25002001024c00a50000000840040165016634003500401133002201612d00c000000400020000000000f07f";

/// Checks that the decoded batch gives the same writes.
pub(super) fn assert_round_trip(batch: &Batch) {
    let decoded = Batch::decode(&batch.encode(), SampleSelection::All).unwrap();
    for has_all_labels in [false, true] {
        let rows = |batch: &Batch| split(batch, 2, has_all_labels).parts.into_iter().map(|part| part.rows).collect::<Vec<_>>();
        assert_eq!(rows(&decoded), rows(batch));
    }
    assert_eq!(decoded.metadata.known.families, batch.metadata.known.families);
    assert_eq!(decoded.report_series(), batch.report_series());
}

#[test]
fn the_first_format_of_a_queued_scrape_stays_readable() {
    let mut target = Target::new(SampleRules::default());
    target.ingest_rules = Relabel::of_job(&rules("[{source_labels: [__name__], regex: 'scrape_.*', action: drop}]")).unwrap();
    target.text("a 1\n");
    let (batch, _) = target.scrape("# TYPE b counter\nb_total 2 # {e=\"f\"} 3\n# EOF\n", Protocol::OpenMetrics1);
    assert_eq!(hex::encode(batch.encode()), GOLDEN);
    assert_round_trip(&batch);
    assert_eq!(batch.report_series().unwrap().labels["__name__"], "up");

    let golden = hex::decode(GOLDEN).unwrap();
    let markers = Batch::decode(&golden, SampleSelection::StaleMarkers).unwrap();
    assert_eq!(render(&split(&markers, 1, true)), ["a{job=j} stale @2"]);
    assert!((0..golden.len()).all(|length| Batch::decode(&golden[..length], SampleSelection::All).is_err()));
    assert!(matches!(Batch::decode(&[2], SampleSelection::All), Err(Unreadable::Format(_))));
}
