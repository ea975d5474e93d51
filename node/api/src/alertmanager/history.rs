//! `history` and `explain`, which Alertmanager does not have.

use super::error::Error;
use super::input;
use crate::ApiHandle;
use crate::http::params::Params;
use crate::prometheus::listing::{self, ChargedBody};
use alerting::alertmanager::alert::labels_bytes;
use alerting::alertmanager::history::Kind;
use alerting::alertmanager::limits::ALERT_BYTES_MAX;
use alerting::alertmanager::matchers::parse_list;
use alerting::alertmanager::view::EventFilter;
use axum::response::Response;
use model::MatchOp;
use rules::alertmanager::{self, Query, client};
use serde_json::json;
use std::collections::BTreeMap;
use storage::read::memory::Claim;

const LIMIT_DEFAULT: usize = 100;
const LIMIT_MAX: usize = 1000;

/// Reads a parameter that may be missing.
fn optional<T>(params: &Params, name: &str, expected: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>, Error> {
    let text = params.get(name);
    let invalid = || Error::bad_request(format_args!("{name} must be {expected}, not {}", model::labels::quote(text)));
    (!text.is_empty()).then(|| parse(text).ok_or_else(invalid)).transpose()
}

async fn answer(node: &ApiHandle, workspace: &str, query: Query) -> Result<Response, Error> {
    let query = &query;
    let handler = |claim: Claim| async move {
        listing::anticipate_page(&claim)?;
        match client::read(node.rules(), workspace, query.clone()).await? {
            alertmanager::Response::Json(body) => Ok(ChargedBody::of(claim, &body)?),
            other => Err(Error::of_response(other)),
        }
    };
    listing::answer(node, handler).await
}

/// `GET history`.
pub(super) async fn history(node: &ApiHandle, workspace: &str, params: &Params) -> Result<Response, Error> {
    let kind = |name| serde_json::from_value::<Kind>(json!(name)).map_err(|error| Error::bad_request(format_args!("kind: {error}")));
    let time = |name| optional(params, name, "an RFC 3339 or Unix time", |text| model::time::parse_time(text).ok());
    let limit = |text: &str| text.parse().ok().filter(|limit| (1..=LIMIT_MAX).contains(limit));
    let filter = EventFilter {
        matchers: input::matchers(params, "filter")?,
        kinds: params.all("kind").map(kind).collect::<Result<_, _>>()?,
        receiver: params.all("receiver").next().map(str::to_owned),
        start_ms: time("start")?,
        end_ms: time("end")?,
        before: optional(params, "nextToken", "the token of the previous page", |text| text.parse().ok())?,
        limit: optional(params, "limit", &format!("a number from 1 to {LIMIT_MAX}"), limit)?.unwrap_or(LIMIT_DEFAULT),
    };
    answer(node, workspace, Query::History(filter)).await
}

/// `GET explain`.
pub(super) async fn explain(node: &ApiHandle, workspace: &str, params: &Params) -> Result<Response, Error> {
    let (labels, filter) = (labels(params)?, input::matchers(params, "filter")?);
    if (labels.is_empty() && filter.is_empty()) || labels_bytes(&labels) > ALERT_BYTES_MAX {
        return Err(Error::bad_request(format_args!("labels must have at least one name=value and at most {ALERT_BYTES_MAX} bytes")));
    }
    let is_search = !filter.is_empty() && node.cluster().meta().get().level >= meta::LEVEL_CONSOLE;
    answer(node, workspace, if is_search { Query::ExplainMatching(labels.into(), filter) } else { Query::Explain(labels.into()) }).await
}

/// Reads the parameter `labels`. Labels with empty values are left out.
pub(super) fn labels(params: &Params) -> Result<BTreeMap<String, String>, Error> {
    let mut labels = BTreeMap::new();
    for list in params.all("labels") {
        for spec in parse_list(list).map_err(Error::bad_request)? {
            if spec.op() != MatchOp::Equal {
                return Err(Error::bad_request(format_args!("{spec} is not a label; write name=value")));
            }
            labels.insert(spec.name, spec.value);
        }
    }
    labels.retain(|_, value| !value.is_empty());
    Ok(labels)
}
