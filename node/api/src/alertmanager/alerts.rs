//! `alerts` and `alerts/groups`.

use super::error::Error;
use super::{input, status};
use crate::ApiHandle;
use crate::http::params::Params;
use crate::http::user_json;
use crate::prometheus::listing::{self, ChargedBody};
use alerting::alertmanager::alert::{Fingerprint, LabelSet, PostedAlert, labels_order, notification_order};
use alerting::alertmanager::history::GroupName;
use alerting::alertmanager::limits::{ALERTS_BYTES_MAX, ALERTS_MAX, POOL_NAME};
use alerting::alertmanager::matchers::MatcherSpec;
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
use std::collections::BTreeSet;
use std::sync::Arc;
use storage::read::fragment_service::ReadError;
use storage::read::memory::Claim;

/// Size of a list of alerts, counted as the limit on stored alerts is.
const LIST_BYTES_MAX: usize = 2 * ALERTS_BYTES_MAX;
/// The memory of a post while it is parsed and stored, in multiples of its body.
const POSTED_COPIES: usize = 3;
/// The memory of a listed alert, and of each of its groups, beyond their texts.
const VIEW_OVERHEAD_BYTES: usize = 320;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PostableAlert {
    labels: Option<LabelSet>,
    annotations: Option<LabelSet>,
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
    let Some(outside) = alerts.iter().position(|alert| !scope.admits(|name| &alert.labels[name])) else {
        return Ok(alerts);
    };
    let message =
        format!("not authorized to perform: aps:CreateAlertManagerAlerts for alert {}, whose labels must match {scope}", outside + 1);
    Err(Error::new(StatusCode::FORBIDDEN, message))
}

/// `POST alerts`. The valid alerts of an authorized request are stored even if it fails.
pub(super) async fn post(node: &ApiHandle, workspace: &str, scope: Scope, body: Bytes) -> Result<Response, Error> {
    let _turn = node.rules().alert_pool().posts.enter(POSTED_COPIES * body.len()).await;
    let alerts = node.ingest().writes().run(move || authorize(parse(&body)?, &scope)).await??;
    let rejected = client::post_alerts(node.rules(), workspace, alerts).await?;
    if rejected.over_limit > 0 {
        let limit = match rejected.lacks_memory {
            true => format!("the posted alerts of the workspace have used their share of {POOL_NAME}"),
            false => format!("the workspace is at its limit of {ALERTS_MAX} alerts or {} MiB", ALERTS_BYTES_MAX >> 20),
        };
        return Err(Error::new(StatusCode::TOO_MANY_REQUESTS, format_args!("{} alerts were not stored: {limit}", rejected.over_limit)));
    }
    if !rejected.invalid.is_empty() {
        return Err(Error::bad_request(rejected.invalid.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")));
    }
    Ok(Response::new(Body::empty()))
}

/// The alerts that the parameters of a request select.
#[derive(Debug)]
struct Selection {
    filter: Vec<MatcherSpec>,
    has_active: bool,
    has_silenced: bool,
    has_inhibited: bool,
    /// The selected receivers, if the parameters restrict them.
    receivers: Option<BTreeSet<String>>,
}

impl Selection {
    async fn read(node: &ApiHandle, workspace: &str, params: &Params) -> Result<Self, Error> {
        Ok(Self {
            filter: input::matchers(params, "filter")?,
            has_active: input::flag(params, "active")?,
            has_silenced: input::flag(params, "silenced")?,
            has_inhibited: input::flag(params, "inhibited")?,
            receivers: status::selected_receivers(node, workspace, params).await?,
        })
    }

    fn has_receiver(&self, name: &str) -> bool {
        self.receivers.as_ref().is_none_or(|names| names.contains(name))
    }

    fn has_alert(&self, view: &AlertView) -> bool {
        let (is_silenced, is_inhibited) = (!view.silenced_by.is_empty(), view.inhibited_by.is_some());
        (self.has_active || is_silenced || is_inhibited)
            && (self.has_silenced || !is_silenced)
            && (self.has_inhibited || !is_inhibited)
            && view.groups.iter().any(|(group, _)| self.has_receiver(&group.receiver))
    }
}

/// Reads the selected alerts from the leader, in the order of their fingerprints.
#[derive(Debug)]
struct AlertPages<'a> {
    node: &'a ApiHandle,
    workspace: &'a str,
    selection: &'a Selection,
    after: Option<Fingerprint>,
    has_more: bool,
    listed_bytes: usize,
}

impl<'a> AlertPages<'a> {
    fn new(node: &'a ApiHandle, workspace: &'a str, selection: &'a Selection) -> Self {
        Self { node, workspace, selection, after: None, has_more: true, listed_bytes: 0 }
    }

    async fn next(&mut self, claim: &Claim) -> Result<Option<Vec<AlertView>>, Error> {
        if !self.has_more {
            return Ok(None);
        }
        listing::anticipate_page(claim)?;
        let query = Query::Alerts { filter: self.selection.filter.clone(), after: self.after };
        let mut page = match client::read(self.node.rules(), self.workspace, query).await? {
            alertmanager::Response::Alerts(page) => page,
            other => return Err(Error::of_response(other)),
        };
        self.after = page.items.last().map(|view| view.fingerprint);
        self.has_more = page.has_more;
        page.items.retain(|view| self.selection.has_alert(view));
        // The list of groups repeats an alert for each of its groups.
        self.listed_bytes += page.items.iter().map(|view| view.alert.bytes() * view.groups.len()).sum::<usize>();
        if self.listed_bytes > LIST_BYTES_MAX {
            return Err(Error::bad_request(format_args!("the alerts take more than {} MiB; add a filter", LIST_BYTES_MAX >> 20)));
        }
        Ok(Some(page.items))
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
        generator_url: Some(String::clone(&view.alert.generator_url)).filter(|url| !url.is_empty()),
    })
}

