//! Both rule commands, on public files and on files whose exit code the real promtool confirms.

use crate::{Command, ToolArgs, check_rules};
use clap::Parser;
use std::path::{Path, PathBuf};

#[derive(Parser)]
struct Cli {
    #[command(flatten)]
    args: ToolArgs,
}

/// Returns the exit code and the output.
fn tool(command: &str, options: &[&str], file: &Path) -> (u8, String) {
    let arguments = [&["tool", command], options, &[file.to_str().unwrap()]].concat();
    let (mut out, mut errors) = (Vec::new(), Vec::new());
    let parsed = Cli::parse_from(arguments).args.command;
    let code = if let Command::CheckRules(args) = &parsed {
        check_rules::run(args, &mut out, &mut errors)
    } else if let Command::TestRules(args) = &parsed {
        super::run(args, &mut out, &mut errors)
    } else {
        panic!("{command} is not a rule command")
    };
    (code.unwrap(), String::from_utf8([out, errors].concat()).unwrap())
}

#[allow(clippy::disallowed_methods)]
fn path_in(variable: &str) -> PathBuf {
    std::env::var(variable).unwrap_or_else(|_| panic!("{variable} is not set")).into()
}

/// Returns the files that a list of recorded results names, each with its record.
fn recorded(list: &str) -> Vec<(PathBuf, serde_json::Value)> {
    let list = path_in("FLOTILLA_CONFORMANCE").join(list);
    let text = std::fs::read_to_string(&list).unwrap();
    let records = text.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    records.map(|record| (list.with_file_name(record["file"].as_str().unwrap()), record)).collect()
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
fn all_public_rule_files_load_and_survive_writing() {
    let files = recorded("rules/files.jsonl");
    assert_eq!(files.len(), 98);
    for (file, record) in files {
        let (code, output) = tool("check-rules", &[], &file);
        assert!(code == 0 && output.contains(&format!("SUCCESS: {} rules found", record["rules"])), "{output}");
        let groups = check_rules::load(Some(&file), base::config::QueryFeatures::default()).unwrap().groups;
        let written = alerting::rules::file_to_yaml(&groups);
        assert_eq!(alerting::rules::parse_file(written.as_bytes(), &|_| Ok(())).unwrap().groups, groups);
    }
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
fn all_unit_tests_of_the_kubernetes_mixin_pass() {
    let files = recorded("rules/unit-tests.jsonl");
    assert_eq!(files.len(), 76);
    let results = files.iter().map(|(file, _)| tool("test-rules", &[], file));
    let failures: String = results.filter(|(code, output)| *code != 0 || output.contains("WARNING")).map(|(_, output)| output).collect();
    assert!(failures.is_empty(), "{failures}");
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
fn the_rule_files_of_prometheus_get_their_recorded_results() {
    for (file, record) in recorded("prometheus-testdata/rulefmt/expected.jsonl") {
        let (code, output) = tool("check-rules", &[], &file);
        // Names are validated as UTF-8, the default of Prometheus 3, so a file that only the legacy scheme refuses is valid.
        if record["ok"] == true || record["name_validation"] == "legacy" {
            assert_eq!(code, 0, "{output}");
        } else {
            assert!(code == 1 && output.contains(record["error_contains"].as_str().unwrap()), "{output}");
        }
    }
}

#[test]
#[ignore = "needs FLOTILLA_CONFORMANCE"]
fn the_unit_tests_of_promtool_get_their_recorded_results() {
    for (file, record) in recorded("prometheus-testdata/rule-unit-tests/expected.jsonl") {
        // The result of this file was recorded with this option. Its other test is meant to fail.
        let options: &[&str] = if file.ends_with("rules_run_fuzzy.yml") { &["--run=correct"] } else { &[] };
        let (code, output) = tool("test-rules", options, &file);
        assert_eq!(code, u8::from(record["passes"] == false), "{output}");
    }
}

/// Options, a rule file, and the exit code of `check-rules`.
const RULE_FILES: &[(&[&str], &str, u8)] = &[
    (&[], "", 0),
    (&[], "groups:", 0),
    (&[], "groups: [{name: g}]", 0),
    (&[], "groups: [~, {name: g, rules: [~]}]", 0),
    (&[], "groups: []\n---\nanything", 0),
    (&[], "groups: [{name: 1, interval: 0, limit: -1, query_offset: ~, rules: [{record: a b, expr: 1, for: 0s, annotations: {}}]}]", 0),
    (&[], "groups: [{name: g, labels: {a: '{{'}, rules: [{record: r, expr: up, labels: {a.b: '{{', c: ~, d: 1.0}}]}]", 0),
    (&[], "groups: [{name: g, rules: [&a {alert: A, expr: up}, {<<: *a, alert: B, annotations: {__name__: x}}]}]", 0),
    (&[], "groups: [{name: g, rules: [{record: r, expr: up}, {record: r, expr: up}]}]", 0),
    (&["--lint-fatal"], "groups: [{name: g, rules: [{record: r, expr: up}, {record: r, expr: up}]}]", 3),
    (&["--lint-fatal", "--lint=none"], "groups: [{name: g, rules: [{record: r, expr: up}, {record: r, expr: up}]}]", 0),
    (&[], "[]", 1),
    (&[], "groups: {}", 1),
    (&[], "kind: PrometheusRule\nspec: {groups: []}", 1),
    (&[], "groups: [{rules: []}]", 1),
    (&[], "groups: [{name: g, name: h}]", 1),
    (&[], "groups: [{name: g, interval: 60}]", 1),
    (&[], "groups: [{name: g, interval: ''}]", 1),
    (&[], "groups: [{name: g, query_offset: -1m}]", 1),
    (&[], "groups: [{name: g, limit: '1'}]", 1),
    (&[], "groups: [{name: g, labels: {__name__: a}}]", 1),
    (&[], "groups: [{name: g, rules: [{alert: A, expr: up, for: 1.5m}]}]", 1),
    (&[], "groups: [{name: g, rules: [{alert: A, expr: up, labels: {'': a}}]}]", 1),
    (&[], "groups: [{name: g, rules: [{alert: A, expr: up, labels: {a: [b]}}]}]", 1),
    (&[], "groups: [{name: g, rules: [{alert: A, expr: up, annotations: {a: {{ $value }} }}]}]", 1),
    (&[], "groups: [{name: g, rules: [{alert: A, expr: 'rate(up)'}]}]", 1),
    (&[], "groups: [{name: g, rules: [{alert: A, expr: 'limitk(1, up)'}]}]", 1),
    (&[], "groups: [{name: g, rules: [{record: r, expr: up, annotations: {a: b}}]}]", 1),
];

const RULES: &str = "
groups:
  - name: alerts
    rules:
      - alert: Down
        expr: job:up == 0
        for: 2m
        keep_firing_for: 2m
        labels: {region: '{{ $externalLabels.region }}', optional: '{{ $labels.missing }}'}
        annotations: {count: '{{ query \"count(up)\" | first | value }}'}
  - name: records
    limit: 2
    rules:
      - {record: 'job:up', expr: sum by (job) (up)}
      - {record: doubled, expr: h * 2}
  - name: late
    query_offset: 1m
    rules:
      - {record: late, expr: time()}
";

const INPUT: &str = "input_series: [{series: 'up{job=\"a\"}', values: 0x3 1x2 _ stale}, {series: h, values: '{{count:1 sum:2 buckets:[1]}}x9'}], external_labels: {region: eu}";

/// Options, fields of a test file, fields of its test besides [`INPUT`], and the exit code of `test-rules`.
const TESTS: &[(&[&str], &str, &str, u8)] = &[
    (
        &[],
        "group_eval_order: [records, alerts]",
        "alert_rule_test: [{eval_time: 1m59s, alertname: Down}, {eval_time: 6m, alertname: Down}]",
        0,
    ),
    (&[], "group_eval_order: [records, alerts]", "alert_rule_test: [{eval_time: 2m, alertname: Down}]", 1),
    (&[], "group_eval_order: [alerts, records]", "alert_rule_test: [{eval_time: 2m, alertname: Down}]", 0),
    (
        &[],
        "group_eval_order: [records, alerts]",
        "alert_rule_test: [{eval_time: 5m, alertname: Down, exp_alerts: [{exp_labels: {job: a, region: eu}, exp_annotations: {count: 1}}]}]",
        0,
    ),
    (
        &[],
        "group_eval_order: [records, alerts]",
        "alert_rule_test: [{eval_time: 5m, alertname: Down, exp_alerts: [{exp_labels: {job: a, region: eu}}]}]",
        1,
    ),
    (
        &[],
        "group_eval_order: [records, alerts]",
        r#"promql_expr_test: [{expr: ALERTS, eval_time: 6m}, {expr: ALERTS, eval_time: 2m, exp_samples: [{value: 1,
          labels: 'ALERTS{alertname="Down", alertstate="firing", job="a", region="eu", optional="{{ $labels.missing }}"}'}]}]"#,
        0,
    ),
    (
        &[],
        "",
        "promql_expr_test: [{expr: 'job:up', eval_time: 8m}, {expr: 'job:up', eval_time: 7m, exp_samples: [{labels: 'job:up{job=\"a\"}', value: 1}]}]",
        0,
    ),
    (&[], "", "promql_expr_test: [{expr: late, eval_time: 5m, exp_samples: [{labels: late, value: 240}]}]", 0),
    (
        &[],
        "",
        "promql_expr_test: [{expr: doubled, eval_time: 1m, exp_samples: [{labels: doubled, histogram: '{{count:2 sum:4 counter_reset_hint:not_reset buckets:[2]}}'}]}]",
        0,
    ),
    (
        &[],
        "",
        "promql_expr_test: [{expr: doubled, eval_time: 1m, exp_samples: [{labels: doubled, histogram: '{{count:2 sum:4 buckets:[2]}}'}]}]",
        1,
    ),
    (&[], "", "promql_expr_test: [{expr: doubled, eval_time: 1m, exp_samples: [{labels: doubled}]}]", 1),
    (&[], "", "interval: 10s, promql_expr_test: [{expr: 'sum(up)', eval_time: 50s, exp_samples: [{value: 0}]}]", 0),
    (
        &[],
        "evaluation_interval: 10s",
        "promql_expr_test: [{expr: 'count_over_time(vector(1)[1m:])', eval_time: 1m, exp_samples: [{labels: '{}', value: 6}]}]",
        0,
    ),
    (&[], "", "promql_expr_test: [{expr: 0.1 + 0.2, exp_samples: [{value: 0.3}]}]", 1),
    (&[], "fuzzy_compare: true", "promql_expr_test: [{expr: 0.1 + 0.2, exp_samples: [{value: 0.3}]}]", 0),
    (&[], "", "promql_expr_test: [{expr: 1 / 0, exp_samples: [{value: .inf}]}]", 0),
    (&[], "", "promql_expr_test: [{expr: 0 / 0, exp_samples: [{value: .nan}]}]", 1),
    (&[], "", "promql_expr_test: [{expr: h, exp_samples: [{labels: h, histogram: '{{count:1 sum:3 buckets:[1]}}'}]}]", 1),
    (&[], "", "promql_expr_test: [{expr: 'up[1m]'}]", 1),
    (&[], "", "promql_expr_test: [{expr: 1, exp_samples: [{labels: 'a{', value: 1}]}]", 1),
    (&[], "", "alert_rule_test: [{eval_time: 1m}]", 1),
    (&[], "", "alert_rules_test: []", 1),
    (&[], "group_eval_order: [a, a]", "", 1),
    (&["--run=^pass", "--run=other"], "", "name: fails, promql_expr_test: [{expr: 1}]", 0),
    (&["--run=^pass", "--run=ail"], "", "name: fails, promql_expr_test: [{expr: 1}]", 1),
];

