//! vmagent, awscurl, curl and boto3, unmodified, with the requests that are particular to each.

use crate::support::peers::run_script;
use crate::support::{ROOT, Single, Up, free_ports};
use serde_json::{Value, json};
use std::process::Command;

fn run_as_root(script: &str) {
    let dir = tempfile::tempdir().unwrap();
    let (up, port) = (Up::with_auth(1, &dir, &[]), free_ports(1).to_string());
    let key = [("AWS_ACCESS_KEY_ID", ROOT.0), ("AWS_SECRET_ACCESS_KEY", ROOT.1)];
    run_script(script, &up, &[key[0], key[1], ("AWS_EC2_METADATA_DISABLED", "true"), ("PORT", &port)]);
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn vmagent_writes_with_a_role_and_awscurl_reads() {
    run_as_root("vmagent_awscurl.py");
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn boto3_reads_back_endpoints_limits_tags_and_pages() {
    run_as_root("amp_details.py");
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn curl_sends_queries_unescaped_over_http_and_https_on_one_connection() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::start_with(1, &dir, &["--tls", "--web.enable-admin-api"]);
    up.line("cluster ready: https://");
    let plain = Single::start(&["--web.enable-admin-api"]);
    for base in [plain.url.clone(), format!("https://127.0.0.1:{}", up.port)] {
        let paths = ["query?query=absent(up{a=\"b\"})", "query?query=vector(2)>0", "query?query=vector(3)<4", "features"];
        let mut curl = Command::new("curl");
        curl.args(["-gsS", "--noproxy", "*", "--write-out", "\n%{num_connects}\n", "--cacert"]).arg(up.data.join("tls/ca.crt"));
        let output = curl.args(paths.map(|path| format!("{base}/api/v1/{path}"))).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let lines: Vec<Value> = serde_json::Deserializer::from_slice(&output.stdout).into_iter().map(Result::unwrap).collect();
        let result = |at: usize| &lines[2 * at]["data"]["result"][0];
        assert_eq!([&result(0)["metric"], &result(1)["value"][1], &result(2)["value"][1]], [&json!({"a": "b"}), &json!("2"), &json!("3")]);
        assert_eq!(lines[6]["data"]["api"]["admin"], true);
        assert_eq!([&lines[1], &lines[3], &lines[5]], [1, 0, 0], "new connections");
    }
}
