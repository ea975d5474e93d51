//! Rules beside a real Prometheus, and with boto3 and a real Alertmanager.

use crate::support::peers::run_script;
use crate::support::{Up, free_ports};

fn run_on_one_node(script: &str) {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &["--self-metrics.interval=0", "--rules.alert.resend-delay=1s"]);
    run_script(script, &up, &[("AWS_ACCESS_KEY_ID", "AK"), ("AWS_SECRET_ACCESS_KEY", "SK"), ("PORT", &free_ports(2).to_string())]);
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE, FLOTILLA_CLIENTS"]
fn the_node_mixin_gives_the_series_and_alerts_of_prometheus() {
    run_on_one_node("rules_node_mixin.py");
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS, user namespaces"]
fn rules_from_boto3_are_validated_and_send_their_alerts_to_a_real_alertmanager() {
    run_on_one_node("rules_amp.py");
}
