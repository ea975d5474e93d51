//! The alert rules and dashboards that Flotilla ships for itself. `deploy/tests/test_monitoring.py` tests them under real faults.

use crate::support::peers::program;
use crate::support::peers::run_script;
use crate::support::{FLOTILLA, Single, Up, flotilla, get};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const RULE_TESTS: &str = "deploy/monitoring/alerts_test.yml";

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().join(name)
}

fn succeeds(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}\n{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
}

#[test]
fn every_alert_has_a_passing_unit_test_and_a_runbook() {
    let files = ["deploy/helm/flotilla/files/alerts.yml", RULE_TESTS, "docs/operate/runbooks.md"];
    let [rules, tests, runbooks] = files.map(|name| fs::read_to_string(path(name)).unwrap());
    let names: Vec<&str> = rules.lines().filter_map(|line| line.strip_prefix("  - alert: ")).collect();
    assert!(names.len() >= 20, "{names:?}");
    for name in names {
        assert!(tests.contains(&format!("alertname: {name}\n")), "{name} has no test");
        assert!(runbooks.contains(&format!("\n## {name}\n")), "{name} has no runbook");
        assert!(rules.contains(&format!("runbooks.md#{}\n", name.to_lowercase())), "{name} does not link to its runbook");
    }
    succeeds(flotilla().args(["tool", "test-rules"]).arg(path(RULE_TESTS)));
}

#[test]
fn every_line_of_the_metrics_becomes_a_sample_of_the_system_workspace() {
    let node = Single::start(&[]);
    let (_, text) = get(node.port, "/metrics").unwrap();
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).count();
    assert!(lines > 50, "{text}");
    assert_eq!(::ingest::self_metrics::read_exposition(&text, "only", 0).len(), lines, "{text}");
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn promtool_passes_the_rule_tests_and_the_dashboards_are_current() {
    succeeds(Command::new(program("promtool")).args(["test", "rules"]).arg(path(RULE_TESTS)));
    succeeds(Command::new(program("python")).arg(path("deploy/monitoring/dashboards.py")).arg("--check"));
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn the_built_in_rules_run_and_every_dashboard_query_returns_data() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &["--self-metrics.interval=1s", "--query.cache-min-time=0"]);
    run_script("monitoring.py", &up, &[("FLOTILLA", FLOTILLA)]);
}