/// `GET alerts`, sorted by fingerprint.
pub(super) async fn list(node: &ApiHandle, workspace: &str, params: &Params) -> Result<Response, Error> {
    let selection = Selection::read(node, workspace, params).await?;
    listing::answer(node, |claim| write_alerts(AlertPages::new(node, workspace, &selection), claim)).await
}

async fn write_alerts(mut pages: AlertPages<'_>, claim: Claim) -> Result<ChargedBody, Error> {
    let mut body = ChargedBody::new(claim.clone());
    body.push_text("[")?;
    while let Some(views) = pages.next(&claim).await? {
        let write = move || views.iter().try_for_each(|view| body.push_element(&render(view, &receivers_of(view), &[]))).map(|()| body);
        body = pages.node.cluster().compute(write).await??;
    }
    body.push_text("]")?;
    Ok(body)
}

/// `GET alerts/groups`, sorted by labels and then by receiver.
pub(super) async fn groups(node: &ApiHandle, workspace: &str, params: &Params) -> Result<Response, Error> {
    let includes_muted = input::flag(params, "muted")?;
    let selection = &Arc::new(Selection::read(node, workspace, params).await?);
    let handler = |claim: Claim| async move {
        let mut pages = AlertPages::new(node, workspace, selection);
        let mut views = Vec::new();
        while let Some(page) = pages.next(&claim).await? {
            claim.hold(page.iter().map(|view| (view.bytes() + VIEW_OVERHEAD_BYTES * (1 + view.groups.len())) as u64).sum())?;
            views.extend(page);
        }
        let selection = Arc::clone(selection);
        Ok::<_, Error>(node.cluster().compute(move || write_groups(&views, &selection, includes_muted, claim)).await??)
    };
    listing::answer(node, handler).await
}

/// An alert in one of its groups.
#[derive(Debug)]
struct Member<'a> {
    view: &'a AlertView,
    group: &'a GroupName,
    muted_by: &'a [String],
}

fn write_groups(views: &[AlertView], selection: &Selection, includes_muted: bool, claim: Claim) -> Result<ChargedBody, ReadError> {
    let all = views.iter().flat_map(|view| view.groups.iter().map(move |(group, muted_by)| Member { view, group, muted_by }));
    let is_listed = |member: &Member<'_>| (includes_muted || member.muted_by.is_empty()) && selection.has_receiver(&member.group.receiver);
    let mut members: Vec<Member<'_>> = all.filter(is_listed).collect();
    members.sort_by(|a, b| {
        let by_group = labels_order(&a.group.labels, &b.group.labels).then(a.group.receiver.cmp(&b.group.receiver));
        by_group.then(a.group.id.cmp(&b.group.id)).then_with(|| notification_order(&a.view.alert.labels, &b.view.alert.labels))
    });
    let mut body = ChargedBody::new(claim);
    body.push_text("[")?;
    for (index, members) in members.chunk_by(|a, b| a.group == b.group).enumerate() {
        body.push_text(if index == 0 { r#"{"alerts":["# } else { r#",{"alerts":["# })?;
        for member in members {
            // Unlike the list of alerts, this one names only the selected receivers, and sorts them.
            let mut names: Vec<&str> = receivers_of(member.view).into_iter().filter(|name| selection.has_receiver(name)).collect();
            names.sort_unstable();
            body.push_element(&render(member.view, &names, member.muted_by))?;
        }
        let GroupName { labels, receiver, .. } = members[0].group;
        body.push_text(&format!(r#"],"labels":{},"receiver":{}}}"#, json!(labels), json!({ "name": receiver })))?;
    }
    body.push_text("]")?;
    Ok(body)
}
