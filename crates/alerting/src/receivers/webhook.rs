//! The generic webhook: version 4 of Alertmanager's payload, or a payload from templates.

use super::client::parse_http;
use super::error::{ConfigError, Findings, RenderError};
use super::render::{Expander, is_valid_template};
use super::section::Section;
use super::{Content, Global, Notification, Protocol, structured};
use crate::template::TemplateSet;
use crate::template::notification::Data;
use http_config::{HttpConfig, Request, Secret};
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;
use yaml::Node;

const KEYS: &str = "send_resolved http_config url url_file max_alerts timeout payload";

#[derive(Debug)]
pub(super) struct Webhook {
    http: Arc<HttpConfig>,
    url: Secret,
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
///
/// # Panics
/// Never: the payload consists of strings and numbers.
#[must_use]
pub fn webhook_body(data: &Data, group_key: &str, truncated_alerts: usize) -> String {
    serde_json::to_string(&Payload { data, version: "4", group_key, truncated_alerts }).expect("all keys are strings")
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

    pub(super) fn render(&self, templates: &TemplateSet, notification: &Notification<'_>) -> Result<Content, RenderError> {
        let all = notification.data;
        let first = (1..all.alerts.len()).contains(&self.alerts_max).then(|| {
            let alerts = all.alerts[..self.alerts_max].to_vec();
            let data = Data::new("", all.group_labels.clone(), alerts, &all.external_url, &all.notification_reason);
            Data { receiver: all.receiver.clone(), ..data }
        });
        let data = first.as_ref().unwrap_or(all);
        let expander = Expander::new(templates, Notification { data, ..*notification });
        let body = match &self.payload {
            Some(payload) => structured::expand("payload", payload, &expander)?.to_string(),
            None => webhook_body(data, notification.group_key, all.alerts.len() - data.alerts.len()),
        };
        Ok(Content::http(&self.http, Protocol::Plain, Request::json(expander.secret("url", &self.url)?, body)))
    }
}
