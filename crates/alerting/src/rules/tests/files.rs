//! Reading and writing rule files.

use super::*;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;

const FILE: &str = r#"groups:
  - name: node
    interval: 30s
    query_offset: 0s
    limit: 10
    labels:
      team: "no"
    rules:
      - record: job:up:sum
        expr: |
          sum by (job) (
            up
          )
      - alert: Down
        expr: "up == 0"
        for: 1h30m
        keep_firing_for: 5m
        annotations:
          summary: "{{ $labels.job }} is \"down\""
  - name: empty
    rules: []
"#;

fn errors(text: &str) -> String {
    parse_file(text.as_bytes(), &check_expr).unwrap_err().to_string()
}

#[test]
fn a_file_is_written_as_it_was_read() {
    let groups = parse_file(FILE.as_bytes(), &check_expr).unwrap().groups;
    assert_eq!((groups[0].interval_ms, groups[0].query_offset_ms, groups[0].rules[1].for_ms), (Some(30_000), Some(0), 5_400_000));
    assert_eq!(file_to_yaml(&groups), FILE);
    assert_eq!(namespaces_to_yaml([("a: b", &groups[1..])]), "\"a: b\":\n  - name: empty\n    rules: []\n");
    assert_eq!(file_to_yaml(&[]), "groups: []\n");
}

#[test]
fn all_faults_are_reported_with_their_lines() {
    let text = FILE.replace("up == 0", "up(").replace("$labels", "$label").replace("30s", "30").replace("name: empty", "name: node");
    let expected = r#"line 3: field 'interval': not a valid duration string: "30"
line 15: group "node", rule 2, "Down": could not parse expression: unclosed left parenthesis
line 19: group "node", rule 2, "Down": annotation "summary": template: __alert_Down:1: undefined variable "$label"
line 20: groupname: "node" is repeated in the same file"#;
    assert_eq!(errors(&text), expected);
    assert_eq!(errors(&format!("groups: [{}]", "{},".repeat(1000))).lines().count(), 100);
}

#[test]
fn repetition_is_bounded() {
    let file = |labels: &str, rule: &str, copies| {
        format!("groups: [{{name: g, labels: {{{labels}}}, rules: [&r {rule}{}]}}]", ", *r".repeat(copies))
    };
    let labels: String = (0..2000).map(|index| format!("l{index}: v,")).collect();
    let long = "a".repeat(2000);
    for (labels, rule) in [
        ("", format!("{{alert: A, expr: x, annotations: {{a: '{long}{{{{1}}}}'}}}}")),
        ("", format!("{{alert: A, expr: {long}}}")),
        (&labels, "{alert: A, expr: x}".to_owned()),
    ] {
        assert!(parse_file(file(labels, &rule, 100).as_bytes(), &check_expr).is_ok());
        let errors = parse_file(file(labels, &rule, 1000).as_bytes(), &check_expr).unwrap_err().0;
        assert_eq!(Vec::from_iter(errors.into_iter().map(|error| error.cause)), [Cause::TooRepetitive]);
    }
}

#[test]
fn a_file_for_mimirtool_is_recognized() {
    assert!(errors("namespace: a\ngroups: []").contains("--namespace"));
}

#[test]
fn a_manifest_is_recognized() {
    for text in ["kind: PrometheusRule\nspec: {groups: []}", "kind: List\nitems: [{kind: PrometheusRule}]"] {
        assert!(errors(text).contains("upload the content of its `spec`"));
    }
}

#[test]
fn a_second_document_gives_a_warning() {
    assert_eq!(parse_file(b"groups: []\n---\ngroups: []\n", &check_expr).unwrap().warnings.len(), 1);
}

fn text() -> impl Strategy<Value = String> {
    prop_oneof![
        "[-a:#'\"|>&*!%@`\\\\\\[\\]}?,~. \t\n\n\r\u{0}\u{7f}\u{85}\u{a0}\u{2028}\u{feff}ä😀]{1,8}",
        "[a#:\t \n]{1,8}",
        "null|true|No|y|1e3|007|<<|---|a{1100}",
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_text_survives_writing_and_reading(name in text(), key in text(), value in text()) {
        let mut group = group("{name: g, rules: [{alert: A, expr: x}]}");
        group.rules[0].annotations.0.insert(key, expand::Text::new(&value, None));
        (group.name, group.rules[0].name, group.rules[0].expr) = (name.clone(), name, value);
        prop_assert_eq!(&parse_group(group_to_yaml(&group).as_bytes(), &check_expr).unwrap(), &group);
        let groups = [group];
        prop_assert_eq!(parse_file(file_to_yaml(&groups).as_bytes(), &check_expr).unwrap().groups, groups);
    }

    #[test]
    fn any_edit_of_a_file_is_read_or_refused(at in 0..FILE.len(), removed in 0..20_usize, inserted in text()) {
        let text = [&FILE[..at], &inserted, &FILE[FILE.len().min(at + removed)..]].concat();
        match parse_file(text.as_bytes(), &check_expr) {
            Ok(file) => prop_assert_eq!(parse_file(file_to_yaml(&file.groups).as_bytes(), &check_expr).unwrap().groups, file.groups),
            Err(errors) => prop_assert!(!errors.0.is_empty()),
        }
    }
}

#[test]
fn values_of_the_wrong_shape_are_named() {
    for (rule, message) in [
        (json!({"alert": "A", "expr": "x", "labels": ["a"]}), "labels must be a mapping"),
        (json!({"alert": "A", "expr": {"a": "b"}}), "expr must be text; put a value that starts with { or [ in quotes"),
        (json!({"alert": "A", "expr": "x", "annotation": {}}), "field annotation not found in a rule; the fields are record, alert"),
        (json!("text"), "a rule must be a mapping"),
    ] {
        let errors = errors(&json!({"groups": [{"name": "g", "rules": [rule]}]}).to_string());
        assert!(errors.contains(message), "{errors}");
    }
}

#[test]
fn the_group_fields_of_mimir_are_read_and_written_back_under_their_own_names() {
    let read = |fields: &str| parse_group(format!("name: g\n{fields}rules: []\n").as_bytes(), &|_| Ok(()));
    let all = "evaluation_delay: 1m\nalign_evaluation_time_on_interval: true\nsource_tenants:\n  - b\n  - \"1\"\n";
    let group = read(all).unwrap();
    assert_eq!((group.query_offset_ms, group.mimir.is_aligned), (Some(60_000), true));
    assert_eq!(group.mimir.source_tenants, ["b", "1"]);
    assert_eq!(parse_file(file_to_yaml(std::slice::from_ref(&group)).as_bytes(), &|_| Ok(())).unwrap().groups, [group]);
    for fields in [all, "query_offset: 1m\nevaluation_delay: 1m\n", ""] {
        assert_eq!(group_to_yaml(&read(fields).unwrap()), format!("name: g\n{fields}rules: []\n"));
    }
    for (fields, error) in [
        ("query_offset: 1m\nevaluation_delay: 2m\n", "have different values"),
        ("align_evaluation_time_on_interval: 5\n", "must be true or false"),
        ("source_tenants: a\n", "must be a list"),
        ("source_tenants: ['']\n", "must be a workspace ID"),
    ] {
        assert!(read(fields).unwrap_err().to_string().contains(error), "{fields}");
    }
}
