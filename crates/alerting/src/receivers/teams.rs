//! Microsoft Teams through a workflow: a message with one adaptive card.

use super::client::parse_http;
use super::error::{ConfigError, Findings, RenderError};
use super::limit::{Limit, Markup, Unit};
use super::render::{Expander, is_blank, required};
use super::section::Section;
use super::{Content, Global, Protocol, Service};
use http_config::{HttpConfig, Request, Secret};
use serde_json::json;
use std::sync::Arc;
use yaml::Node;

const KEYS: &str = "send_resolved http_config webhook_url webhook_url_file title text";
/// With the card around them, these stay below 28 kB. A workflow accepts a larger message and then fails to post it.
const TITLE: Limit = Limit { max: 2000, unit: Unit::JsonBytes, markup: Markup::None };
const TEXT: Limit = Limit { max: 24_500, ..TITLE };

#[derive(Debug)]
pub(super) struct Teams {
    pub(super) http: Arc<HttpConfig>,
    pub(super) url: Secret,
    title: String,
    text: String,
}

impl Teams {
    pub(super) fn parse(node: &Node, global: &Global, findings: &mut Findings) -> Result<Self, ConfigError> {
        let section = Section::new(node, "msteamsv2_configs", &[KEYS], findings)?;
        section.inline_or_file(&["webhook_url"])?;
        section.ensure(section.is_given("webhook_url"), "webhook_url", "one of webhook_url or webhook_url_file must be configured")?;
        Ok(Self {
            url: section.url("webhook_url")?.unwrap_or_default(),
            title: section.template("title", "msteamsv2.default.title")?,
            text: section.template("text", "msteamsv2.default.text")?,
            http: parse_http(&section, &global.http, findings)?,
        })
    }

    pub(super) fn render(&self, expander: &Expander<'_>) -> Result<Content, RenderError> {
        let text = expander.body("text", &self.text, TEXT)?.text;
        let expand = |source: &str| expander.line("title", source, TITLE);
        let title = if is_blank(&text) { required(&self.title, "msteamsv2.default.title", expand)? } else { expand(&self.title)? };
        let heading = json!({
            "type": "TextBlock",
            "text": title,
            "weight": "Bolder",
            "size": "Medium",
            "wrap": true,
            "style": "heading",
            "color": if expander.is_firing() { "Attention" } else { "Good" },
        });
        let card = json!({
            "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
            "type": "AdaptiveCard",
            "version": "1.2",
            "body": [heading, {"type": "TextBlock", "text": text, "wrap": true}],
            "msteams": {"width": "full"},
        });
        let body = json!({
            "type": "message",
            "attachments": [{"contentType": "application/vnd.microsoft.card.adaptive", "contentUrl": null, "content": card}],
        });
        Ok(Content::http(&self.http, Protocol::Plain, Request::json(self.url.clone(), body.to_string())).answered_by(Service::Teams))
    }
}
