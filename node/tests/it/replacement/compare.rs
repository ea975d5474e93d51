//! `flotilla tool compare`.

use super::{real_prometheus, value};
use crate::support::scrape::{Peer, flag, write};
use crate::support::{Single, eventually, files, flotilla, free_ports, get, now_ms, run};
use std::fmt::Write;
use std::path::Path;
use tempfile::TempDir;

/// Returns the exit status, and all that was printed.
pub(super) fn compare(arguments: &[&str]) -> (i32, String) {
    let output = flotilla().args(["tool", "compare"]).args(arguments).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Starts a node with 20 minutes of two counters. The last ten minutes are scraped `offset_ms` later. `edit` changes each line.
fn with_scrapes(dir: &TempDir, end_ms: i64, offset_ms: i64, flags: &[&str], edit: impl Fn(i64, String) -> String) -> Single {
    let mut text = String::new();
    for age in (0..80).rev() {
        let own_ms = if age < 40 { offset_ms } else { 0 };
        let time_ms = end_ms - age * 15_000 - 15_000 + own_ms;
        let count = (time_ms - end_ms + 2_000_000) / 1000;
        let mut lines = format!("scrape_duration_seconds{{job=\"j\"}} 0.0{} {time_ms}\n", 1 + own_ms);
        for code in [200, 500] {
            writeln!(lines, "requests_total{{job=\"j\",code=\"{code}\"}} {} {time_ms}", count * code).unwrap();
        }
        text.push_str(&edit(age, lines));
    }
    let node = Single::start(&[flags, &["--self-metrics.interval=0"]].concat());
    run(flotilla().args(["tool", "import", "--url", &node.url]).arg(write(dir, "scrapes.txt", &text))).unwrap();
    node
}

#[test]
fn scrape_times_are_told_from_planted_differences() {
    let dir = tempfile::tempdir().unwrap();
    let end_ms = now_ms() / 1000 * 1000;
    let dashboard =
        r#"{"panels": [{"targets": [{"expr": "sum(increase(requests_total{job=\"$job\"}[$__range]))"}, {"expr": "requests_total"}]}]}"#;
    let dashboard = write(&dir, "a.json", dashboard).display().to_string();
    let first = with_scrapes(&dir, end_ms, 0, &[], |_, lines| lines);
    let check = |second: &Single, time_ms: i64, expected_code: i32, expected: &str| {
        let (code, report) = compare(&[&first.url, &second.url, &format!("--time={}", time_ms / 1000), "--dashboards", &dashboard]);
        assert!(code == expected_code && report.contains(expected), "{expected}: {code} {report}");
    };
    check(&first, end_ms, 0, "dashboards        2             0");
    check(&first, end_ms - 86_400_000, 1, "nothing was compared");
    let later = with_scrapes(&dir, end_ms, 7000, &[], |_, lines| lines);
    check(&later, end_ms, 0, "dashboards        0             2");
    check(&later, end_ms - 700_000, 0, "dashboards        2             0");

    let planted =
        |edit: fn(i64, String) -> String, expected: &str| check(&with_scrapes(&dir, end_ms, 7000, &[], edit), end_ms, 1, expected);
    planted(|age, lines| if age == 63 { lines.replace("\"500\"} ", "\"500\"} 1") } else { lines }, " is 520000 against 1520000");
    planted(|age, lines| if (10..14).contains(&age) { String::new() } else { lines }, "the second server lacks the samples");
    planted(|_, lines| lines.replace("code=\"500\"", "code=\"\u{1b}\""), "DIFFERENT requests_total: ");
    planted(|age, lines| if age < 45 { lines.replace("\"500\"} ", "\"500\"} 9") } else { lines }, "DIFFERENT requests_total: ");
    // Another lookback stands for an engine that computes wrong answers.
    for (offset_ms, expected) in [(0, "although the samples are identical"), (7000, "the second server's answer")] {
        check(&with_scrapes(&dir, end_ms, offset_ms, &["--query.lookback-delta=1s"], |_, lines| lines), end_ms, 1, expected);
    }
}

#[test]
fn a_target_a_rule_and_an_alert_that_one_server_lacks_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let target = Peer::start();
    write(&dir, "a.rules", "groups: [{name: g, interval: 1s, rules: [{alert: Paged, expr: answer}]}]");
    let first = Single::start(&[&flag(&write(&dir, "prometheus.yml", &format!("rule_files: [a.rules]\n{}", target.jobs(&["j"]))))]);
    eventually("the alert fires", || get(first.port, "/api/v1/alerts").filter(|reply| reply.1.contains("firing")));
    let second = Single::start(&[]);
    let (code, report) = compare(&[&first.url, &format!("127.0.0.1:{}", second.port), "--wait=1s", "--time=0s"]);
    for expected in ["DIFFERENT target http://127.0.0.1:", "DIFFERENT rule Paged", "firing on the first server, missing on the second"] {
        assert!(code == 1 && report.contains(expected), "{expected}: {report}");
    }
    assert!(matches!(compare(&[&first.url, &first.url, "--time=30d"]), (1, report) if report.contains("nothing was compared")));
    let closed = format!("127.0.0.1:{}", free_ports(1));
    assert!(matches!(compare(&[&first.url, &closed]), (1, report) if report.contains(&closed)));
    assert!(compare(&[&first.url, &first.url, "--query-log", dir.path().join("a.rules").to_str().unwrap()]).1.contains("has no query"));
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE, FLOTILLA_CLIENTS"]
fn prometheus_equals_itself_and_a_second_one_with_public_rules_dashboards_and_its_query_log() {
    let public = Path::new(&std::env::var("FLOTILLA_CONFORMANCE").unwrap()).to_owned();
    let port = free_ports(2);
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let start = |index: u16| {
        let dir = &dirs[usize::from(index)];
        write(dir, "a.rules", "groups: [{name: g, rules: [{record: r, expr: 'sum(rate(prometheus_http_requests_total[10s]))'}]}]");
        let global =
            format!("{{scrape_interval: 1s, evaluation_interval: 1s, query_log_file: log, external_labels: {{replica: '{index}'}}}}");
        let job = format!("{{job_name: prometheus, static_configs: [targets: ['127.0.0.1:{port}']]}}");
        write(dir, "prometheus.yml", &format!("{{global: {global}, rule_files: [a.rules], scrape_configs: [{job}]}}"));
        real_prometheus(dir, port + index, &[])
    };
    let servers = [start(0), start(1)];
    eventually("both have scraped", || (0..2).all(|index| value(port + index, "count_over_time(r[1h])%3E9").is_string()).then_some(()));
    // The requests of a comparison add series to the scraped server, which then have too few samples.
    let time = format!("--time={}", now_ms() / 1000 - 2);
    let log = dirs[0].path().join("log").display().to_string();
    let dashboards =
        files(&public.join("dashboards")).into_iter().map(|path| path.display().to_string()).filter(|path| path.ends_with(".json"));
    let dashboards: Vec<String> = dashboards.collect();
    assert!(!dashboards.is_empty());
    for second in &servers {
        let (code, report) = compare(&[&servers[0].url, &second.url, &time, "--query-log", &log]);
        assert!(code == 0 && report.contains("query log"), "{report}");
    }
    let arguments =
        [&servers[0].url, &servers[0].url, "--time=2s", "--dashboards"].into_iter().chain(dashboards.iter().map(String::as_str));
    let (code, report) = compare(&arguments.collect::<Vec<_>>());
    assert!(matches!(code, 0 | 3) && report.matches("NOT COMPARED ").count() < 10, "{report}");
}
