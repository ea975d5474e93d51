//! Discord: a message with one embed.

use super::client::parse_http;
use super::error::{ConfigError, Findings, RenderError};
use super::limit::Limit;
use super::message::omit_empty;
use super::render::{Expander, is_blank, required};
use super::section::Section;
use super::{Content, Global, Protocol, Service};
use http_config::{HttpConfig, Request, Secret};
use serde_json::json;
use std::sync::Arc;
use yaml::Node;

const KEYS: &str = "send_resolved http_config webhook_url webhook_url_file content title message username avatar_url";
const TITLE: Limit = Limit::chars(256);
const MESSAGE: Limit = Limit::chars(4096);
const CONTENT: Limit = Limit::chars(2000);
const USERNAME: Limit = Limit::chars(80);
const RED: u32 = 0x0099_2D22;
const GREEN: u32 = 0x002E_CC71;

#[derive(Debug)]
pub(super) struct Discord {
    pub(super) http: Arc<HttpConfig>,
    pub(super) url: Secret,
    content: String,
    title: String,
    message: String,
    username: String,
    avatar_url: String,
}

impl Discord {
    pub(super) fn parse(node: &Node, global: &Global, findings: &mut Findings) -> Result<Self, ConfigError> {
        let section = Section::new(node, "discord_configs", &[KEYS], findings)?;
        let url = section.url("webhook_url")?;
        section.ensure(url.is_some(), "webhook_url", "one of webhook_url or webhook_url_file must be configured")?;
        section.inline_or_file(&["webhook_url"])?;
        Ok(Self {
            http: parse_http(&section, &global.http, findings)?,
            url: url.unwrap_or_default(),
            content: section.text("content")?,
            title: section.template("title", "discord.default.title")?,
            message: section.template("message", "discord.default.message")?,
            username: USERNAME.cut(section.text("username")?),
            avatar_url: section.text("avatar_url")?,
        })
    }

    pub(super) fn render(&self, expander: &Expander<'_>) -> Result<Content, RenderError> {
        let description = expander.body("message", &self.message, MESSAGE)?.text;
        let expand = |source: &str| expander.line("title", source, TITLE);
        // Discord refuses an embed without any text.
        let title = if is_blank(&description) { required(&self.title, "discord.default.title", expand)? } else { expand(&self.title)? };
        let body = json!({
            "content": expander.body("content", &self.content, CONTENT)?.text,
            "embeds": [{
                "title": title,
                "description": description,
                "color": if expander.is_firing() { RED } else { GREEN },
            }],
            "username": self.username,
            "avatar_url": self.avatar_url,
        });
        let request = Request::json(self.url.clone(), omit_empty(body, "username avatar_url").to_string());
        Ok(Content::http(&self.http, Protocol::Plain, request).answered_by(Service::Discord))
    }
}
