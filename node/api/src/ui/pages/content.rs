//! The content of a saved page. Its fields are the URL parameters of the query page, and an empty one has its default.

use crate::http::user_json;
use model::labels::quote;
use model::time::{parse_duration, parse_duration_or_seconds, parse_time};
use promql::Options;
use rule_definitions::definition::check_expr;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const PANELS_MAX: usize = 12;
const QUERIES_MAX: usize = 6;
const SERIES_MAX: u32 = 100_000;
const REFRESH_MS_MIN: i64 = 5000;
const OPTION_BYTES_MAX: usize = 64;

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Page {
    panels: Vec<Panel>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    refresh: String,
}

#[derive(Debug, Serialize, Deserialize)]
struct Panel {
    expr: Vec<String>,
    #[serde(flatten)]
    options: BTreeMap<String, String>,
}

/// Why a page is invalid. Panels and queries are numbered from 1.
#[derive(Debug, thiserror::Error)]
pub(super) enum PageError {
    #[error("invalid page: {0}")]
    Json(#[from] serde_json::Error),
    #[error("a page must have 1 to {PANELS_MAX} panels")]
    Panels,
    #[error("refresh must be a duration of at least 5s")]
    Refresh,
    #[error("panel {panel} must have 1 to {QUERIES_MAX} queries")]
    Queries { panel: usize },
    #[error("panel {panel}, query {query}: {cause}")]
    Query { panel: usize, query: usize, cause: String },
    #[error("panel {panel}: {} {problem}", quote(.name))]
    Option { panel: usize, name: String, problem: &'static str },
}

impl Page {
    /// Reads and validates a page, and removes its empty options.
    pub(super) fn parse(body: &[u8], options: Options) -> Result<Self, PageError> {
        let mut page: Self = user_json::parse(body)?;
        if !(1..=PANELS_MAX).contains(&page.panels.len()) {
            return Err(PageError::Panels);
        }
        if !(page.refresh.is_empty() || parse_duration(&page.refresh).is_ok_and(|ms| ms >= REFRESH_MS_MIN)) {
            return Err(PageError::Refresh);
        }
        for (panel, number) in page.panels.iter_mut().zip(1..) {
            panel.options.retain(|_, value| !value.is_empty());
            panel.validate(number, options)?;
        }
        Ok(page)
    }
}

impl Panel {
    fn validate(&self, panel: usize, options: Options) -> Result<(), PageError> {
        if !(1..=QUERIES_MAX).contains(&self.expr.len()) {
            return Err(PageError::Queries { panel });
        }
        for (text, query) in self.expr.iter().zip(1..) {
            check_expr(text, options).map_err(|cause| PageError::Query { panel, query, cause })?;
        }
        self.options.iter().try_for_each(|(name, value)| {
            check_option(name, value).map_err(|problem| PageError::Option { panel, name: name.clone(), problem })
        })
    }
}

fn check_option(name: &str, value: &str) -> Result<(), &'static str> {
    let (is_valid, problem) = match name {
        _ if value.len() > OPTION_BYTES_MAX => (false, "is too long"),
        "tab" => (matches!(value, "graph" | "heatmap" | "table"), "must be graph, heatmap or table"),
        "range_input" => (parse_duration(value).is_ok_and(|ms| ms > 0), "must be a duration, such as 1h"),
        "step_input" => (parse_duration_or_seconds(value).is_ok_and(|ms| ms > 0), "must be a duration, such as 15s"),
        "end_input" => (parse_time(&format!("{}Z", value.replace(' ', "T"))).is_ok(), "must be a time in UTC, such as 2026-01-31 12:00:00"),
        "show_exemplars" | "stacked" | "log" => (matches!(value, "0" | "1"), "must be 0 or 1"),
        "limit" => (value.parse().is_ok_and(|limit: u32| (1..=SERIES_MAX).contains(&limit)), "must be a number from 1 to 100000"),
        "unit" | "sort" => (value.bytes().all(|byte| byte.is_ascii_lowercase() || b"/-".contains(&byte)), "may only have a-z, / and -"),
        _ => (false, "is not an option"),
    };
    if is_valid { Ok(()) } else { Err(problem) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn parse(page: &Value) -> Result<Value, String> {
        Page::parse(page.to_string().as_bytes(), Options::default()).map(|page| json!(page)).map_err(|error| error.to_string())
    }

    #[test]
    fn a_page_keeps_all_options_but_empty_ones() {
        let panel = json!({
            "expr": ["up", "x[5m]"], "tab": "table", "range_input": "1h30m", "step_input": "0.5", "end_input": "2026-01-31 12:00:00",
            "show_exemplars": "0", "stacked": "1", "log": "1", "limit": "2500", "unit": "bytes/s", "sort": "-max",
        });
        let page = json!({"panels": [panel], "refresh": "30s"});
        assert_eq!(parse(&page), Ok(page));
        assert_eq!(parse(&json!({"panels": [{"expr": ["1"], "unit": ""}], "refresh": ""})), Ok(json!({"panels": [{"expr": ["1"]}]})));
    }

    #[test]
    fn errors_name_their_cause() {
        let with = |name: &str, value: &str| json!({"panels": [{"expr": ["up"]}, {"expr": ["up"], name: value}]});
        for (page, cause) in [
            (json!({"panels": [], "title": "a"}), "unknown field `title`"),
            (json!({"panels": []}), "1 to 12 panels"),
            (json!({"panels": vec![json!({"expr": ["up"]}); 13]}), "1 to 12 panels"),
            (json!({"panels": [{"expr": vec!["up"; 7]}]}), "panel 1 must have 1 to 6 queries"),
            (json!({"panels": [{"expr": ["up", "sum("]}]}), "panel 1, query 2: "),
            (json!({"panels": [{"expr": ["up"]}], "refresh": "1s"}), "at least 5s"),
            (with("href", "x"), "panel 2: \"href\" is not an option"),
            (with("tab", "pie"), "graph, heatmap or table"),
            (with("range_input", "0s"), "a duration"),
            (with("end_input", "yesterday"), "a time in UTC"),
            (with("limit", "100001"), "1 to 100000"),
            (with("unit", "<b>"), "may only have"),
            (with("sort", &"a".repeat(65)), "too long"),
        ] {
            let message = parse(&page).unwrap_err();
            assert!(message.contains(cause), "{cause}: {message}");
        }
    }
}
