//! Telegram: the method `sendMessage` of the Bot API.

use super::client::parse_http;
use super::error::{ConfigError, Findings, RenderError};
use super::limit::{Limit, Markup};
use super::message::omit_empty;
use super::render::{Expander, required};
use super::section::Section;
use super::{Content, Global, HttpMessage, Protocol, Service};
use http_config::{HttpConfig, Request, Secret};
use serde_json::{Value, json};
use std::sync::Arc;
use yaml::Node;

const KEYS: &str = "send_resolved http_config api_url bot_token bot_token_file chat_id chat_id_file message_thread_id message \
                    disable_notifications parse_mode";
const MESSAGE: Limit = Limit::chars(4096);

#[derive(Debug)]
pub(super) struct Telegram {
    pub(super) http: Arc<HttpConfig>,
    pub(super) url: Secret,
    token: Secret,
    chat_id: i64,
    thread_id: i64,
    message: String,
    is_silent: bool,
    parse_mode: String,
}

impl Telegram {
    pub(super) fn parse(node: &Node, global: &Global, findings: &mut Findings) -> Result<Self, ConfigError> {
        let section = Section::new(node, "telegram_configs", &[KEYS], findings)?;
        section.inline_or_file(&["bot_token", "chat_id"])?;
        let chat_id = section.integer("chat_id", "a whole number")?;
        section.ensure(chat_id != 0 || section.is_set("chat_id_file"), "chat_id", "missing chat_id or chat_id_file on telegram_config")?;
        let parse_mode = section.text_or("parse_mode", "HTML")?;
        let rule = "unknown parse_mode on telegram_config, must be Markdown, MarkdownV2, HTML or empty string";
        section.ensure(matches!(parse_mode.as_str(), "" | "Markdown" | "MarkdownV2" | "HTML"), "parse_mode", rule)?;
        let token = section.given_secret("bot_token")?.or_else(|| global.telegram_bot_token.clone());
        section.ensure(token.is_some(), "bot_token", "missing bot_token or bot_token_file on telegram_config")?;
        let api_url = section.url("api_url")?.unwrap_or_else(|| global.telegram_api_url.clone());
        let token = token.unwrap_or_default();
        Ok(Self {
            http: parse_http(&section, &global.http, findings)?,
            url: format!("{}/bot{}/sendMessage", api_url.expose().trim_end_matches('/'), token.expose()).into(),
            token,
            chat_id,
            thread_id: section.integer("message_thread_id", "a whole number")?,
            message: section.template("message", "telegram.default.message")?,
            is_silent: section.bool_or("disable_notifications", false)?,
            parse_mode,
        })
    }

    pub(super) fn render(&self, expander: &Expander<'_>) -> Result<Content, RenderError> {
        let markup = match self.parse_mode.as_str() {
            "HTML" => Markup::Html,
            "Markdown" => Markup::Markdown,
            "MarkdownV2" => Markup::MarkdownV2,
            _ => Markup::None,
        };
        let text = required(&self.message, "telegram.default.message", |source| {
            let text = expander.body("message", source, Limit { markup, ..MESSAGE })?.text;
            Ok(if is_only_markup(&text, markup) { String::new() } else { text })
        })?;
        let body = json!({
            "chat_id": self.chat_id.to_string(),
            "text": text,
            "parse_mode": self.parse_mode,
            "disable_web_page_preview": "true",
            "disable_notification": self.is_silent.then_some("true"),
            "message_thread_id": (self.thread_id != 0).then(|| self.thread_id.to_string()),
        });
        let body = omit_empty(body, "parse_mode disable_notification message_thread_id");
        let request = Request::json(self.url.clone(), body.to_string());
        Ok(Content::http(&self.http, Protocol::Telegram, request).answered_by(Service::Telegram(self.token.clone())))
    }
}

fn is_only_markup(text: &str, markup: Markup) -> bool {
    match markup {
        Markup::None => false,
        Markup::Html => text.split('>').all(|part| part.split('<').next().unwrap_or_default().trim().is_empty()),
        Markup::Markdown | Markup::MarkdownV2 => text.chars().all(|c| c.is_whitespace() || "*_~`|".contains(c)),
    }
}

impl HttpMessage {
    /// Returns `request` without its parse mode, if the `response` to it says that Telegram cannot parse the text.
    #[must_use]
    pub fn without_markup(&self, request: &Request, response: &[u8]) -> Option<Request> {
        if self.protocol != Protocol::Telegram {
            return None;
        }
        let reply: Value = serde_json::from_slice(response).ok()?;
        if !reply["description"].as_str()?.to_lowercase().contains("can't parse entities") {
            return None;
        }
        let mut body: Value = serde_json::from_str(request.body.expose()).ok()?;
        body.as_object_mut()?.remove("parse_mode")?;
        Some(Request { body: body.to_string().into(), ..request.clone() })
    }
}
