//! Reads ingest rules from a request body: a list of relabel rules, or a mapping with `write_relabel_configs` and further settings.
//!
//! In the mapping, a setting with an empty value has its default. Inside a rule an empty value means what it means to Prometheus: the
//! empty string in YAML, and the default in JSON.

use crate::http::error::ApiError;
use crate::http::user_json;
use meta::ingest::IngestRecord;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use yaml::{Dialect, Kind, Node};

const EXPECTED: &str = "expected a list of rules, or a mapping with write_relabel_configs";

/// Returns the rules, and a warning if a part of the body was ignored.
pub(super) fn rules(body: &[u8], is_json: bool) -> Result<(IngestRecord, Option<String>), ApiError> {
    if is_json {
        return Ok((from_json(user_json::parse(body).map_err(ApiError::bad_data)?)?, None));
    }
    let document = yaml::parse(body, Dialect::Configuration).map_err(ApiError::bad_data)?;
    Ok((from_yaml(&document.root)?, document.warning()))
}

fn from_json(root: Value) -> Result<IngestRecord, ApiError> {
    match root {
        Value::Array(_) => from_list(root),
        Value::Object(mut settings) => {
            settings.retain(|_, value| !value.is_null());
            IngestRecord::deserialize(settings).map_err(ApiError::bad_data)
        }
        _ => Err(ApiError::bad_data(EXPECTED)),
    }
}

fn from_yaml(root: &Node) -> Result<IngestRecord, ApiError> {
    match &root.kind {
        Kind::List(_) => from_list(root),
        Kind::Mapping(settings) => {
            let kind = Kind::Mapping(settings.iter().filter(|setting| !setting.value.is_null()).cloned().collect());
            IngestRecord::deserialize(&Node { line: root.line, kind }).map_err(ApiError::bad_data)
        }
        Kind::Null | Kind::Scalar { .. } => Err(ApiError::bad_data(EXPECTED)),
    }
}

fn from_list<'de>(list: impl Deserializer<'de>) -> Result<IngestRecord, ApiError> {
    Ok(IngestRecord { write_relabel_configs: Vec::deserialize(list).map_err(ApiError::bad_data)?, ..IngestRecord::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(body: &[u8], is_json: bool) -> Result<IngestRecord, ApiError> {
        rules(body, is_json).map(|(rules, _)| rules)
    }

    #[test]
    fn an_empty_value_is_the_empty_string_in_a_rule_and_the_default_beside_the_rules() {
        let record = parse(b"- {source_labels: [a], regex: , separator: , replacement: , action: drop}", false).unwrap();
        let rule = &record.write_relabel_configs[0];
        assert_eq!([&rule.regex, &rule.separator, &rule.replacement], ["", "", ""]);
        assert_eq!(parse(b"write_relabel_configs:\nha_deduplication:\n", false), Ok(IngestRecord::default()));
        assert_eq!(parse("\u{FEFF}{\"write_relabel_configs\": null}".as_bytes(), true), Ok(IngestRecord::default()));
        assert!(parse(b"", false).is_err(), "an empty upload does not remove the rules");
    }

    #[test]
    fn a_further_document_is_reported() {
        assert_eq!(rules(b"[]\n---\n", false).unwrap().1, None);
        assert!(rules(b"[]\n---\n- action: drop\n", false).unwrap().1.unwrap().starts_with("line 3: only the first"));
    }

    #[test]
    fn rules_are_read_as_they_stand_in_prometheus_yml_and_as_json() {
        let list = "- source_labels: [__name__]\n  regex: go_.*   # noise\n  action: drop\n";
        let indented = list.lines().map(|line| format!("  {line}\n")).collect::<String>();
        let json = r#"[{"source_labels":["__name__"],"regex":"go_.*","action":"drop"}]"#;
        let expected = parse(list.as_bytes(), false).unwrap();
        assert_eq!((expected.write_relabel_configs.len(), expected.ha_deduplication), (1, true));
        assert_eq!(parse(format!("write_relabel_configs:\n{indented}").as_bytes(), false), Ok(expected.clone()));
        assert_eq!([parse(json.as_bytes(), true), parse(json.as_bytes(), false)], [Ok(expected.clone()), Ok(expected)]);
        assert!(!parse(b"ha_deduplication: false", false).unwrap().ha_deduplication);
        assert_eq!(parse(b"[]", false), Ok(IngestRecord::default()));
        for (wrong, expected) in [
            ("- {source_label: [a]}", "source_label"),
            ("relabel: []", "relabel"),
            ("- {action: remove}", "unknown relabel action \"remove\""),
            ("nothing", "a list of rules"),
        ] {
            let error = parse(wrong.as_bytes(), false).unwrap_err();
            assert!(error.message.contains(expected), "{wrong}: {error}");
        }
    }
}
