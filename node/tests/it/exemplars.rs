//! Exemplars that arrive without a sample, as Prometheus sends them.

use crate::support::peers::run_script;
use crate::support::{Shared, Up, free_ports, now_ms, series};
use proto::prometheus::{Exemplar, Label, TimeSeries};
use reqwest::StatusCode;

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn exemplars_histograms_and_metadata_of_a_real_prometheus_are_stored_with_both_protocol_versions() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(3, &dir, &[]);
    run_script("prometheus_exemplars.py", &up, &[("PORT", &free_ports(2).to_string())]);
}

#[tokio::test]
async fn exemplars_that_cannot_be_stored_are_counted_and_fail_no_request() {
    let shared = Shared::node().await;
    let caller = &shared.caller;
    let now = now_ms();
    let alone = |metric: &str, trace_id: &str, timestamp| {
        let exemplar = Exemplar { labels: vec![Label { name: "trace_id".into(), value: trace_id.into() }], value: 1.0, timestamp };
        TimeSeries { exemplars: vec![exemplar], ..series(&[("__name__", metric)], &[]) }
    };
    let stored = vec![series(&[("__name__", "m")], &[(now, 1.0)]), alone("m", "kept", now), alone("m", "earlier", now - 1)];
    let dropped = vec![
        alone("never_written", "x", now),
        alone("m", "before the late window", now - 4 * 3_600_000),
        alone("m", "before the retention", 1),
        alone("m", "in the future", now + 3_600_000),
        alone("m", &"x".repeat(200), now + 1),
        alone("m", &"x".repeat(5000), now + 1),
    ];
    for request in [stored, dropped] {
        assert_eq!(caller.write(0, "/api/v1/write", request).await, (StatusCode::NO_CONTENT, String::new()));
    }
    let metrics = caller.metrics(0).await;
    assert!(metrics.contains(&format!("flotilla_dropped_exemplars_total{{workspace=\"{}\"}} 6\n", shared.id)), "{metrics}");
    let (_, found) = caller.get(0, "/api/v1/query_exemplars", &[("query", "m or never_written")]).await;
    let found = found["data"].as_array().unwrap().iter().flat_map(|series| series["exemplars"].as_array().unwrap());
    assert_eq!(found.map(|exemplar| &exemplar["labels"]["trace_id"]).collect::<Vec<_>>(), ["earlier", "kept"]);
}
