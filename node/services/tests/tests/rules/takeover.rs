//! Rules while the blocks of a replaced Prometheus are being imported.

use base::config::Replacement;
use rules::ImportedHistory;
use service_tests::TestNode;
use std::time::Duration;

const HOUR_MS: i64 = 3_600_000;
/// Expressions, each with the hours of history that it needs.
const RULES: [(&str, i64); 6] = [
    ("absent(m)", 1),
    ("absent_over_time(m[5h])", 5),
    ("absent(m offset 1d)", 25),
    ("absent_over_time(rate(m[1d])[2d:1h])", 72),
    ("r1 or vector(0)", 5),
    ("r4 or r2 or vector(0)", 25),
];

#[tokio::test(start_paused = true)]
async fn a_rule_runs_as_soon_as_the_history_is_stored_that_it_reads_itself_or_through_other_rules() {
    let node = TestNode::start_as(Some(Replacement::default()), &[]).await;
    let groups = [0, 1].map(|group| {
        let rules =
            RULES.iter().enumerate().filter(|(n, _)| n % 2 == group).map(|(n, (expr, _))| format!("{{record: r{n}, expr: '{expr}'}}"));
        format!("{{name: g{group}, interval: 1s, rules: [{}]}}", rules.collect::<Vec<_>>().join(", "))
    });
    node.define(Some("n"), &format!("groups: [{}]", groups.join(", "))).await;
    for stored_hours in [2, 6, 26, 73] {
        node.services.rules.set_imported_history(ImportedHistory::Since(node.now_ms() - stored_hours * HOUR_MS));
        tokio::time::sleep(Duration::from_secs(15)).await;
        for (n, (expr, hours)) in RULES.into_iter().enumerate() {
            assert_eq!(node.query(&format!("r{n}")).await.len(), usize::from(hours < stored_hours), "{expr} with {stored_hours} h");
        }
    }
}
