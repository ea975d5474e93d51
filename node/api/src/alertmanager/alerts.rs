//! `alerts` and `alerts/groups`.

use super::error::Error;
use super::{input, status};
use crate::ApiHandle;
use crate::http::params::Params;
use crate::http::{respond, user_json};
use alerting::alertmanager::alert::{LabelSet, PostedAlert, labels_order, notification_order};
use alerting::alertmanager::limits::{ALERTS_BYTES_MAX, ALERTS_MAX};
use alerting::alertmanager::view::AlertView;
use api_types::alerts as answers;
use axum::body::Body;
use axum::http::StatusCode;
use axum::response::Response;
use base::scope::Scope;
use bytes::Bytes;
use model::time::format_time;
use rules::alertmanager::{self, Query, client};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Size of a list of alerts, counted as the limit on stored alerts is.
const LIST_BYTES_MAX: usize = 2 * ALERTS_BYTES_MAX;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PostableAlert {
    labels: Option<BTreeMap<String, String>>,
    annotations: Option<BTreeMap<String, String>>,
    starts_at: Option<String>,
    ends_at: Option<String>,
    #[serde(rename = "generatorURL")]
    generator_url: Option<String>,
}

fn parse(body: &[u8]) -> Result<Vec<PostedAlert>, Error> {
    let convert = |alert: PostableAlert| {
        Ok(PostedAlert {
            starts_at_ms: input::time("startsAt", alert.starts_at.as_deref())?,
            ends_at_ms: input::time("endsAt", alert.ends_at.as_deref())?,
            labels: alert.labels.ok_or_else(|| Error::missing("labels"))?,
            annotations: alert.annotations.unwrap_or_default(),
            generator_url: alert.generator_url.unwrap_or_default(),
        })
    };
    // The raw form bounds the memory of a list of millions of empty objects.
    let text = yaml::decode(body).map_err(Error::malformed)?;
    let items: Vec<&serde_json::value::RawValue> = serde_json::from_str(&text).map_err(Error::malformed)?;
    if items.len() > ALERTS_MAX {
        return Err(Error::bad_request(format_args!("the request has {} alerts, which exceeds the limit of {ALERTS_MAX}", items.len())));
    }
    items.into_iter().map(|item| convert(user_json::parse(item.get().as_bytes()).map_err(Error::malformed)?)).collect()
}

/// Refuses all alerts if one is outside the caller's write scope.
fn authorize(alerts: Vec<PostedAlert>, scope: &Scope) -> Result<Vec<PostedAlert>, Error> {
    let Some(outside) = alerts.iter().position(|alert| !scope.admits(|name| alert.labels.get(name).map_or("", String::as_str))) else {
        return Ok(alerts);
    };
    let message =
        format!("not authorized to perform: aps:CreateAlertManagerAlerts for alert {}, whose labels must match {scope}", outside + 1);
    Err(Error::new(StatusCode::FORBIDDEN, message))
}

