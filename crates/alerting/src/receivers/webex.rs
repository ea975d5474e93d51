//! Webex: a Markdown message to a room.

use super::client::{has_authorization, parse_http};
use super::error::{ConfigError, Findings, RenderError};
use super::limit::Limit;
use super::message::omit_empty;
use super::render::{Expander, required};
use super::section::Section;
use super::{Content, Global, Protocol, Service};
use http_config::{HttpConfig, Request, Secret};
use serde_json::json;
use std::sync::Arc;
use yaml::Node;

const KEYS: &str = "send_resolved http_config api_url message room_id";
const MESSAGE: Limit = Limit::bytes(7439);

#[derive(Debug)]
pub(super) struct Webex {
    pub(super) http: Arc<HttpConfig>,
    pub(super) url: Secret,
    room_id: String,
    message: String,
}

impl Webex {
    pub(super) fn parse(node: &Node, global: &Global, findings: &mut Findings) -> Result<Self, ConfigError> {
        let section = Section::new(node, "webex_configs", &[KEYS], findings)?;
        let room_id = section.required("room_id", "Webex needs a room_id")?;
        // The global client never applies: its credentials are not meant for Webex.
        let http = parse_http(&section, &Arc::default(), findings)?;
        section.ensure(has_authorization(&http), "http_config", "Webex needs its own http_config with authorization")?;
        Ok(Self {
            http,
            url: section.url("api_url")?.unwrap_or_else(|| global.webex_api_url.clone()),
            room_id,
            message: section.template("message", "webex.default.message")?,
        })
    }

    pub(super) fn render(&self, expander: &Expander<'_>) -> Result<Content, RenderError> {
        let expand = |source: &str| expander.body("message", source, MESSAGE).map(|body| body.text);
        let body = json!({
            "markdown": required(&self.message, "webex.default.message", expand)?,
            "roomId": expander.address("room_id", &self.room_id)?,
        });
        let request = Request::json(self.url.clone(), omit_empty(body, "roomId").to_string());
        Ok(Content::http(&self.http, Protocol::Plain, request).answered_by(Service::Webex))
    }
}