/// Groups that run in the order `a`, `b` over [`INPUT`], and the error of `test-rules`, if any.
const WRITES: &[(&str, &str)] = &[
    ("{name: a, rules: [{record: a, expr: vector(1)}, {record: a, expr: vector(2)}]}", "duplicate sample for timestamp"),
    ("{name: a, rules: [{record: a, expr: vector(1)}]}, {name: b, rules: [{record: a, expr: vector(1)}]}", ""),
    ("{name: a, rules: [{record: up, expr: up + 1}]}", "duplicate sample for timestamp"),
    ("{name: a, rules: [{record: a, expr: h}, {record: a, expr: h}]}", ""),
    ("{name: a, rules: [{record: a, expr: h}, {record: a, expr: h * 2}]}", "duplicate sample for timestamp"),
    ("{name: a, rules: [{record: a, expr: h}, {record: a, expr: vector(1)}]}", "duplicate sample for timestamp"),
    ("{name: a, rules: [{record: a, expr: h * -1}]}", "negative"),
    ("{name: a, rules: [{alert: A, expr: vector(1)}, {alert: A, expr: vector(time()) > 0}]}", "duplicate sample for timestamp"),
    (
        "{name: a, rules: [{record: a, expr: vector(1)}]}, {name: b, query_offset: 1m, rules: [{record: a, expr: vector(1)}]}",
        "out of order",
    ),
    ("{name: a, rules: [{record: a, expr: vector(time()) > 0}, {record: a, expr: vector(time()) == 0}]}", ""),
    ("{name: a, rules: [{record: a, expr: vector(time()) == 0}, {record: a, expr: vector(time()) > 0}]}", "duplicate sample for timestamp"),
];

