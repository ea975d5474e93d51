//! `check_rules`: the verdict on a rule group, without storing it.

use crate::ApiHandle;
use crate::http::error::{ApiError, ErrorType};
use crate::http::extract::{ReadLimits, read_body};
use alerting::rules::{Rule, RuleKind, parse_group};
use axum::body::Body;
use axum::http::Request;
use axum::response::Response;
use rule_definitions::definition::check_expr;
use serde_json::{Value, json};

/// An invalid group is a result, not a failed request.
pub(super) async fn answer(node: &ApiHandle, request: Request<Body>) -> Result<Response, ApiError> {
    let (head, body) = request.into_parts();
    let body = read_body(&head.headers, body, ReadLimits::FORM).await.map_err(ApiError::bad_data)?;
    let options = node.cluster().config().query.parser_options();
    let check = move || {
        super::success(&match parse_group(&body, &|text| check_expr(text, options)) {
            Ok(group) => json!({"isValid": true, "name": group.name, "rules": group.rules.iter().map(describe).collect::<Vec<_>>()}),
            Err(errors) => json!({"isValid": false, "error": errors.to_string()}),
        })
    };
    node.cluster().compute(check).await.map_err(|error| ApiError::new(ErrorType::Unavailable, error))
}

fn describe(rule: &Rule) -> Value {
    let kind = if rule.kind == RuleKind::Alerting { "alerting" } else { "recording" };
    let labels = rule.labels();
    json!({"type": kind, "name": rule.name, "query": rule.expr, "duration": rule.for_ms as f64 / 1000.0, "labels": labels})
}
