//! Rocket.Chat: a message with one attachment, through the REST API.

use super::client::parse_http;
use super::error::{ConfigError, Findings, RenderError};
use super::limit::Limit;
use super::message::{omit_empty, with_path};
use super::render::Expander;
use super::section::{Members, Section};
use super::{Content, Global, Protocol, Service};
use http_config::{HttpConfig, Request, Secret};
use serde_json::Value;
use std::sync::Arc;
use yaml::Node;

const KEYS: &str = "send_resolved http_config api_url token_id token_id_file token token_file channel color title title_link text fields \
                    short_fields emoji icon_url image_url thumb_url link_names actions";
/// As in Alertmanager, only `text`, `url` and `msg` have an effect.
const ACTION_KEYS: &str = "type text url msg imageurl iswebview webviewheightratio msginchatwindow msgprocessingtype";
const COLOR: &str = r#"{{ if eq "resolved" .Status }}green{{ else }}red{{ end }}"#;
const TITLE: Limit = Limit::chars(1024);

#[derive(Debug)]
pub(super) struct RocketChat {
    pub(super) http: Arc<HttpConfig>,
    pub(super) url: Secret,
    token_id: Secret,
    token: Secret,
    message: Members,
    title: String,
    attachment: Members,
    /// With the member `short`.
    fields: Vec<(Members, bool)>,
    actions: Vec<Members>,
}

impl RocketChat {
    pub(super) fn parse(node: &Node, global: &Global, findings: &mut Findings) -> Result<Self, ConfigError> {
        let section = Section::new(node, "rocketchat_configs", &[KEYS], findings)?;
        section.inline_or_file(&["token", "token_id"])?;
        let token_id = section.given_secret("token_id")?.or_else(|| global.rocketchat_token_id.clone());
        section.ensure(token_id.is_some(), "token_id", "no global Rocketchat TokenID set either inline or in a file")?;
        let token = section.given_secret("token")?.or_else(|| global.rocketchat_token.clone());
        section.ensure(token.is_some(), "token", "no global Rocketchat Token set either inline or in a file")?;
        // Alertmanager checks this setting and does not send it.
        section.optional_bool("link_names")?;
        let mut message = section.with_defaults("rocketchat", &["emoji"])?;
        message.extend([("channel", section.text("channel")?), ("avatar", section.template("icon_url", "rocketchat.default.iconurl")?)]);
        let mut attachment = section.with_defaults("rocketchat", &["title_link", "text"])?;
        attachment.extend(section.members(&["image_url", "thumb_url"])?);
        attachment.push(("color", section.text_or("color", COLOR)?));
        let (are_short, mut fields) = (section.bool_or("short_fields", false)?, Vec::new());
        for field in section.children("fields", "title value short", findings)? {
            fields.push((field.members(&["title", "value"])?, field.optional_bool("short")?.unwrap_or(are_short)));
        }
        let actions = section.children("actions", ACTION_KEYS, findings)?;
        Ok(Self {
            http: parse_http(&section, &global.http, findings)?,
            url: section.url("api_url")?.unwrap_or_else(|| global.rocketchat_api_url.clone()),
            token_id: token_id.unwrap_or_default(),
            token: token.unwrap_or_default(),
            message,
            title: section.template("title", "rocketchat.default.title")?,
            attachment,
            fields,
            actions: actions.iter().map(|action| action.members(&["text", "url", "msg"])).collect::<Result<_, _>>()?,
        })
    }

    pub(super) fn render(&self, expander: &Expander<'_>) -> Result<Content, RenderError> {
        let action = |members: &Members| {
            let mut action = omit_empty(expander.object(members)?, "text url msg");
            action["type"] = "button".into();
            action["is_webview"] = false.into();
            action["msg_in_chat_window"] = false.into();
            Ok(action)
        };
        let mut attachment = expander.object(&self.attachment)?;
        attachment["title"] = expander.line("title", &self.title, TITLE)?.into();
        attachment["fields"] =
            self.fields.iter().map(|(members, is_short)| expander.field(members, Some(*is_short))).collect::<Result<_, _>>()?;
        attachment["actions"] = self.actions.iter().map(action).collect::<Result<Value, RenderError>>()?;
        let mut body = omit_empty(expander.object(&self.message)?, "channel emoji avatar");
        body["attachments"] = vec![omit_empty(attachment, "title title_link text image_url thumb_url color fields actions")].into();
        let request = Request::json(with_path(&self.url, ["api", "v1", "chat.postMessage"]), body.to_string());
        Ok(Content::http(&self.client(), Protocol::RocketChat, request).answered_by(Service::RocketChat))
    }

    /// Adds the credentials to the headers of the client, which are hidden in errors and do not follow a redirect to another origin.
    fn client(&self) -> Arc<HttpConfig> {
        let mut http = HttpConfig::clone(&self.http);
        for (name, value) in [("X-Auth-Token", &self.token), ("X-User-Id", &self.token_id)] {
            http.headers.retain(|(other, _)| !other.eq_ignore_ascii_case(name));
            http.headers.push((name.to_owned(), value.expose().trim().into()));
        }
        Arc::new(http)
    }
}
