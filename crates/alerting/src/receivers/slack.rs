//! Slack: a message with one attachment, through an incoming webhook or the Web API.

use super::client::{has_authorization, parse_http};
use super::error::{ConfigError, Findings, RenderError};
use super::global::SLACK_APP_URL;
use super::limit::Limit;
use super::message::omit_empty;
use super::render::{Expander, is_blank, required};
use super::response::{SLACK_CHANNEL, SLACK_TIMESTAMP};
use super::section::{Members, Section};
use super::{Content, Global, Protocol};
use http_config::{HttpConfig, Request, Secret};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use yaml::Node;

const KEYS: &str = "send_resolved http_config api_url api_url_file app_token app_token_file app_url channel username color title \
    title_link pretext text message_text fields short_fields footer fallback callback_id icon_emoji icon_url image_url thumb_url \
    link_names mrkdwn_in actions update_message timeout";
const TITLE: Limit = Limit::chars(1024);
const FOOTER: Limit = Limit::chars(300);
const ATTACHMENT_TEXT: Limit = Limit::bytes(8000);
const MESSAGE_TEXT: Limit = Limit::chars(40_000);
/// `chat.update` rejects a longer text.
const UPDATED_MESSAGE_TEXT: Limit = Limit::bytes(4000);

#[derive(Debug)]
pub(super) struct Slack {
    pub(super) http: Arc<HttpConfig>,
    pub(super) url: Secret,
    app_token: Option<Secret>,
    message: Members,
    attachment: Members,
    /// With the member `short`.
    fields: Vec<(Members, bool)>,
    /// With the member `confirm`.
    actions: Vec<(Members, Option<Members>)>,
    link_names: bool,
    mrkdwn_in: Vec<String>,
    updates_message: bool,
    pub(super) timeout: Option<Duration>,
}

impl Slack {
    pub(super) fn parse(node: &Node, global: &Global, findings: &mut Findings) -> Result<Self, ConfigError> {
        let section = Section::new(node, "slack_configs", &[KEYS], findings)?;
        let http = parse_http(&section, &global.http, findings)?;
        let (fields, actions) = (fields(&section, findings)?, actions(&section, findings)?);
        let updates_message = section.bool_or("update_message", false)?;
        let (url, app_token) = endpoint(&section, global, &http)?;
        let rule = "update_message can only be used with bot tokens. api_url must be set to https://slack.com/api/chat.postMessage";
        section.ensure(!updates_message || url.expose() == SLACK_APP_URL, "update_message", rule)?;
        let mut message = section.with_defaults("slack", &["username", "icon_emoji", "icon_url"])?;
        message.extend([("channel", section.text("channel")?), ("text", section.text("message_text")?)]);
        let mut attachment =
            section.with_defaults("slack", &["title", "title_link", "pretext", "text", "fallback", "callback_id", "footer", "color"])?;
        attachment.extend(section.members(&["image_url", "thumb_url"])?);
        let mut mrkdwn_in = section.text_list("mrkdwn_in")?;
        if mrkdwn_in.is_empty() {
            mrkdwn_in = ["fallback", "pretext", "text"].map(str::to_owned).into();
        }
        let (link_names, timeout) = (section.bool_or("link_names", false)?, section.timeout()?);
        Ok(Self { http, url, app_token, message, attachment, fields, actions, link_names, mrkdwn_in, updates_message, timeout })
    }

    pub(super) fn render(&self, expander: &Expander<'_>) -> Result<Content, RenderError> {
        let mut body = object(&self.message, |name, source| match name {
            "text" if self.updates_message => expander.body(name, source, UPDATED_MESSAGE_TEXT).map(|body| body.text),
            "text" => expander.body(name, source, MESSAGE_TEXT).map(|body| body.text),
            _ => expander.text(name, source),
        })?;
        body["link_names"] = self.link_names.into();
        let mut attachment = self.render_attachment(expander)?;
        let texts = [&body["text"], &attachment["title"], &attachment["pretext"], &attachment["text"]];
        if self.fields.is_empty() && texts.into_iter().filter_map(Value::as_str).all(is_blank) {
            attachment["title"] = required("", "slack.default.title", |source| expander.line("title", source, TITLE))?.into();
        }
        body["attachments"] = vec![attachment].into();
        let mut url = self.url.clone();
        let earlier = expander.notification().receiver_data;
        if let (true, Some(timestamp), Some(channel)) = (self.updates_message, earlier.get(SLACK_TIMESTAMP), earlier.get(SLACK_CHANNEL)) {
            url = "https://slack.com/api/chat.update".into();
            body["ts"] = timestamp.as_str().into();
            body["channel"] = channel.as_str().into();
        }
        let body = omit_empty(body, "channel username icon_emoji icon_url link_names text");
        let authorization = self.app_token.as_ref().map(|token| format!("Bearer {}", token.expose().trim()).into());
        let request = Request { authorization, ..Request::json(url, body.to_string()) };
        Ok(Content::http(&self.http, Protocol::Slack { updates_message: self.updates_message }, request))
    }