/// Writes a test of `groups` into `directory`, and returns its path.
fn test_of_writes(directory: &Path, groups: &str) -> PathBuf {
    std::fs::write(directory.join("writes.yml"), format!("groups: [{groups}]")).unwrap();
    let test = format!(
        "rule_files: [writes.yml]\ngroup_eval_order: [a, b]\ntests: [{{{INPUT}, promql_expr_test: [{{expr: none, eval_time: 2m}}]}}]"
    );
    std::fs::write(directory.join("test.yml"), test).unwrap();
    directory.join("test.yml")
}

#[test]
fn results_that_only_a_node_refuses_fail_too() {
    let directory = tempfile::tempdir().unwrap();
    let many: String = (0..1024).map(|n| format!("l{n}: a, ")).collect();
    for (fields, error, code_without_limits) in [
        ("labels: {__tenant_id__: a}".to_owned(), "reserved label __tenant_id__", 1),
        (format!("labels: {{a: {}}}", "x".repeat(40_000)), "labels size bytes exceeded", 1),
        (format!("labels: {{{many}}}"), "too many labels", 1),
        ("query_offset: 4h".to_owned(), "too old sample", 0),
    ] {
        let file = test_of_writes(directory.path(), &format!("{{name: a, {fields}, rules: [{{alert: A, expr: vector(1)}}]}}"));
        let (code, output) = tool("test-rules", &[], &file);
        assert!(code == 1 && output.contains(error), "{error}: {output}");
        assert_eq!(tool("test-rules", &["--ignore-limits"], &file).0, code_without_limits, "{error}");
    }
}

