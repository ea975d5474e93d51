//! Checks the expected results against the real promtool and amtool.

use super::{TemplateSet, cases};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

fn client(name: &str, directory: &Path, arguments: &[&str]) -> Output {
    #[allow(clippy::disallowed_methods)]
    let python = PathBuf::from(std::env::var("FLOTILLA_CLIENTS").expect("FLOTILLA_CLIENTS names the Python beside the clients"));
    Command::new(python.with_file_name(name)).current_dir(directory).args(arguments).output().unwrap()
}

fn write_rule(directory: &Path, annotations: &serde_json::Value) {
    let file = json!({"groups": [{"name": "g", "rules": [{"alert": "A", "expr": "up", "annotations": annotations}]}]});
    std::fs::write(directory.join("rules.yml"), file.to_string()).unwrap();
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn promtool_expands_annotations_to_the_same_text() {
    let directory = tempfile::tempdir().unwrap();
    let numbered = || cases::RULE.iter().enumerate().map(|(index, case)| (format!("a{index:02}"), case));
    write_rule(directory.path(), &numbered().map(|(name, case)| (name, case.0)).collect());
    let annotations: serde_json::Value = numbered().map(|(name, case)| (name, case.1)).collect();
    let alert = json!({"exp_labels": {"instance": "db.example.com:9100", "job": "node"}, "exp_annotations": annotations});
    let test = json!({
        "input_series": [{"series": r#"up{instance="db.example.com:9100", job="node"}"#, "values": "1234.5678"}],
        "external_labels": {"region": "eu"},
        "external_url": "http://p.test/a",
        "alert_rule_test": [{"eval_time": "0s", "alertname": "A", "exp_alerts": [alert]}],
    });
    std::fs::write(directory.path().join("test.yml"), json!({"rule_files": ["rules.yml"], "tests": [test]}).to_string()).unwrap();
    let output = client("promtool", directory.path(), &["test", "rules", "--diff", "test.yml"]);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn promtool_refuses_the_invalid_templates() {
    let directory = tempfile::tempdir().unwrap();
    write_rule(directory.path(), &cases::INVALID.iter().enumerate().map(|(index, case)| (format!("a{index}"), case.0)).collect());
    let errors = String::from_utf8(client("promtool", directory.path(), &["check", "rules", "rules.yml"]).stderr).unwrap();
    let accepted: Vec<_> =
        cases::INVALID.iter().enumerate().filter(|(index, _)| !errors.contains(&format!("annotation \"a{index}\""))).collect();
    assert!(accepted.is_empty(), "{accepted:?}");
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn amtool_renders_the_same_text_and_html() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("data.json"), serde_json::to_vec(&super::data()).unwrap()).unwrap();
    std::fs::write(directory.path().join("empty.tmpl"), "").unwrap();
    let render = |kind: &str, source: &str| {
        let (kind, source) = (format!("--template.type={kind}"), format!("--template.text={source}"));
        let output = client(
            "amtool",
            directory.path(),
            &["template", "render", "--template.glob=*.tmpl", "--template.data=data.json", &kind, &source],
        );
        if output.status.success() { Ok(String::from_utf8(output.stdout).unwrap()) } else { Err(String::from_utf8(output.stderr).unwrap()) }
    };
    for (kind, cases) in [("text", cases::TEXT), ("html", cases::HTML)] {
        let (sources, expected): (Vec<_>, Vec<_>) = cases.iter().copied().unzip();
        assert_eq!(render(kind, &sources.join("\n")).unwrap().lines().collect::<Vec<_>>(), expected);
    }
    for (source, _) in cases::FAILING {
        assert!(render("text", source).is_err_and(|error| error.contains("executing")), "{source}");
    }
    let whole = TemplateSet::new().expand_text("{{ toJson . }}", &super::data().to_value(), 0).unwrap();
    assert_eq!(render("text", "{{ toJson . }}").unwrap(), whole);
}
