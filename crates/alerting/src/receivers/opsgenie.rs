//! Opsgenie: creates, updates and closes an alert whose alias is the hash of the group key.

use super::client::parse_http;
use super::error::{ConfigError, Findings, RenderError};
use super::limit::Limit;
use super::message::omit_empty;
use super::render::{Expander, choice, is_valid_template, required};
use super::section::{Members, Section};
use super::{Content, Global, HttpMessage, Protocol, Service};
use http_config::{HttpConfig, Request, Secret};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use yaml::Node;

const KEYS: &str = "send_resolved http_config api_key api_key_file api_url message description source details entity responders actions \
                    tags note priority update_alerts";
const RESPONDER_TYPES: [&str; 5] = ["team", "teams", "user", "escalation", "schedule"];
const PRIORITIES: [&str; 5] = ["P1", "P2", "P3", "P4", "P5"];
const MESSAGE: Limit = Limit::chars(130);
const DESCRIPTION: Limit = Limit::chars(15_000);
const NOTE: Limit = Limit::chars(25_000);
const ENTITY: Limit = Limit::chars(512);
const SOURCE: Limit = Limit::chars(100);
/// All names and values together.
const DETAILS: Limit = Limit::chars(8000);
/// A tag or an action.
const ITEM: Limit = Limit::chars(50);
const TAGS_MAX: usize = 20;
const ACTIONS_MAX: usize = 10;
const RESPONDERS_MAX: usize = 50;

#[derive(Debug)]
pub(super) struct OpsGenie {
    pub(super) http: Arc<HttpConfig>,
    pub(super) url: Secret,
    key: Secret,
    message: String,
    source: String,
    description: String,
    note: String,
    priority: String,
    entity: String,
    details: BTreeMap<String, String>,
    responders: Vec<Members>,
    tags: String,
    actions: String,
    updates_alerts: bool,
}

impl OpsGenie {
    pub(super) fn parse(node: &Node, global: &Global, findings: &mut Findings) -> Result<Self, ConfigError> {
        let section = Section::new(node, "opsgenie_configs", &[KEYS], findings)?;
        section.inline_or_file(&["api_key"])?;
        let responders = section.children("responders", "id name username type", findings)?;
        let responders = responders.iter().map(responder).collect::<Result<_, _>>()?;
        let key = section.given_secret("api_key")?.or_else(|| global.opsgenie_api_key.clone());
        section.ensure(key.is_some(), "api_key", "no global OpsGenie API Key set either inline or in a file")?;
        Ok(Self {
            http: parse_http(&section, &global.http, findings)?,
            url: section.url("api_url")?.unwrap_or_else(|| global.opsgenie_api_url.clone()),
            key: key.unwrap_or_default(),
            message: section.template("message", "opsgenie.default.message")?,
            source: section.template("source", "opsgenie.default.source")?,
            description: section.template("description", "opsgenie.default.description")?,
            note: section.text("note")?,
            priority: section.one_of("priority", &PRIORITIES, findings)?,
            entity: section.text("entity")?,
            details: section.text_map("details")?,
            responders,
            tags: section.text("tags")?,
            actions: section.text("actions")?,
            updates_alerts: section.bool_or("update_alerts", false)?,
        })
    }

    pub(super) fn render(&self, expander: &Expander<'_>) -> Result<Content, RenderError> {
        let authorization = Some(Secret::from(format!("GenieKey {}", expander.secret("api_key", &self.key)?.expose().trim())));
        let alias = expander.group_hash();
        let request = |method, operation: Option<&str>, body: &Value| Request {
            method,
            authorization: authorization.clone(),
            ..Request::json(self.endpoint(&alias, operation), body.to_string())
        };
        let source = expander.line("source", &self.source, SOURCE)?;
        let mut requests = Vec::new();
        if expander.is_firing() {
            let mut alert = self.render_alert(expander)?;
            alert["alias"] = alias.as_str().into();
            alert["source"] = source.into();
            requests.push(request("POST", None, &alert));
            for member in ["message", "description"].into_iter().filter(|_| self.updates_alerts) {
                requests.push(request("PUT", Some(member), &omit_empty(json!({member: alert[member]}), member)));
            }
        } else {
            requests.push(request("POST", Some("close"), &json!({"source": source})));
        }
        let (client, service) = (Arc::clone(&self.http), Some(Service::Opsgenie));
        Ok(Content::Http(HttpMessage { client, requests, protocol: Protocol::RateLimited(429), service, aws: None }))
    }

