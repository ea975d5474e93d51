//! The generic webhook: version 4 of Alertmanager's payload, or a payload from templates.

use super::client::parse_http;
use super::error::{ConfigError, Findings, RenderError};
use super::render::{Expander, is_valid_template};
use super::section::Section;
use super::{Content, Global, Notification, Protocol, structured};
use crate::template::notification::Data;
use http_config::{HttpConfig, Request, Secret};
use serde::Serialize;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;
use yaml::Node;

const KEYS: &str = "send_resolved http_config url url_file max_alerts timeout payload";

#[derive(Debug)]
pub(super) struct Webhook {
    pub(super) http: Arc<HttpConfig>,
    pub(super) url: Secret,
    /// 0 means no limit.
    alerts_max: usize,
    payload: Option<Node>,
    pub(super) timeout: Option<Duration>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Payload<'a> {
    #[serde(flatten)]
    data: &'a Data,
    version: &'static str,
    group_key: &'a str,
    truncated_alerts: usize,
}

/// Returns the body of a webhook request in Alertmanager's format.
#[must_use]
pub fn webhook_body(data: &Data, group_key: &str, truncated_alerts: usize) -> String {
    versioned_body("4", data, group_key, truncated_alerts)
}

pub(super) fn versioned_body(version: &'static str, data: &Data, group_key: &str, truncated_alerts: usize) -> String {
    serde_json::to_string(&Payload { data, version, group_key, truncated_alerts }).expect("all keys are strings")
}

/// Returns the data of the first `max` alerts, with their own status and common labels. 0 means no limit.
pub(super) fn with_alerts_max(all: &Data, max: usize) -> Cow<'_, Data> {
    if !(1..all.alerts.len()).contains(&max) {
        return Cow::Borrowed(all);
    }
    let data = Data::new("", all.group_labels.clone(), all.alerts[..max].to_vec(), &all.external_url, &all.notification_reason);
    Cow::Owned(Data { receiver: all.receiver.clone(), route_labels: all.route_labels.clone(), ..data })
}

impl Webhook {
    pub(super) fn parse(node: &Node, global: &Global, findings: &mut Findings) -> Result<Self, ConfigError> {
        let section = Section::new(node, "webhook_configs", &[KEYS], findings)?;
        let url = section.secret("url")?;
        if url.expose().contains("{{") {
            section.ensure(is_valid_template(url.expose()), "url", "invalid template syntax in url")?;
        } else if !url.is_empty() {
            section.url("url")?;
        }
        section.ensure(section.is_given("url"), "url", "one of url or url_file must be configured")?;
        section.inline_or_file(&["url"])?;
        Ok(Self {
            http: parse_http(&section, &global.http, findings)?,
            url,
            alerts_max: section.integer("max_alerts", "a whole number that is not negative")?,
            payload: section.node("payload").cloned(),
            timeout: section.timeout()?,
        })
    }

    pub(super) fn render(&self, expander: &Expander<'_>) -> Result<Content, RenderError> {
        let Notification { data: all, group_key, .. } = *expander.notification();
        let data = &*with_alerts_max(all, self.alerts_max);
        let expander = expander.with_data(data);
        let payload = self.payload.as_ref().map(|payload| structured::expand("payload", payload, &expander)).transpose()?;
        let body = match payload.filter(|_| !expander.has_fallen_back()) {
            Some(payload) => payload.to_string(),
            None => webhook_body(data, group_key, all.alerts.len() - data.alerts.len()),
        };
        Ok(Content::http(&self.http, Protocol::Plain, Request::json(expander.secret("url", &self.url)?, body)))
    }
}
