//! VictorOps (Splunk On-Call): an alert whose entity is the hash of the group key. The API key is in the path of the URL.

use super::client::parse_http;
use super::error::{Cause, ConfigError, Findings, RenderError};
use super::limit::Limit;
use super::message::with_path;
use super::render::Expander;
use super::section::{Members, Section};
use super::{Content, Global, Protocol, Service};
use http_config::{HttpConfig, Request, Secret};
use std::collections::BTreeMap;
use std::sync::Arc;
use yaml::Node;

const KEYS: &str = "send_resolved http_config api_key api_key_file api_url routing_key message_type state_message entity_display_name \
                    monitoring_tool custom_fields";
const RESERVED_FIELDS: [&str; 7] =
    ["entity_display_name", "entity_id", "entity_state", "message_type", "monitoring_tool", "routing_key", "state_message"];
const STATE_MESSAGE: Limit = Limit::chars(20_480);

#[derive(Debug)]
pub(super) struct VictorOps {
    pub(super) http: Arc<HttpConfig>,
    pub(super) url: Secret,
    key: Secret,
    routing_key: Secret,
    message_type: String,
    state_message: String,
    members: Members,
    custom_fields: BTreeMap<String, String>,
}

impl VictorOps {
    pub(super) fn parse(node: &Node, global: &Global, findings: &mut Findings) -> Result<Self, ConfigError> {
        let section = Section::new(node, "victorops_configs", &[KEYS], findings)?;
        let routing_key = section.required("routing_key", "VictorOps needs a routing_key")?.into();
        section.inline_or_file(&["api_key"])?;
        let custom_fields = section.text_map("custom_fields")?;
        if let Some(name) = RESERVED_FIELDS.into_iter().find(|name| custom_fields.contains_key(*name)) {
            return Err(Cause::ReservedField { name }.at(section.line_of("custom_fields")));
        }
        let key = section.given_secret("api_key")?.or_else(|| global.victorops_api_key.clone());
        section.ensure(key.is_some(), "api_key", "no global VictorOps API Key set")?;
        let template = |key: &'static str| section.template(key, &format!("victorops.default.{key}"));
        Ok(Self {
            http: parse_http(&section, &global.http, findings)?,
            url: section.url("api_url")?.unwrap_or_else(|| global.victorops_api_url.clone()),
            key: key.unwrap_or_default(),
            routing_key,
            message_type: section.text("message_type")?,
            state_message: template("state_message")?,
            members: vec![("entity_display_name", template("entity_display_name")?), ("monitoring_tool", template("monitoring_tool")?)],
            custom_fields,
        })
    }

    pub(super) fn render(&self, expander: &Expander<'_>) -> Result<Content, RenderError> {
        let message_type = expander.text("message_type", &self.message_type)?;
        let mut body = expander.object(&self.members)?;
        body["message_type"] = match message_type.as_str() {
            _ if !expander.is_firing() => "RECOVERY",
            given @ ("INFO" | "WARNING") => given,
            _ => "CRITICAL",
        }
        .into();
        body["entity_id"] = expander.group_hash().into();
        body["state_message"] = expander.body("state_message", &self.state_message, STATE_MESSAGE)?.text.into();
        for (name, source) in &self.custom_fields {
            body[name] = expander.text("custom_fields", source)?.into();
        }
        // An empty routing key is valid: it selects the default route.
        let routing_key = expander.address("routing_key", self.routing_key.expose());
        let routing_key = routing_key.map_err(|_| RenderError::SecretTemplate { field: "routing_key" })?;
        let url = with_path(&self.url, std::iter::once(self.key.expose()).chain(routing_key.split('/')));
        let request = Request::json(url, body.to_string());
        Ok(Content::http(&self.http, Protocol::Plain, request).answered_by(Service::VictorOps(self.key.clone())))
    }
}
