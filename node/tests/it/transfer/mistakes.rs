//! Input that is cut off, or that reaches the reader of another format.

use super::*;
use crate::support::{Shared, compress, http, now_ms};
use flate2::Compression;
use flate2::write::GzEncoder;
use prost::Message;
use proto::prometheus::{Label, TimeSeries, WriteRequest};
use serde_json::json;
use std::io::Write;

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::none());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn json_line(labels: Value, time: i64) -> String {
    format!("{}\n", json!({"metric": labels, "values": [1], "timestamps": [time]}))
}

fn import(tool: &Tool, content: impl AsRef<[u8]>, args: &[&str]) -> Run {
    fs::write(tool.path("input"), content).unwrap();
    tool.import(&[&["input"], args].concat())
}

#[tokio::test]
async fn cuts_and_other_formats_are_named() {
    let shared = Shared::node().await;
    let tool = Tool::of(&shared);
    cut_files_store_no_wrong_sample(&tool);
    files_without_samples_are_no_success(&tool);
    a_whole_last_line_needs_no_line_break(&tool);
    files_of_other_formats_are_refused(&tool);
    routes_name_other_formats(&shared.workspace_url()).await;
    assert_eq!(tool.stored("{__name__='wrong'}"), Content::new());
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_sources_and_units_are_named() {
    let shared = Shared::node().await;
    let (tool, t) = (Tool::of(&shared), midnight(2));
    let run = import(&tool, format!("c 1 {}\nc 1 {}\n", t / 1000, t / 100_000), &[]).expect(3, &["timestamps may be cut off"]);
    assert!(!run.stderr.contains("--format"), "{run:#?}");
    import(&tool, format!("c 1 {t}\n"), &["--format=openmetrics"]).expect(3, &["use --format prometheus"]);
    import(&tool, format!("c 1 {}\n", t / 1000), &["--format=prometheus"]).expect(3, &["use --format openmetrics"]);
    let native = b"\0\0\0\0\0\0\0\0\0\0\x03\x45\x7e\x06\x03\x30\0\0\0\x03up\x01";
    import(&tool, native, &[]).expect(1, &["neither text nor text compressed with gzip"]);

    let refuse =
        || async { (axum::http::StatusCode::BAD_REQUEST, r#"requestURI: /api/v1/read; unsupported path requested: "/api/v1/read""#) };
    let url = http::serve(axum::Router::new().fallback(refuse)).await;
    tool.import(&[url.as_str()]).expect(1, &["looks like VictoriaMetrics"]);
    tool.import(&[url.trim_start_matches("http://")]).expect(1, &[&format!("write {url}")]);
    let block = write_block(&tool.path("blocks"), &[(Labels::from_pairs([("__name__", "b")]), floats([t]))]);
    tool.import(&[block.join("chunks").to_str().unwrap()]).expect(1, &["name the directory above it"]);
}

fn cut_files_store_no_wrong_sample(tool: &Tool) {
    let [a, b] = [midnight(2) + 125, midnight(2) + 60_375];
    let open_metrics = format!("cut 1 {}.125\ncut 1 {}.375\n# EOF\n", a / 1000, b / 1000);
    let text = format!("cut 1 {a}\ncut 1 {b}\n");
    let json = [a, b].map(|time| json_line(json!({"__name__": "cut"}), time)).concat();
    let without = |content: &[u8], bytes: usize| content[..content.len() - bytes].to_vec();
    let mut cuts = [8, 11, 14, 23].map(|bytes| without(open_metrics.as_bytes(), bytes)).to_vec();
    cuts.extend([
        without(text.as_bytes(), 2),
        without(text.as_bytes(), 4),
        without(json.as_bytes(), 5),
        without(&gzip(text.as_bytes()), 12),
    ]);
    for cut in &cuts {
        import(tool, cut, &[]).expect(1, &["cut off"]);
        let run = import(tool, cut, &["--skip-damaged"]).expect(3, &["cut off"]);
        assert_eq!((&run.summary()["damagedParts"], &run.summary()["refused"]), (&json!(1), &json!({})), "{run:#?}");
    }
    assert_eq!(tool.stored("cut").into_keys().map(|(_, time_ms)| time_ms).collect::<Vec<_>>(), [a]);

    import(tool, without(open_metrics.as_bytes(), 3), &[]).expect(1, &["line 3", "cut off"]);
    import(tool, without(open_metrics.as_bytes(), 6), &[]).expect(0, &["does not end with # EOF"]);
    import(tool, without(open_metrics.as_bytes(), 6), &["--format=openmetrics"]).expect(3, &["looks cut off"]);
    import(tool, without(text.as_bytes(), 1), &[]).expect(0, &["may be cut off"]);
    for whole in [without(open_metrics.as_bytes(), 1), without(json.as_bytes(), 1), gzip(text.as_bytes())] {
        let run = import(tool, whole, &[]).expect(0, &[]);
        assert!(run.counts() == [0, 2, 0] && !run.stderr.contains("warning"), "{run:#?}");
    }
}

fn files_without_samples_are_no_success(tool: &Tool) {
    for content in [&b""[..], b"\xef\xbb\xbf \r\n", b"# TYPE a gauge\n# EOF\n", &gzip(b"")] {
        import(tool, content, &[]).expect(1, &["input: the file has no samples"]);
    }
    import(tool, "", &["--dry-run"]).expect(1, &["input: the file has no samples"]);
    import(tool, "", &["--skip-damaged"]).expect(3, &["input: the file has no samples"]);
    tool.import(&["-"]).expect(1, &["has no samples"]);
}

fn a_whole_last_line_needs_no_line_break(tool: &Tool) {
    let t = midnight(2) / 1000;
    for (text, stored) in [
        (format!("typed_a 1 {t}"), 1),
        (format!("typed_b 1 {t}\ntyped_b 2 {}", t + 60), 2),
        (format!("typed_c 1 {t}.25\ntyped_c 2 {}.75", t + 60), 2),
        (format!("typed_d 1 {t}\n# done"), 1),
    ] {
        assert_eq!(import(tool, &text, &[]).expect(0, &["does not end with a line break"]).counts(), [stored, 0, 0], "{text}");
    }
    // Milliseconds that are cut to ten digits look like seconds.
    import(tool, format!("typed_e 1 {t}000\ntyped_e 2 {}", t + 60), &[]).expect(1, &["cut off"]);
}

fn files_of_other_formats_are_refused(tool: &Tool) {
    let t = midnight(2);
    let (text, json) = (format!("wrong{{job=\"a\"}} 1 {t}\n"), json_line(json!({"__name__": "wrong"}), t));
    let cases: [(&[u8], &[&str], &str); 6] = [
        (b"metric,value,time\nwrong,1,5", &[], "input: line 1: "),
        (br#"{"status":"success","data":{"resultType":"matrix","result":[]}}"#, &[], "input: line 1: "),
        (b"\x28\xb5\x2f\xfd\x24\0", &[], "neither text nor text compressed with gzip; unpack it"),
        (b"# TYPE wrong gauge\nwrong 1\n", &[], "a scrape has no timestamps"),
        (text.as_bytes(), &["--format=json-lines"], "line 1: not a line of VictoriaMetrics JSON"),
        (json.as_bytes(), &["--format=prometheus"], "input: line 1: "),
    ];
    for (content, args, message) in cases {
        import(tool, content, args).expect(1, &[message]);
    }
    let run =
        import(tool, json_line(json!({"__name__": "wrong"}), t / 1000), &[]).expect(3, &["look like seconds", "multiply them by 1000"]);
    assert!(run.summary()["refused"] == json!({"timestamp_in_seconds": 1}) && !run.stderr.contains("retention"), "{run:#?}");

    import(tool, &text, &["--match=wrong{job='b'}"])
        .expect(0, &[r#"selects no series; a series of the source is {__name__="wrong", job="a"}"#]);
    import(tool, &text, &["--match={job='a.*'}"]).expect(0, &["needs =~"]);
    import(tool, &text, &["--match={site='eu'}", "--label=site=eu"]).expect(0, &["--label adds site only after"]);
    tool.export(&["--match=absent", "--output=none"]).expect(0, &["nothing was selected"]);
}

async fn routes_name_other_formats(url: &str) {
    let t = now_ms();
    let labels = vec![Label { name: "__name__".into(), value: "wrong".into() }];
    let series = TimeSeries { labels, samples: vec![proto::prometheus::Sample { value: 1.0, timestamp: t }], exemplars: vec![] };
    let write = WriteRequest { timeseries: vec![series], metadata: vec![] }.encode_to_vec();
    let write_2 = b"\x22\x00\x22\x08__name__\x22\x05wrong\x2a\x04\x0a\x02\x01\x02";
    let otlp = b"\x0a\x17\x0a\x15\x0a\x13\x0a\x0cservice.name\x12\x03\x0a\x01a";
    let (text, json) = (b"wrong 1 5\n", json_line(json!({"__name__": "wrong"}), t).into_bytes());
    let pods = ["a", "b"].map(|pod| json_line(json!({"__name__": "pods", "pod": pod}), t)).concat();
    let (protobuf, version_2) = ("application/x-protobuf", "application/x-protobuf;proto=io.prometheus.write.v2.Request");
    let cases: [(&str, &str, &[u8], u16, &str); 14] = [
        ("write", "text/plain", text, 415, "content-type\nthe body looks like Prometheus or OpenMetrics text"),
        ("write", protobuf, text, 400, "snappy: corrupt input\nthe body looks like Prometheus or OpenMetrics text"),
        ("write", protobuf, &gzip(otlp), 400, "gzip data: remote write takes only snappy; OTLP belongs at"),
        ("write", protobuf, otlp, 400, "OTLP in protobuf: post it to api/v1/otlp/v1/metrics"),
        ("write", "application/json", br#"{"resourceMetrics":[]}"#, 415, "OTLP in JSON"),
        ("write", protobuf, &compress(write_2), 400, "a remote write 2.0 request"),
        ("write", version_2, &compress(&write), 400, "a remote write 1.0 request"),
        ("otlp/v1/metrics", protobuf, &compress(&write), 400, "post it to api/v1/write"),
        ("otlp/v1/metrics", "text/plain", text, 415, "OpenMetrics text"),
        ("otlp/v1/metrics", "application/json", &json, 400, "post it to api/v1/import"),
        ("import", "", text, 400, "OpenMetrics text: import it with `flotilla tool import`"),
        ("import", "", &json[..json.len() - 5], 400, "looks cut off"),
        ("import?extra_label=pod=c", "", pods.as_bytes(), 400, "the labels of the other series in line 1"),
        ("import/chunks", "", &json, 400, "JSON lines: post it to api/v1/import"),
    ];
    for (path, content_type, body, status, message) in cases {
        let request = http::client().post(format!("{url}/api/v1/{path}")).header("content-type", content_type);
        let response = request.body(body.to_vec()).send().await.unwrap();
        let (found, text) = (response.status().as_u16(), response.text().await.unwrap());
        assert!(found == status && text.contains(message), "{path}, {message}: {found} {text}");
    }
}
