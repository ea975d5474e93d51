use super::*;
use meta::{MetaCommand, MetaResponse, MetaState, testing};

fn read(text: &str) -> Result<Sections, String> {
    let root = yaml::parse(text.as_bytes(), yaml::Dialect::Configuration).unwrap().root;
    let config = Config {
        otlp: root.get("otlp").cloned(),
        evaluation_interval_ms: root.get("interval").map(|_| 15_000),
        external_labels: root.get("site").map(|site| ("site".to_owned(), site.as_text().unwrap().to_owned())).into_iter().collect(),
        ..Config::default()
    };
    Sections::read(&config, Path::new("p.yml")).map_err(|error| error.to_string())
}

fn cluster() -> MetaState {
    let mut meta = testing::founded(&["", "", ""]);
    meta.level = meta::LEVEL;
    testing::workspace(&mut meta, "w", 1);
    meta
}

fn serve(meta: &mut MetaState, command: ServiceCommand) {
    let response = meta.apply(MetaCommand::Serve { id: "w".into(), command, token: None, now_ms: 1 });
    assert!(matches!(response, MetaResponse::Workspace { .. }), "{response:?}");
}

/// Applies a file one command at a time, as leaders that fail after each would. Returns the stored rule settings.
fn apply(meta: &mut MetaState, text: &str) -> Value {
    let sections = read(text).unwrap();
    for _ in 0..4 {
        sections.commands(&meta.workspaces["w"]).unwrap().into_iter().take(1).for_each(|command| serve(meta, command));
    }
    assert_eq!(sections.commands(&meta.workspaces["w"]).unwrap(), [], "nothing is written when nothing has changed");
    let stored = meta.workspaces["w"].service.rule_settings.clone().unwrap_or_default();
    Settings::parse(&stored).unwrap();
    settings::text_to_json(&stored).unwrap()
}

#[test]
fn a_section_that_the_file_lacks_stays_and_one_that_it_loses_is_undone() {
    let mut meta = cluster();
    let own = "alerting: {alertmanagers: [{basic_auth: {username: u, password: '007'}, static_configs: [{targets: [mine]}]}]}";
    serve(&mut meta, ServiceCommand::PutRuleSettings { text: Some(own.to_owned()) });
    let own = settings::text_to_json(own).unwrap();

    let stored = apply(&mut meta, "{site: eu, interval: 1, otlp: {promote_resource_attributes: [a], delta: }}");
    assert_eq!(stored["global"], json!({"external_labels": {"site": "eu"}, "evaluation_interval": "15s"}));
    assert_eq!(stored["alerting"], own["alerting"]);
    assert!(meta.workspaces["w"].service.otlp.promotes("a"));
    let warning = override_warning(&meta.workspaces["w"], &Section::RULE_SETTINGS);
    assert_eq!(warning.unwrap(), "the operator's prometheus.yml overrides external_labels, evaluation_interval");

    assert_eq!(apply(&mut meta, "{otlp: }"), own);
    assert!(meta.workspaces["w"].service.otlp.is_default() && meta.workspaces["w"].tags.is_empty());

    serve(&mut meta, ServiceCommand::PutRuleSettings { text: None });
    apply(&mut meta, "{site: eu}");
    apply(&mut meta, "{}");
    assert_eq!(meta.workspaces["w"].service.rule_settings, None);
}

#[test]
fn an_invalid_section_names_its_line() {
    for (text, expected) in [
        ("otlp:\n  promote: []", "p.yml: line 2: "),
        ("otlp:\n  ignore_resource_attributes: [a]", "p.yml: line 2: otlp: ignore_resource_attributes requires"),
    ] {
        let error = read(text).err().unwrap();
        assert!(error.starts_with(expected), "{text}: {error}");
    }
}