/// Checks the exit codes that `run` returns for a verb (`check` or `test`), options and a file.
fn check_exit_codes(run: impl Fn(&str, &[&str], &Path) -> (u8, String)) {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("a.rules"), RULES).unwrap();
    let file = directory.path().join("file.yml");
    let checks = RULE_FILES.iter().map(|(options, text, code)| ("check", options, (*text).to_owned(), code));
    let test_file = |fields, test| format!("rule_files: ['*.rules', missing.yml]\n{fields}\ntests: [{{{INPUT}, {test}}}]");
    let tests = TESTS.iter().map(|(options, fields, test, code)| ("test", options, test_file(fields, test), code));
    let mut wrong = String::new();
    for (verb, options, text, expected) in checks.chain(tests) {
        std::fs::write(&file, &text).unwrap();
        let (code, output) = run(verb, options, &file);
        if code != *expected {
            wrong += &format!("{text}\nexit code {code}: {output}\n");
        }
    }
    for (groups, error) in WRITES {
        let (code, output) = run("test", &[], &test_of_writes(directory.path(), groups));
        if code != u8::from(!error.is_empty()) || !output.contains(error) {
            wrong += &format!("{groups}\nexit code {code}: {output}\n");
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
    for verb in ["check", "test"] {
        assert_eq!(run(verb, &[], &directory.path().join("missing.yml")).0, 1);
    }
}

#[test]
fn good_and_bad_files_get_their_exit_codes() {
    check_exit_codes(|verb, options, file| tool(&format!("{verb}-rules"), options, file));
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn promtool_gives_the_same_exit_codes() {
    check_exit_codes(|verb, options, file| {
        let mut promtool = std::process::Command::new(path_in("FLOTILLA_CLIENTS").with_file_name("promtool"));
        let output = promtool.args([verb, "rules"]).args(options).arg(file).output().unwrap();
        (output.status.code().unwrap() as u8, String::from_utf8(output.stderr).unwrap())
    });
}

#[test]
fn a_test_that_would_not_end_is_refused() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "evaluation_interval: 1ms\ntests: [{promql_expr_test: [{expr: 1, eval_time: 100y}]}]").unwrap();
    let (code, output) = tool("test-rules", &[], file.path());
    assert!(code == 1 && output.contains("raise evaluation_interval"), "{output}");
}
