//! Pushover: a push notification. Its parameters, including the credentials, are in the query of the URL.

use super::client::parse_http;
use super::error::{ConfigError, Findings, RenderError};
use super::limit::{Limit, Markup};
use super::render::{Expander, is_blank};
use super::section::{Members, Section};
use super::{Content, Global, Protocol, Service};
use http_config::{HttpConfig, Request, Secret};
use std::collections::BTreeMap;
use std::sync::Arc;
use url::form_urlencoded::Serializer;
use yaml::Node;

const KEYS: &str = "send_resolved http_config user_key user_key_file token token_file title message url url_title device sound priority \
                    retry expire ttl html monospace";
const ENDPOINT: &str = "https://api.pushover.net/1/messages.json";
/// Pushover repeats a message of priority 2 until someone acknowledges it.
const PRIORITY: &str = r#"{{ if eq "resolved" .Status }}0{{ else }}2{{ end }}"#;
const TITLE: Limit = Limit::chars(250);
const MESSAGE: Limit = Limit::chars(1024);
const URL: Limit = Limit::chars(512);

#[derive(Debug)]
pub(super) struct Pushover {
    pub(super) http: Arc<HttpConfig>,
    user_key: Secret,
    token: Secret,
    title: String,
    message: String,
    markup: Markup,
    url: String,
    /// The parameters without a size limit.
    others: Members,
}

impl Pushover {
    pub(super) fn parse(node: &Node, global: &Global, findings: &mut Findings) -> Result<Self, ConfigError> {
        let section = Section::new(node, "pushover_configs", &[KEYS], findings)?;
        section.ensure(section.is_given("user_key"), "user_key", "Pushover needs user_key or user_key_file")?;
        section.ensure(section.is_given("token"), "token", "Pushover needs token or token_file")?;
        section.inline_or_file(&["user_key", "token"])?;
        let (is_html, is_monospace) = (section.bool_or("html", false)?, section.bool_or("monospace", false)?);
        section.ensure(!(is_html && is_monospace), "monospace", "html and monospace cannot both be true")?;
        let mut others = section.members(&["url_title", "device", "sound"])?;
        others.extend([
            ("priority", section.text_or("priority", PRIORITY)?),
            ("retry", section.seconds("retry", "1m")?.to_string()),
            ("expire", section.seconds("expire", "1h")?.to_string()),
        ]);
        let optional = [("ttl", section.seconds("ttl", "0")?), ("html", is_html.into()), ("monospace", is_monospace.into())];
        others.extend(optional.into_iter().filter(|(_, value)| *value > 0).map(|(name, value)| (name, value.to_string())));
        Ok(Self {
            http: parse_http(&section, &global.http, findings)?,
            user_key: section.secret("user_key")?,
            token: section.secret("token")?,
            title: section.template("title", "pushover.default.title")?,
            message: section.template("message", "pushover.default.message")?,
            markup: if is_html { Markup::Html } else { Markup::None },
            url: section.template("url", "pushover.default.url")?,
            others,
        })
    }

    pub(super) fn render(&self, expander: &Expander<'_>) -> Result<Content, RenderError> {
        let (token, user_key) = (expander.secret("token", &self.token)?, expander.secret("user_key", &self.user_key)?);
        let message = expander.body("message", &self.message, Limit { markup: self.markup, ..MESSAGE })?.text;
        let mut parameters = BTreeMap::from([
            ("token", token.expose().to_owned()),
            ("user", user_key.expose().to_owned()),
            ("title", expander.line("title", &self.title, TITLE)?),
            // A message is required.
            ("message", if is_blank(&message) { "(no details)" } else { message.trim() }.to_owned()),
            ("url", expander.line("url", &self.url, URL)?),
        ]);
        for (name, source) in &self.others {
            parameters.insert(name, expander.text(name, source)?);
        }
        let url = format!("{ENDPOINT}?{}", Serializer::new(String::new()).extend_pairs(parameters).finish());
        let request = Request { content_type: "text/plain", ..Request::json(url.into(), String::new()) };
        Ok(Content::http(&self.http, Protocol::Plain, request).answered_by(Service::Pushover { token, user_key }))
    }
}
