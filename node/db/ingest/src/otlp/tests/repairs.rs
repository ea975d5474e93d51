//! Values that are too long, and text that is not valid UTF-8.

use super::*;
use model::Labels;

fn series(split: &SplitRequest) -> Vec<Labels> {
    split.parts.iter().flat_map(|part| Rows::new(&part.rows)).map(|row| labels_of(row.unwrap().labels).unwrap()).collect()
}

#[test]
fn a_long_resource_attribute_is_shortened_with_a_warning_and_stays_distinct() {
    let setup = Setup::new("{}");
    let stored = |args: &str| {
        let request = request(&[("service.name", "jvm"), ("process.command_args", args), ("os", "linux")], &[gauge("m", &[])]);
        let split = setup.json(&request);
        assert!(split.rejected.is_empty());
        // The series cache does not silence the warning.
        assert_eq!(setup.split(&protobuf(&request), true).unwrap().findings.warnings, split.findings.warnings);
        let target_info = series(&split).remove(1);
        assert_eq!((target_info.metric_name(), target_info.get("os")), ("target_info", Some("linux")));
        (target_info.get("process_command_args").unwrap().to_owned(), split.findings.warnings)
    };
    let (value, warnings) = stored(&"a".repeat(2593));
    assert_eq!(value, format!("{}...35a3ab623bde5171", "a".repeat(2029)));
    assert_eq!(warnings, ["the value of label \"process_command_args\" is too long, and is shortened from 2593 to 2048 bytes"]);
    assert_ne!(stored(&format!("{}b", "a".repeat(2592))).0, value);
    assert_eq!(stored(&"a".repeat(2048)), ("a".repeat(2048), Vec::new()));
    assert_eq!(stored(&"é".repeat(1025)).0.len(), 2047);
    assert_eq!(stored(&"a".repeat(300_000)).0.len(), 2048);
}

#[test]
fn inherited_values_are_shortened_alike_in_all_series_and_those_of_a_point_are_not() {
    let (long, own) = ("r".repeat(3000), "p".repeat(40_000));
    let metrics = [gauge("m", &[]), gauge("own", &[("a", &own)])];
    let mut request = request(&[("service.name", &long), ("args", &long)], &metrics);
    request["resourceMetrics"][0]["scopeMetrics"][0]["schemaUrl"] = json!("u".repeat(3000));
    let split = Setup::new("{promote_resource_attributes: [args], promote_scope_metadata: true}").json(&request);
    let [point, target_info] = &series(&split)[..] else { panic!("{:?}", split.rejected) };
    assert_eq!(["job", "args"].map(|name| point.get(name)), ["job", "args"].map(|name| target_info.get(name)));
    assert_eq!(["job", "args", "otel_scope_schema_url"].map(|name| point.get(name).unwrap().len()), [2048; 3]);
    assert_eq!((split.findings.warnings.len(), &split.discarded[..]), (3, &[("label_value_too_long", 1)][..]));
}

#[test]
fn the_longest_values_of_target_info_are_shortened_until_all_labels_fit() {
    let (keys, value): (Vec<_>, _) = ((0..20).map(|i| format!("k{i}")).collect(), "v".repeat(2000));
    let mut resource: Vec<_> = keys.iter().map(|key| (key.as_str(), value.as_str())).collect();
    resource.extend([("service.name", value.as_str()), ("os", "linux")]);
    let split = Setup::new("{}").json(&request(&resource, &[gauge("m", &[])]));
    let target_info = series(&split).remove(1);
    assert_eq!((target_info.len(), target_info.get("job"), target_info.get("os")), (23, Some(value.as_str()), Some("linux")));
    let bytes: usize = target_info.iter().map(|(name, value)| name.len() + value.len()).sum();
    assert!((32_749..=32_768).contains(&bytes), "{bytes}");
}

#[test]
fn relabel_rules_see_the_whole_value_and_can_drop_it() {
    let rules = "[{source_labels: [args], regex: 'a+(.*)', target_label: main}, {regex: args, action: labeldrop}]";
    let relabel = Relabel::new(&yaml::from_slice::<Vec<RelabelRule>>(rules.as_bytes()).unwrap()).unwrap();
    let request = request(&[("service.name", "s"), ("args", &format!("{}Main", "a".repeat(3000)))], &[gauge("m", &[])]);
    let split = Setup { relabel, ..Setup::new("{}") }.json(&request);
    assert_eq!((samples(&split)[1].as_str(), split.findings.warnings.len()), ("target_info{job=s,main=Main} 1 @5", 0));
}

#[test]
fn invalid_text_is_stored_with_the_replacement_character_wherever_it_is() {
    let map = json!({"kvlistValue": {"values": attributes(&[("k~~~", "v~~~")])}});
    let exemplar = json!({"asInt": 1, "filteredAttributes": attributes(&[("e~~~", "x~~~")])});
    let point = json!({"asInt": 1, "attributes": [{"key": "p~~~", "value": map}], "exemplars": [exemplar], "unknown~~~": "~~~"});
    let mut sum = metric("m~~~", "sum", json!([point]));
    (sum["description"], sum["unit"]) = (json!("d~~~"), json!(null));
    let mut request = request(&[("service.name", "caf~~~"), ("r~~~", "~~~b")], &[sum]);
    request["resourceMetrics"][0]["scopeMetrics"][0]["scope"] = json!({"name": "s~~~"});
    let expected = [
        r#"m~{job=caf~,otel_scope_name=s~,otel_scope_schema_url=u,p~={"k~":"v~"}} 1 @5"#,
        "  # {e~=x~} 1 @0",
        "target_info{job=caf~,r~=~b} 1 @5",
        "# m~ gauge [] d~",
        "# target_info gauge [] Target metadata",
    ];
    let setup = Setup::new("{translation_strategy: NoTranslation, promote_scope_metadata: true}");
    let invalid: [(&[u8], &str); 6] = [
        (b"\xe9", "\u{fffd}"),
        (b"\xf0\x9f\x98", "\u{fffd}"),
        (br"\ud83d", "\u{fffd}"),
        (br"\ude00", "\u{fffd}"),
        (br"\ud83d\ud83d\ude00", "\u{fffd}\u{1f600}"),
        (br"\ud83d\u0041", "\u{fffd}A"),
    ];
    for (sent, stored) in invalid {
        let body = request.to_string().split("~~~").map(str::as_bytes).collect::<Vec<_>>().join(sent);
        let split = setup.run(&json::to_protobuf(&body, 1 << 20).unwrap()).unwrap();
        assert_eq!(render(&split, true), expected.map(|line| line.replace('~', stored)), "{}", sent.escape_ascii());
    }
    for wrong in ["1", "[]", "{}", "true"] {
        let body = format!(r#"{{"resourceMetrics":[{{"scopeMetrics":[{{"schemaUrl":{wrong}}}]}}]}}"#);
        assert!(json::to_protobuf(body.as_bytes(), 100).unwrap_err().to_string().contains("expected a string for schemaUrl"), "{wrong}");
    }
}
