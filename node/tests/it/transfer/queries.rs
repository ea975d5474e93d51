//! Imports through the query API of real servers.

use super::peers::{Peer, open_metrics, program, promtool, write_request};
use super::*;
use crate::support::{AS_ROOT, AUTH, MINUTE_MS, ROOT, Single};
use model::sample::NORMAL_NAN_BITS;

/// The query API has only one NaN.
fn with_one_nan(mut content: Content) -> Content {
    let is_nan = |bits: &&mut String| u64::from_str_radix(bits, 16).is_ok_and(|bits| f64::from_bits(bits).is_nan());
    content.values_mut().filter(is_nan).for_each(|bits| *bits = format!("{NORMAL_NAN_BITS:x}"));
    content
}

#[test]
fn signed_queries_copy_a_flotilla_with_low_limits_and_compare_proves_it() {
    let quiet = "--self-metrics.interval=0";
    let source = Single::start(&[&AUTH[..], &[quiet, "--root-may-write", "--query.max-samples=100"]].concat());
    let nodes = [Single::start(&[quiet]), Single::start(&[quiet])];
    let [tool, from_file] = nodes.each_ref().map(|node| Tool::new(&node.url));
    let file = tool.path("in.om").display().to_string();
    fs::write(&file, open_metrics()).unwrap();
    Tool::new(&source.url).import(&[&file, AS_ROOT]).expect(0, &[]);
    from_file.import(&[&file]).expect(0, &[]);

    let arguments = [source.url.as_str(), "--query-api", "--source-sigv4=local", "--start=5d"];
    tool.import(&arguments).expect(1, &["there are no AWS keys"]);
    let save_keys = |secret: &str| {
        fs::create_dir_all(tool.path(".aws")).unwrap();
        fs::write(tool.path(".aws/credentials"), format!("[default]\naws_access_key_id={}\naws_secret_access_key={secret}\n", ROOT.0))
            .unwrap();
    };
    save_keys("wrong");
    tool.import(&arguments).expect(1, &["api/v1/query: 403"]);
    save_keys(ROOT.1);
    let compare = || {
        let time = format!("--time={}", midnight(3) / 1000 + 7200);
        let mut command = flotilla();
        command.args(["tool", "compare", &source.url, &tool.url, "--first-sigv4=local", "--start=5d", &time]);
        command.env_clear().envs([("AWS_ACCESS_KEY_ID", ROOT.0), ("AWS_SECRET_ACCESS_KEY", ROOT.1)]);
        let output = command.output().unwrap();
        (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    let newer = format!("--start={}", midnight(3) / 1000);
    assert_eq!(tool.import(&[&arguments[..3], &[&newer]].concat()).expect(0, &["no stale markers"]).counts(), [1440, 0, 0]);
    let (code, report) = compare();
    assert!(code == Some(1) && report.contains("DIFFERENT history from"), "{report}");
    assert_eq!(tool.import(&arguments).expect(0, &[]).counts(), [960, 1440, 0]);
    let (code, report) = compare();
    assert_eq!(code, Some(0), "{report}");
    assert!(tool.stored("{__name__=~'.+'}") == with_one_nan(from_file.stored("{__name__=~'.+'}")));
}

#[tokio::test]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn queries_copy_prometheus_2_and_3_with_low_limits() {
    for name in ["prometheus-2", "prometheus"] {
        let node = Single::start(&["--self-metrics.interval=0"]);
        let tool = Tool::new(&node.url);
        // Prometheus 2 has no UTF-8 names. One sample is at the end of a piece, and one at the start of the next.
        let lines = open_metrics().lines().filter(|line| name == "prometheus" || !line.starts_with('{')).collect::<Vec<_>>().join("\n");
        let midnight_s = midnight(3) / 1000;
        fs::write(tool.path("in.om"), format!("edge 1 {}.999\nedge 2 {midnight_s}\n{lines}\n", midnight_s - 1)).unwrap();
        promtool(&tool, &["create-blocks-from", "openmetrics", "in.om", "data"]);
        let want = with_one_nan(read_blocks(&tool.path("data")));
        fs::write(tool.path("prometheus.yml"), "").unwrap();
        let flags = ["--storage.tsdb.path=data", "--log.level=error", "--query.max-samples=200", "--enable-feature=native-histograms"];
        let mut command = program(name, &tool);
        command.args(flags).args(["--config.file=prometheus.yml", "--web.enable-remote-write-receiver"]);
        let source = Peer::start(&mut command, "--web.listen-address").await;
        assert_eq!(tool.import(&[&source.url, "--query-api"]).expect(0, &[]).counts(), [want.len() as u64, 0, 0]);
        assert!(tool.stored("{__name__=~'.+'}") == want, "{name}");
        if name == "prometheus" {
            source.post("/api/v1/write", write_request(now_ms() - 5 * MINUTE_MS)).await;
            let run = tool.import(&[&source.url, "--query-api", "--start=1h"]).expect(3, &[]);
            // Two of the samples are stale markers, and one series has custom buckets.
            assert_eq!((run.counts(), run.summary()["refused"]["histogram_not_rebuilt"].as_u64()), ([448, 0, 0], Some(150)));
        }
    }
}