/// `POST alerts`. The valid alerts of an authorized request are stored even if it fails.
pub(super) async fn post(node: &ApiHandle, workspace: &str, scope: Scope, body: Bytes) -> Result<Response, Error> {
    let alerts = node.ingest().writes().run(move || authorize(parse(&body)?, &scope)).await??;
    let rejected = client::post_alerts(node.rules(), workspace, alerts).await?;
    if rejected.over_limit > 0 {
        let limit = format!("the workspace is at its limit of {ALERTS_MAX} alerts or {} MiB", ALERTS_BYTES_MAX >> 20);
        return Err(Error::new(StatusCode::TOO_MANY_REQUESTS, format_args!("{} alerts were not stored: {limit}", rejected.over_limit)));
    }
    if !rejected.invalid.is_empty() {
        return Err(Error::bad_request(rejected.invalid.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")));
    }
    Ok(Response::new(Body::empty()))
}

/// The alerts that the parameters select, and the receivers that they select if they restrict them.
async fn select(node: &ApiHandle, workspace: &str, params: &Params) -> Result<(Vec<AlertView>, Option<BTreeSet<String>>), Error> {
    let filter = input::matchers(params, "filter")?;
    let (active, silenced, inhibited) =
        (input::flag(params, "active")?, input::flag(params, "silenced")?, input::flag(params, "inhibited")?);
    let receivers = status::selected_receivers(node, workspace, params).await?;
    let is_selected = |view: &AlertView| {
        let (is_silenced, is_inhibited) = (!view.silenced_by.is_empty(), view.inhibited_by.is_some());
        (active || is_silenced || is_inhibited)
            && (silenced || !is_silenced)
            && (inhibited || !is_inhibited)
            && receivers.as_ref().is_none_or(|names| view.groups.iter().any(|(group, _)| names.contains(&group.receiver)))
    };
    let (mut views, mut after, mut bytes) = (Vec::new(), None, 0);
    loop {
        let page = match client::read(node.rules(), workspace, Query::Alerts { filter: filter.clone(), after }).await? {
            alertmanager::Response::Alerts(page) => page,
            other => return Err(Error::of_response(other)),
        };
        after = page.items.last().map(|view| view.fingerprint);
        for view in page.items.into_iter().filter(is_selected) {
            // The list of groups repeats an alert for each of its groups.
            bytes += view.alert.bytes() * view.groups.len();
            views.push(view);
        }
        if bytes > LIST_BYTES_MAX {
            return Err(Error::bad_request(format_args!("the alerts take more than {} MiB; add a filter", LIST_BYTES_MAX >> 20)));
        }
        if !page.has_more {
            return Ok((views, receivers));
        }
    }
}

/// The receivers of an alert, in the order of its routes.
fn receivers_of(view: &AlertView) -> Vec<&str> {
    view.groups.iter().map(|(group, _)| group.receiver.as_str()).collect()
}

fn render(view: &AlertView, receivers: &[&str], muted_by: &[String]) -> Value {
    let is_suppressed = !view.silenced_by.is_empty() || view.inhibited_by.is_some() || !muted_by.is_empty();
    json!(answers::Alert {
        labels: view.alert.labels.clone(),
        annotations: view.alert.annotations.clone(),
        fingerprint: view.fingerprint,
        starts_at: format_time(view.alert.starts_at_ms),
        ends_at: format_time(view.alert.ends_at_ms),
        updated_at: format_time(view.updated_ms),
        receivers: receivers.iter().map(|name| answers::Receiver { name: (*name).to_owned() }).collect(),
        status: answers::Status {
            state: if is_suppressed { "suppressed" } else { "active" }.to_owned(),
            silenced_by: view.silenced_by.clone(),
            inhibited_by: view.inhibited_by.into_iter().collect(),
            muted_by: muted_by.to_vec(),
        },
        generator_url: Some(view.alert.generator_url.clone()).filter(|url| !url.is_empty()),
    })
}

/// Joins encoded values into a JSON array, so that only one of them is a tree at a time.
pub(super) fn array(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(","))
}

/// `GET alerts`, sorted by fingerprint.
pub(super) async fn list(node: &ApiHandle, workspace: &str, params: &Params) -> Result<Response, Error> {
    let (views, _) = select(node, workspace, params).await?;
    let body = node.cluster().compute(move || array(views.iter().map(|view| render(view, &receivers_of(view), &[]).to_string()))).await?;
    Ok(respond::json(body.into_bytes()))
}

/// `GET alerts/groups`, sorted by labels and then by receiver.
pub(super) async fn groups(node: &ApiHandle, workspace: &str, params: &Params) -> Result<Response, Error> {
    let includes_muted = input::flag(params, "muted")?;
    let (mut views, receivers) = select(node, workspace, params).await?;
    let body = node.cluster().compute(move || {
        views.sort_by(|a, b| notification_order(&a.alert.labels, &b.alert.labels));
        let is_selected = |receiver: &str| receivers.as_ref().is_none_or(|names| names.contains(receiver));
        let mut groups = BTreeMap::<(&LabelSet, &String, _), Vec<String>>::new();
        for view in &views {
            // Unlike the list of alerts, this one names only the selected receivers, and sorts them.
            let mut names: Vec<&str> = receivers_of(view).into_iter().filter(|name| is_selected(name)).collect();
            names.sort_unstable();
            for (group, muted_by) in &view.groups {
                if (includes_muted || muted_by.is_empty()) && is_selected(&group.receiver) {
                    groups.entry((&group.labels, &group.receiver, group.id)).or_default().push(render(view, &names, muted_by).to_string());
                }
            }
        }
        let mut groups: Vec<_> = groups.into_iter().collect();
        groups.sort_by(|((a, ..), _), ((b, ..), _)| labels_order(a, b));
        array(groups.into_iter().map(|((labels, receiver, _), alerts)| {
            format!(r#"{{"alerts":{},"labels":{},"receiver":{}}}"#, array(alerts.into_iter()), json!(labels), json!({ "name": receiver }))
        }))
    });
    Ok(respond::json(body.await?.into_bytes()))
}
