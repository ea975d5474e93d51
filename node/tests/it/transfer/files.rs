//! Text files as a source and as the output of an export.

use super::*;
use crate::support::{DAY_MS, Shared};
use flate2::Compression;
use flate2::write::GzEncoder;
use model::sample::stale_nan;
use serde_json::json;
use std::io::Write;

#[tokio::test]
async fn text_files_are_imported_and_exported() {
    let shared = Shared::node().await;
    let tool = Tool::of(&shared);
    files_as_people_save_them(&tool);
    problems_are_named(&tool);
    exports_report_what_they_cannot_hold(&tool);
}

fn files_as_people_save_them(tool: &Tool) {
    let [a, b] = [midnight(2) + 1500, midnight(9)];
    let open_metrics =
        format!("# TYPE t counter\nt_total{{p=\"ü😀\"}} 1 {}.5 # {{id=\"x\"}} 1\nt_total{{p=\"ü😀\"}} NaN {}\n", a / 1000, b / 1000);
    let windows = format!("\u{feff}{}\r\n\r\n", open_metrics.replace('\n', "\r\n"));
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(windows.as_bytes()).unwrap();
    let json = json!({"metric": {"__name__": "t_total", "p": "ü😀"}, "values": [1, "NaN"], "timestamps": [a, b]});
    let files = [
        format!("{open_metrics}# EOF").into_bytes(),
        open_metrics.replace('\n', "\r").into_bytes(),
        open_metrics.into_bytes(),
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.into_bytes(),
        gzip.finish().unwrap(),
        format!("{{\"t_total\",p=\"ü😀\"}} 1 {a}\n{{__name__=\"t_total\", p=\"ü😀\"}} NaN {b}\n").into_bytes(),
        format!("\u{feff}{json}\r\n").into_bytes(),
    ];
    for (index, content) in files.iter().enumerate() {
        fs::write(tool.path("input"), content).unwrap();
        let run = tool.import(&["input"]).expect(0, if index == 0 { &["1 exemplars, which are not imported"] } else { &[] });
        assert_eq!(run.counts(), if index == 0 { [2, 0, 0] } else { [0, 2, 0] }, "file {index}");
    }
    assert_eq!(tool.stored("t_total").into_keys().map(|(_, time_ms)| time_ms).collect::<Vec<_>>(), [b, a]);

    fs::write(tool.path("labels"), format!("l{{site=\"own\",replica=\"0\"}} 1 {a}\nl 1 {a}")).unwrap();
    tool.import(&["labels", "--label=site=eu", "--label=replica="]).expect(0, &[]);
    let series: Vec<_> = tool.stored("l").into_keys().map(|(labels, _)| labels).collect();
    assert_eq!(series, [r#"{__name__="l", site="eu"}"#, r#"{__name__="l", site="own"}"#]);
}

fn problems_are_named(tool: &Tool) {
    let (t, old) = (midnight(2), midnight(400));
    let long = "x".repeat(40_000);
    let text = format!("p 1 {t}\np 2 {t}\np 3 {old}\np 4 {t}000\np{{a=b}} 5 {t}\np 6\np{{a=\"{long}\"}} 7 {t}\n");
    fs::write(tool.path("bad.txt"), text).unwrap();
    let line = "bad.txt: line 5: expected a value in double quotes at column 5";
    tool.import(&["bad.txt"]).expect(1, &[line]);
    assert_eq!(tool.stored("p"), Content::new());
    let warnings = [line, "line 6: the sample has no timestamp", "has 1 samples from before", "1 samples in the future"];
    let run = tool.import(&["bad.txt", "--skip-damaged"]).expect(3, &warnings);
    assert_eq!((run.counts(), run.summary()["refused"].as_object().unwrap().len()), ([1, 0, 1], 3), "{run:#?}");

    fs::write(tool.path("cut.gz"), b"\x1f\x8b\x08\0\0\0\0\0\0\x03\x4b").unwrap();
    tool.import(&["cut.gz"]).expect(1, &["cut.gz: "]);
    fs::write(tool.path("archive"), b"PK\x03\x04\0\0").unwrap();
    tool.import(&["archive"]).expect(1, &["archive: the file is neither text nor"]);
    tool.import(&["absent"]).expect(1, &["absent: No such file"]);
    Tool::new(&tool.url)
        .import(&[tool.path("input").to_str().unwrap(), "--workspace=absent"])
        .expect(1, &["/workspaces/absent/api/v1/import/status: 404"]);
}

fn exports_report_what_they_cannot_hold(tool: &Tool) {
    let t = midnight(4);
    let mut samples = floats([t, t + 1, t + DAY_MS]);
    samples.floats[1].value = stale_nan();
    samples.floats[2].value = f64::NEG_INFINITY;
    let histogram = Samples { histograms: vec![(t, model::FloatHistogram::default())], ..Samples::default() };
    let labels = |name| Labels::from_pairs([("__name__", name), ("job", "e")]);
    write_block(&tool.path("mixed"), &[(labels("e.f"), samples), (labels("e_h"), histogram)]);
    tool.import(&["mixed"]).expect(0, &[]);

    let both = ["--match={job='e'}", "--match={'e.f'}"];
    let run = tool.export(&[&both[..], &["--format=openmetrics", "--output=-"]].concat());
    let run = run.expect(3, &["Exported 2 samples", "1 native histogram samples were left out", "1 stale markers were left out"]);
    assert_eq!(run.stdout, format!("{{\"e.f\",job=\"e\"}} 0 {}\n{{\"e.f\",job=\"e\"}} -Inf {}\n# EOF\n", t / 1000, (t + DAY_MS) / 1000));
    tool.export(&[both[1], "--format=json-lines", "--output=e.jsonl.gz"]).expect(0, &["Exported 3 samples"]);
    assert_eq!(tool.import(&["e.jsonl.gz"]).expect(0, &["JSON lines"]).counts(), [0, 3, 0]);
}
