//! The slow log, the export of spans and debug bundles. The profiles of the optimized binary are tested in `deploy/tests`.

use crate::support::peers::run_script;
use crate::support::{Machines, Single, Up, ctl, ctl_text, eventually, free_ports, get, key_flag, run};
use std::fs;
use std::process::Command;

#[test]
fn a_bundle_has_every_node_and_no_secret_or_names_what_it_lacks() {
    let machines = Machines::new("bundle", 2);
    let mut nodes = machines.start(&["--tracing.headers=authorization=hidden-marker"]);
    let url = nodes[0].url.clone();
    eventually("both nodes are listed", || ctl(&url, &["nodes"]).ok().filter(|listed| listed[1].is_object()));
    let dir = tempfile::tempdir().unwrap();
    let bundle = |name: &str| ctl_text(&url, &["debug", "bundle", "--seconds=0", &format!("--output={}/{name}", dir.path().display())]);
    let content = |name: &str| run(Command::new("tar").arg("-xzOf").arg(dir.path().join(name))).unwrap();

    bundle("whole").unwrap();
    let whole = content("whole");
    for part in ["node.name = \"bundle-0\"", "node.name = \"bundle-1\"", "\"name\": \"bundle-1\"", "process_cpu_", "\"missing\": {}"] {
        assert!(whole.contains(part), "{part}");
    }
    assert!(!whole.contains("hidden-marker"));
    fs::write(dir.path().join("taken"), "kept").unwrap();
    assert!(bundle("taken").unwrap_err().contains("File exists"));
    assert_eq!(fs::read_to_string(dir.path().join("taken")).unwrap(), "kept");
    for (path, status) in [("profile?seconds=0", 400), ("profile?seconds=121", 400), ("heap?seconds=1", 400), ("heap?node=none", 404)] {
        assert_eq!(get(nodes[0].port, &format!("/debug/pprof/{path}")).unwrap().0, status, "{path}");
    }

    nodes[1].kill();
    let error = bundle("partial").unwrap_err();
    assert_eq!(error.matches("is unreachable").count(), 3, "{error}");
    assert!(content("partial").contains("node.name = \"bundle-0\""));
}

#[test]
fn a_slow_query_logs_its_stages_and_its_text_unless_the_node_encrypts() {
    for is_encrypted in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let key = key_flag(&dir);
        let mut flags = vec!["--log.level=info", "--log.slow-requests=1ms"];
        flags.extend(is_encrypted.then_some(key.as_str()));
        let node = Single::start(&flags);
        assert_eq!(get(node.port, "/api/v1/query?query=sum_over_time(vector(time())[2d:1s])").unwrap().0, 200);
        let is_expected =
            |line: &&str| ["slow request", "kind=query", "workspace=default", "evaluate "].iter().all(|part| line.contains(part));
        let line = eventually("the query is logged", || node.log().lines().find(is_expected).map(str::to_owned));
        assert_eq!(line.contains("sum_over_time"), !is_encrypted, "{line}");
    }
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn the_official_protobuf_classes_read_the_spans_of_writes_queries_and_rules() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_ports(1).to_string();
    let endpoint = format!("--tracing.endpoint=http://127.0.0.1:{port}");
    let up = Up::ready(1, &dir, &[&endpoint, "--tracing.sample-ratio=1", "--tracing.headers=x-key=a%20b"]);
    run_script("otlp_spans.py", &up, &[("PORT", &port)]);
}
