//! PagerDuty: the Events API v2 with a routing key, or v1 with a service key.

use super::client::parse_http;
use super::error::{ConfigError, Findings, RenderError};
use super::limit::Limit;
use super::message::omit_empty;
use super::render::{Expander, choice, required};
use super::section::{Members, Section};
use super::{Content, Global, Protocol, Service, structured};
use crate::template::notification::{Data, Status};
use http_config::{HttpConfig, Request, Secret};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use yaml::{Entry, Node};

const KEYS: &str = "send_resolved http_config service_key service_key_file routing_key routing_key_file url client client_url description \
                    details images links source severity class component group timeout";
/// The setting `url` applies to v2 only.
const V1_URL: &str = "https://events.pagerduty.com/generic/2010-04-15/create_event.json";
const SUMMARY: Limit = Limit::chars(1024);
const SEVERITIES: [&str; 4] = ["critical", "error", "warning", "info"];
const EVENT_BYTES_MAX: usize = 512_000;
const DETAILS_REMOVED: &str = "Custom details have been removed because the original event exceeds the maximum size of 512KB";
const DEFAULT_LISTS: [(&str, &str); 2] = [("firing", "{{ .Alerts.Firing | toJson }}"), ("resolved", "{{ .Alerts.Resolved | toJson }}")];

#[derive(Debug)]
pub(super) struct PagerDuty {
    pub(super) http: Arc<HttpConfig>,
    pub(super) url: Secret,
    key: Secret,
    is_v1: bool,
    client: Members,
    description: String,
    source: String,
    severity: String,
    details: Vec<Entry>,
    payload: Members,
    images: Vec<Members>,
    links: Vec<Members>,
    pub(super) timeout: Option<Duration>,
}

impl PagerDuty {
    pub(super) fn parse(node: &Node, global: &Global, findings: &mut Findings) -> Result<Self, ConfigError> {
        let section = Section::new(node, "pagerduty_configs", &[KEYS], findings)?;
        let is_v1 = section.is_given("service_key");
        section.ensure(is_v1 || section.is_given("routing_key"), "routing_key", "missing service or routing key in PagerDuty config")?;
        section.inline_or_file(&["routing_key", "service_key"])?;
        let key_name = if is_v1 { "service_key" } else { "routing_key" };
        let key = if section.node(key_name).is_some_and(|key| key.get("aws_secrets_manager").is_some()) {
            let reason = "aws_secrets_manager needs the AWS credentials of the server; put the key in the configuration";
            section.refuse(key_name, reason, findings);
            Secret::default()
        } else {
            section.secret(key_name)?
        };
        let url = section.url("url")?.unwrap_or_else(|| global.pagerduty_url.clone());
        let client = section.template("client", "pagerduty.default.client")?;
        let payload = section.members(&["class", "component", "group"])?;
        let (source, severity) = (section.inherited("source", &client)?, section.one_of("severity", &SEVERITIES, findings)?);
        let images = section.children("images", "src alt href", findings)?;
        let links = section.children("links", "href text", findings)?;
        Ok(Self {
            http: parse_http(&section, &global.http, findings)?,
            url: if is_v1 { V1_URL.into() } else { url },
            key,
            is_v1,
            client: vec![("client", client), ("client_url", section.template("client_url", "pagerduty.default.clientURL")?)],
            description: section.template("description", "pagerduty.default.description")?,
            details: section.mapping("details")?.to_vec(),
            source,
            severity,
            payload,
            images: images.iter().map(|image| image.members(&["src", "alt", "href"])).collect::<Result<_, _>>()?,
            links: links.iter().map(|link| link.members(&["href", "text"])).collect::<Result<_, _>>()?,
            timeout: section.timeout()?,
        })
    }

    pub(super) fn render(&self, expander: &Expander<'_>) -> Result<Content, RenderError> {
        let summary = required(&self.description, "pagerduty.default.description", |source| expander.line("description", source, SUMMARY))?;
        let key = expander.secret(if self.is_v1 { "service_key" } else { "routing_key" }, &self.key)?;
        let action = if expander.is_firing() { "trigger" } else { "resolve" };
        let mut event = if self.is_v1 && !expander.is_firing() { json!({}) } else { expander.object(&self.client)? };
        if self.is_v1 {
            event["service_key"] = key.expose().into();
            event["incident_key"] = expander.group_hash().into();
            event["event_type"] = action.into();
            event["description"] = summary.into();
        } else {
            event["routing_key"] = key.expose().into();
            event["dedup_key"] = expander.group_hash().into();
            event["event_action"] = action.into();
            event["payload"] = omit_empty(expander.object(&self.payload)?, "class component group");
            event["payload"]["summary"] = summary.into();
            event["payload"]["source"] =
                required(&self.source, "pagerduty.default.client", |source| expander.text("source", source))?.into();
            event["payload"]["severity"] = choice(&expander.text("severity", &self.severity)?, &SEVERITIES).unwrap_or("error").into();
            event["images"] = objects_with("src", &self.images, expander)?;
            event["links"] = objects_with("href", &self.links, expander)?;
        }
        let event = omit_empty(event, "client client_url description images links");
        let with_details = |details: Value| {
            let mut event = event.clone();
            *(if self.is_v1 { &mut event["details"] } else { &mut event["payload"]["custom_details"] }) = details;
            event.to_string()
        };
        let fitting = |details| Some(with_details(details)).filter(|body| body.len() < EVENT_BYTES_MAX);
        let group = expander.notification().data;
        let body = match self.render_details(expander, group) {
            Err(RenderError::TooLarge { .. } | RenderError::TemplateLimit { .. }) => None,
            details => fitting(details?),
        };
        let body = body
            .or_else(|| expander.shorten(EVENT_BYTES_MAX, |first| fitting(self.render_details(first, group).ok()?)))
            .unwrap_or_else(|| with_details(json!({"error": DETAILS_REMOVED})));
        let protocol = Protocol::RateLimited(if self.is_v1 { 403 } else { 429 });
        Ok(Content::http(&self.http, protocol, Request::json(self.url.clone(), body)).answered_by(Service::PagerDuty(key)))
    }

    /// The expander may have only the first alerts of `group`. The default counts are those of the whole group.
    fn render_details(&self, expander: &Expander<'_>, group: &Data) -> Result<Value, RenderError> {
        let firing = group.alerts.iter().filter(|alert| alert.status == Status::Firing).count();
        let mut details = json!({"num_firing": firing, "num_resolved": group.alerts.len() - firing});
        let omitted = group.alerts.len() - expander.notification().data.alerts.len();
        if omitted > 0 {
            details["num_omitted"] = omitted.into();
        }
        for (key, template) in DEFAULT_LISTS.into_iter().filter(|(key, _)| self.details.iter().all(|entry| &*entry.key != *key)) {
            details[key] = structured::expand_text("details", template, expander)?;
        }
        for entry in &self.details {
            details[&*entry.key] = structured::expand("details", &entry.value, expander)?;
        }
        Ok(details)
    }
}

/// Expands objects, and drops those whose member `key` is empty.
fn objects_with(key: &str, objects: &[Members], expander: &Expander<'_>) -> Result<Value, RenderError> {
    objects.iter().map(|members| expander.object(members)).filter(|object| !matches!(object, Ok(object) if object[key] == "")).collect()
}
