//! The format of promtool's test files.

use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use std::collections::BTreeMap;

const EVALUATION_INTERVAL_DEFAULT_MS: i64 = 60_000;

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TestFile {
    pub(super) rule_files: Vec<String>,
    #[serde(rename = "evaluation_interval", deserialize_with = "duration")]
    pub(super) evaluation_interval_ms: i64,
    pub(super) group_eval_order: Vec<String>,
    pub(super) tests: Vec<Test>,
    pub(super) fuzzy_compare: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Test {
    pub(super) name: String,
    /// Time between the values of the input series.
    #[serde(rename = "interval", deserialize_with = "duration")]
    pub(super) interval_ms: i64,
    #[serde(rename = "start_timestamp", deserialize_with = "timestamp")]
    pub(super) start_ms: i64,
    pub(super) input_series: Vec<InputSeries>,
    pub(super) alert_rule_test: Vec<AlertCase>,
    pub(super) promql_expr_test: Vec<QueryCase>,
    pub(super) external_labels: BTreeMap<String, String>,
    pub(super) external_url: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct InputSeries {
    pub(super) series: String,
    pub(super) values: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct AlertCase {
    #[serde(rename = "eval_time", deserialize_with = "duration")]
    pub(super) eval_time_ms: i64,
    pub(super) alertname: String,
    pub(super) exp_alerts: Vec<ExpectedAlert>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ExpectedAlert {
    pub(super) exp_labels: BTreeMap<String, String>,
    pub(super) exp_annotations: BTreeMap<String, String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct QueryCase {
    pub(super) expr: String,
    #[serde(rename = "eval_time", deserialize_with = "duration")]
    pub(super) eval_time_ms: i64,
    pub(super) exp_samples: Vec<ExpectedSample>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ExpectedSample {
    pub(super) labels: String,
    pub(super) value: f64,
    /// Replaces `value` unless it is empty.
    pub(super) histogram: String,
}

impl TestFile {
    /// Reads a file and fills in the intervals that it leaves out.
    pub(super) fn parse(bytes: &[u8], warnings: &mut Vec<String>) -> Result<Self, yaml::Error> {
        let document = yaml::parse(bytes, yaml::Dialect::Configuration)?;
        warnings.extend(document.warning());
        let mut file = if document.root.is_null() { Self::default() } else { Self::deserialize(&document.root)? };
        if file.evaluation_interval_ms == 0 {
            file.evaluation_interval_ms = EVALUATION_INTERVAL_DEFAULT_MS;
        }
        for test in file.tests.iter_mut().filter(|test| test.interval_ms == 0) {
            test.interval_ms = file.evaluation_interval_ms;
        }
        Ok(file)
    }
}

/// Reads milliseconds with `parse`. An empty value is 0.
fn milliseconds<'de, D: Deserializer<'de>>(
    deserializer: D,
    parse: fn(&str) -> Result<i64, model::time::TimeError>,
) -> Result<i64, D::Error> {
    let text = String::deserialize(deserializer)?;
    if text.is_empty() { Ok(0) } else { parse(&text).map_err(D::Error::custom) }
}

fn duration<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
    milliseconds(deserializer, model::time::parse_duration)
}

fn timestamp<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
    let time_ms = milliseconds(deserializer, model::time::parse_time)?;
    if time_ms.unsigned_abs() > 1 << 50 {
        Err(D::Error::custom("start_timestamp is out of range; its unit is seconds"))
    } else {
        Ok(time_ms)
    }
}