    fn render_attachment(&self, expander: &Expander<'_>) -> Result<Value, RenderError> {
        let field = |(members, is_short): &(Members, bool)| expander.field(members, Some(*is_short));
        let action = |(members, confirm): &(Members, Option<Members>)| {
            let mut action = omit_empty(expander.object(members)?, "type text url style name value");
            if let Some(confirm) = confirm {
                action["confirm"] = omit_empty(expander.object(confirm)?, "text title ok_text dismiss_text");
            }
            Ok(action)
        };
        let mut attachment = object(&self.attachment, |name, source| match name {
            "title" => expander.line(name, source, TITLE),
            "footer" => expander.line(name, source, FOOTER),
            "text" | "pretext" | "fallback" => expander.body(name, source, ATTACHMENT_TEXT).map(|body| body.text),
            _ => expander.text(name, source),
        })?;
        attachment["fields"] = self.fields.iter().map(field).collect::<Result<Value, RenderError>>()?;
        attachment["actions"] = self.actions.iter().map(action).collect::<Result<Value, RenderError>>()?;
        attachment["mrkdwn_in"] = self.mrkdwn_in.clone().into();
        Ok(omit_empty(attachment, "title title_link pretext fields actions image_url thumb_url color"))
    }
}

fn object(members: &Members, expand: impl Fn(&'static str, &str) -> Result<String, RenderError>) -> Result<Value, RenderError> {
    members.iter().map(|(name, source)| Ok((*name, expand(name, source)?))).collect()
}

/// Returns the URL, and the token if the Web API is used with one.
fn endpoint(section: &Section<'_>, global: &Global, http: &HttpConfig) -> Result<(Secret, Option<Secret>), ConfigError> {
    section.inline_or_file(&["api_url", "app_token"])?;
    let (url, mut token) = (section.url("api_url")?, section.given_secret("app_token")?);
    let app_url = section.url("app_url")?.unwrap_or_else(|| global.slack_app_url.clone());
    let rule = "at most one of api_url/api_url_file & app_token/app_token_file must be configured";
    section.ensure(url.is_none() || token.is_none(), "app_token", rule)?;
    let has_authorization = has_authorization(http);
    if token.is_none() && url.is_none() && !(has_authorization && section.is_set("http_config")) {
        token.clone_from(&global.slack_app_token);
    }
    if token.is_some() {
        section.ensure(!has_authorization, "http_config", "http authorization can't be set when using Slack App tokens")?;
        return Ok((app_url, token));
    }
    let url = url.or_else(|| global.slack_api_url.clone());
    section.ensure(url.is_some(), "api_url", "no Slack API URL nor App token set either inline or in a file")?;
    Ok((url.unwrap_or_default(), None))
}

fn fields(section: &Section<'_>, findings: &mut Findings) -> Result<Vec<(Members, bool)>, ConfigError> {
    let are_short = section.bool_or("short_fields", false)?;
    let parse = |field: Section<'_>| {
        let title = field.required("title", "missing title in Slack field configuration")?;
        let value = field.required("value", "missing value in Slack field configuration")?;
        Ok((vec![("title", title), ("value", value)], field.optional_bool("short")?.unwrap_or(are_short)))
    };
    section.children("fields", "title value short", findings)?.into_iter().map(parse).collect()
}

fn actions(section: &Section<'_>, findings: &mut Findings) -> Result<Vec<(Members, Option<Members>)>, ConfigError> {
    let mut actions = Vec::new();
    for action in section.children("actions", "type text url style name value confirm", findings)? {
        let confirm = action.child("confirm", &["text title ok_text dismiss_text"], findings)?;
        if let Some(confirm) = confirm {
            confirm.required("text", "missing text in Slack confirmation configuration")?;
        }
        action.required("type", "missing type in Slack action configuration")?;
        action.required("text", "missing text in Slack action configuration")?;
        actions.push(if action.is_set("url") {
            (action.members(&["type", "text", "style", "url"])?, None)
        } else {
            action.required("name", "missing name or url in Slack action configuration")?;
            let confirm = confirm.map(|confirm| confirm.members(&["text", "title", "ok_text", "dismiss_text"])).transpose()?;
            (action.members(&["type", "text", "style", "name", "value"])?, confirm)
        });
    }
    Ok(actions)
}
