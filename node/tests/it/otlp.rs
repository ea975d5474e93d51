//! OTLP from outside: the OpenTelemetry SDK with both exporters, and what the write path does to its requests.

use crate::support::peers::run_script;
use crate::support::{Caller, ROOT, Shared, Up, wait_level};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const FLOTILLA: (&str, &str) = ("FLOTILLA", crate::support::FLOTILLA);

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn the_sdk_writes_over_http_and_grpc_to_three_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(3, &dir, &[]);
    wait_level(&Caller::new(&up));
    run_script("otlp_sdk.py", &up, &[FLOTILLA]);
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn deltas_of_the_sdk_have_the_rates_of_its_cumulative_values_through_a_crash_and_resharding() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(3, &dir, &["--cluster.scale-lead=2s"]);
    wait_level(&Caller::new(&up));
    run_script("otlp_deltas.py", &up, &[FLOTILLA, ("FIRST_NODE_PID", &up.node_pid(1).as_raw_nonzero().to_string())]);
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn errors_follow_the_specification_and_policies_rules_ha_pairs_and_limits_apply() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::with_auth(1, &dir, &[]);
    run_script("otlp_rules.py", &up, &[("AWS_ACCESS_KEY_ID", ROOT.0), ("AWS_SECRET_ACCESS_KEY", ROOT.1)]);
}

/// With TLS, OkHttp offers both versions of HTTP, and a node chooses this one.
#[tokio::test]
async fn every_grpc_response_over_http1_has_its_status() {
    let shared = Shared::node().await;
    let export = async |workspace: &str, body: &str| {
        let request = format!(
            "POST /opentelemetry.proto.collector.metrics.v1.MetricsService/Export HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\
             te: trailers\r\ncontent-type: application/grpc\r\nx-scope-orgid: {workspace}\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        let (mut stream, mut response) = (tokio::net::TcpStream::connect(("127.0.0.1", shared.port)).await.unwrap(), String::new());
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.read_to_string(&mut response).await.unwrap();
        response
    };
    let empty_message = "\0".repeat(5);
    let stored = export(&shared.id, &empty_message).await;
    assert!(stored.ends_with(&format!("\r\n{empty_message}\r\n0\r\ngrpc-status: 0\r\n\r\n")), "{stored:?}");
    for (workspace, body, code) in [(shared.id.as_str(), "\0", 3), ("none", empty_message.as_str(), 5)] {
        let refused = export(workspace, body).await;
        assert!(refused.contains(&format!("\r\ngrpc-status: {code}\r\n")), "{refused:?}");
    }
}