    fn endpoint(&self, alias: &str, operation: Option<&str>) -> Secret {
        let (base, query) = self.url.expose().split_once('?').unwrap_or((self.url.expose(), ""));
        let base = base.trim_end_matches('/');
        let url = match operation {
            Some(operation) => format!("{base}/v2/alerts/{alias}/{operation}?identifierType=alias&{query}"),
            None => format!("{base}/v2/alerts?{query}"),
        };
        url.trim_end_matches(['?', '&']).into()
    }

    fn render_alert(&self, expander: &Expander<'_>) -> Result<Value, RenderError> {
        let mut details: BTreeMap<&str, String> = expander.common_labels().map(|(name, value)| (name, value.to_owned())).collect();
        for (name, template) in &self.details {
            details.insert(name, expander.text("details", template)?);
        }
        let mut alert = json!({
            "message": required(&self.message, "opsgenie.default.message", |source| expander.line("message", source, MESSAGE))?,
            "description": expander.body("description", &self.description, DESCRIPTION)?.text,
            "note": expander.body("note", &self.note, NOTE)?.text,
            "priority": choice(&expander.text("priority", &self.priority)?, &PRIORITIES),
            "entity": expander.line("entity", &self.entity, ENTITY)?,
            "details": fit_details(details),
        });
        let mut responders = Vec::new();
        for members in &self.responders {
            let responder = omit_empty(expander.object(members)?, "id name username");
            if responder["type"] == "teams" {
                responders.extend(split(responder["name"].as_str().unwrap_or_default()).map(|name| json!({"name": name, "type": "team"})));
            } else if ["id", "name", "username"].into_iter().any(|key| responder.get(key).is_some()) {
                responders.push(responder);
            }
        }
        responders.truncate(RESPONDERS_MAX);
        alert["responders"] = responders.into();
        for (field, template, count_max) in [("tags", &self.tags, TAGS_MAX), ("actions", &self.actions, ACTIONS_MAX)] {
            alert[field] = split(&expander.text(field, template)?).take(count_max).map(|item| ITEM.cut(item.to_owned())).collect();
        }
        Ok(omit_empty(alert, "description responders tags note priority entity actions"))
    }
}

/// Gives each detail an equal share of the space that the shorter ones leave. A detail whose name exceeds its share is dropped.
fn fit_details(details: BTreeMap<&str, String>) -> Value {
    let mut details = Vec::from_iter(details);
    details.sort_by_cached_key(|(name, value)| DETAILS.size(name) + DETAILS.size(value));
    let (mut room, count, mut kept) = (DETAILS.max, details.len(), Map::new());
    for (index, (name, value)) in details.into_iter().enumerate() {
        let Some(max) = (room / (count - index)).checked_sub(DETAILS.size(name)).filter(|max| *max > 0) else { continue };
        let value = Limit { max, ..DETAILS }.cut(value);
        room -= DETAILS.size(name) + DETAILS.size(&value);
        kept.insert(name.to_owned(), value.into());
    }
    kept.into()
}

fn responder(section: &Section<'_>) -> Result<Members, ConfigError> {
    let rule = "opsGenieConfig responder has to have at least one of id, username or name specified";
    section.ensure(["id", "name", "username"].iter().any(|key| section.is_set(key)), "name", rule)?;
    let kind = section.text("type")?;
    if kind.contains("{{") {
        section.ensure(is_valid_template(&kind), "type", "opsGenieConfig responder type contains invalid template syntax")?;
    } else {
        let rule = "opsGenieConfig responder type does not match valid options ^(team|teams|user|escalation|schedule)$";
        section.ensure(RESPONDER_TYPES.iter().any(|valid| valid.eq_ignore_ascii_case(&kind)), "type", rule)?;
    }
    section.members(&["id", "name", "username", "type"])
}

/// More items than Opsgenie accepts in any list.
const ITEMS_MAX: usize = 1000;

fn split(list: &str) -> impl Iterator<Item = &str> {
    list.trim().split(',').filter(|item| !item.is_empty()).take(ITEMS_MAX)
}
