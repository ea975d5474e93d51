//! Mattermost: a post with attachments, through an incoming webhook.

use super::client::parse_http;
use super::error::{ConfigError, Findings, RenderError};
use super::limit::Limit;
use super::message::omit_empty;
use super::render::{Expander, choice};
use super::section::{Members, Section};
use super::{Content, Global, Protocol, Service};
use http_config::{HttpConfig, Request, Secret};
use serde_json::{Value, json};
use std::sync::Arc;
use yaml::Node;

const KEYS: &str = "send_resolved http_config webhook_url webhook_url_file channel username icon_url icon_emoji attachments type props \
                    priority fields";
/// The texts of an attachment. The integration has the same keys, for the attachment that it sends if it lists none.
const ATTACHMENT_KEYS: &str =
    "fallback color pretext text author_name author_link author_icon title title_link thumb_url footer footer_icon image_url";
const KEYS_WITH_DEFAULTS: [&str; 5] = ["fallback", "color", "text", "title", "title_link"];
const PRIORITIES: [&str; 3] = ["urgent", "important", "standard"];
const TEXT: Limit = Limit::chars(16_383);

#[derive(Debug)]
pub(super) struct Mattermost {
    pub(super) http: Arc<HttpConfig>,
    pub(super) url: Secret,
    post: Members,
    /// The text above the attachments.
    text: String,
    attachments: Vec<Attachment>,
    card: String,
    priority: Option<Priority>,
}

#[derive(Debug)]
struct Attachment {
    members: Members,
    /// With the member `short`.
    fields: Vec<(Members, Option<bool>)>,
}

#[derive(Debug)]
struct Priority {
    level: String,
    requests_ack: bool,
    is_persistent: bool,
}

impl Mattermost {
    pub(super) fn parse(node: &Node, global: &Global, findings: &mut Findings) -> Result<Self, ConfigError> {
        let section = Section::new(node, "mattermost_configs", &[KEYS, ATTACHMENT_KEYS], findings)?;
        section.inline_or_file(&["webhook_url"])?;
        let url = section.url("webhook_url")?.or_else(|| global.mattermost_webhook_url.clone());
        section.ensure(url.is_some(), "webhook_url", "missing webhook_url or webhook_url_file on mattermost_config")?;
        let mut post = section.members(&["channel", "icon_url", "icon_emoji", "type"])?;
        post.extend(section.with_defaults("mattermost", &["username"])?);
        let own = Attachment::parse(&section, &KEYS_WITH_DEFAULTS, findings)?;
        let mut attachments = Vec::new();
        for node in section.list("attachments")? {
            let attachment = Section::new(node, "attachments", &[ATTACHMENT_KEYS, "fields"], findings)?;
            attachments.push(Attachment::parse(&attachment, &[], findings)?);
        }
        let (text, attachments) = if attachments.is_empty() {
            (String::new(), vec![own])
        } else {
            (section.template("text", "mattermost.default.text")?, attachments)
        };
        let card = section.child("props", &["card"], findings)?.map(|props| props.text("card")).transpose()?;
        Ok(Self {
            http: parse_http(&section, &global.http, findings)?,
            url: url.unwrap_or_default(),
            post,
            text,
            attachments,
            card: card.unwrap_or_default(),
            priority: Priority::parse(&section, findings)?,
        })
    }

    pub(super) fn render(&self, expander: &Expander<'_>) -> Result<Content, RenderError> {
        let mut body = expander.object(&self.post)?;
        body["text"] = expander.body("text", &self.text, TEXT)?.text.into();
        body["attachments"] = self.attachments.iter().map(|attachment| attachment.render(expander)).collect::<Result<_, _>>()?;
        if !self.card.is_empty() {
            body["props"] = omit_empty(json!({"card": expander.text("card", &self.card)?}), "card");
        }
        if let Some(priority) = &self.priority {
            body["priority"] = priority.render(expander)?;
        }
        let body = omit_empty(body, "text channel username icon_url icon_emoji type");
        Ok(Content::http(&self.http, Protocol::Plain, Request::json(self.url.clone(), body.to_string())).answered_by(Service::Mattermost))
    }
}

impl Attachment {
    fn parse(section: &Section<'_>, keys_with_defaults: &[&'static str], findings: &mut Findings) -> Result<Self, ConfigError> {
        let others: Vec<_> = ATTACHMENT_KEYS.split_whitespace().filter(|key| !keys_with_defaults.contains(key)).collect();
        let members = [section.with_defaults("mattermost", keys_with_defaults)?, section.members(&others)?].concat();
        let mut fields = Vec::new();
        for field in section.children("fields", "title value short", findings)? {
            let title = field.required("title", "a Mattermost field needs a title")?;
            let value = field.required("value", "a Mattermost field needs a value")?;
            fields.push((vec![("title", title), ("value", value)], field.optional_bool("short")?));
        }
        Ok(Self { members, fields })
    }

    fn render(&self, expander: &Expander<'_>) -> Result<Value, RenderError> {
        let mut attachment = omit_empty(expander.object(&self.members)?, ATTACHMENT_KEYS);
        attachment["fields"] =
            self.fields.iter().map(|(members, is_short)| expander.field(members, *is_short)).collect::<Result<_, _>>()?;
        Ok(omit_empty(attachment, "fields"))
    }
}

impl Priority {
    fn parse(parent: &Section<'_>, findings: &mut Findings) -> Result<Option<Self>, ConfigError> {
        let Some(section) = parent.child("priority", &["priority requested_ack persistent_notifications"], findings)? else {
            return Ok(None);
        };
        let priority = Self {
            level: section.one_of("priority", &PRIORITIES, findings)?,
            requests_ack: section.bool_or("requested_ack", false)?,
            is_persistent: section.bool_or("persistent_notifications", false)?,
        };
        Ok(Some(priority).filter(|priority| !priority.level.is_empty()))
    }

    /// Leaves out the options that Mattermost does not offer at the resulting level.
    fn render(&self, expander: &Expander<'_>) -> Result<Value, RenderError> {
        let level = choice(&expander.text("priority", &self.level)?, &PRIORITIES).unwrap_or("standard");
        let priority = json!({
            "priority": level,
            "requested_ack": self.requests_ack && level != "standard",
            "persistent_notifications": self.is_persistent && level == "urgent",
        });
        Ok(omit_empty(priority, "requested_ack persistent_notifications"))
    }
}
