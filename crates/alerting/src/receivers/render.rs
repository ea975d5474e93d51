//! Expands the templates of an integration for one notification.

mod shorten;

pub(super) use shorten::Fitted;

use super::error::{RenderError, Warning};
use super::message::omit_empty;
use super::section::{Members, template_call};
use super::{DEFAULTS, Integration, Message, Settings, fallback};
use crate::template::notification::{Data, KeyValues, Status};
use crate::template::{self, ExecuteCause, Functions, Limits, Syntax, Template, TemplateSet};
use http_config::Secret;
use serde_json::Value;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;

/// Bytes that all templates of a message may produce together.
const EXPANDED_BYTES_MAX: usize = 32 << 20;
/// Templates with actions that one message may execute.
const EXPANSIONS_MAX: usize = 256;
/// Steps that the templates of a message share.
const MESSAGE_STEPS: u64 = 10_000_000;
/// Further steps that they share when they are repeated with fewer alerts.
const FALLBACK_STEPS: u64 = 5_000_000;
/// Steps that every template may take, so that an expensive field does not fail the URL or the title.
const FIELD_STEPS_MIN: u64 = 20_000;
/// Alerts that a text is rendered from if all alerts exceed the limits of a template.
const FALLBACK_ALERTS: usize = 200;
/// How often a label of a route can refer to another one, plus one.
const ROUTE_LABEL_PASSES_MAX: usize = 10;
/// The warnings of one message.
const WARNINGS_MAX: usize = 16;
/// The text of a required field whose default template is redefined as blank.
const LAST_RESORT: &str = r#"{{ .Status }} {{ join " " .CommonLabels.Values }}"#;

/// The state of a notification group that is to be sent.
#[derive(Clone, Copy, Debug)]
pub struct Notification<'a> {
    /// The ID that all attempts share. It must be valid in an HTTP header and in a `Message-Id`.
    pub id: &'a str,
    /// The key of the notification group.
    pub group_key: &'a str,
    /// The alerts, without resolved ones unless the integration sends those.
    pub data: &'a Data,
    /// The current time.
    pub now_ms: i64,
    /// What the last delivery to this integration returned for the group.
    pub receiver_data: &'a BTreeMap<String, String>,
}

/// Builds the message of an integration. Takes time proportional to the size of the alerts.
///
/// # Errors
/// See [`RenderError`].
pub fn render(integration: &Integration, templates: &TemplateSet, notification: &Notification<'_>) -> Result<Message, RenderError> {
    let warnings = RefCell::default();
    let unlabelled = Expander::new(integration.kind, templates, *notification, &warnings);
    let labelled = (!notification.data.route_labels.is_empty()).then(|| unlabelled.expand_route_labels());
    let expander = unlabelled.with_data(labelled.as_ref().unwrap_or(notification.data));
    let (content, timeout) = match &*integration.settings {
        Settings::Webhook(webhook) => (webhook.render(&expander), webhook.timeout),
        Settings::Email(email) => (email.render(&expander), None),
        Settings::PagerDuty(pagerduty) => (pagerduty.render(&expander), pagerduty.timeout),
        Settings::OpsGenie(opsgenie) => (opsgenie.render(&expander), None),
        Settings::Slack(slack) => (slack.render(&expander), slack.timeout),
        Settings::Sns(sns) => (sns.render(&expander), None),
        Settings::Telegram(telegram) => (telegram.render(&expander), None),
        Settings::Discord(discord) => (discord.render(&expander), None),
        Settings::Teams(teams) => (teams.render(&expander), None),
        Settings::VictorOps(victorops) => (victorops.render(&expander), None),
        Settings::Pushover(pushover) => (pushover.render(&expander), None),
        Settings::Webex(webex) => (webex.render(&expander), None),
        Settings::IncidentIo(incidentio) => (Ok(incidentio.render(expander.notification())), incidentio.timeout),
        Settings::RocketChat(rocketchat) => (rocketchat.render(&expander), None),
        Settings::Mattermost(mattermost) => (mattermost.render(&expander), None),
    };
    Ok(Message { id: notification.id.to_owned(), timeout, content: content?, warnings: warnings.take() })
}

/// Executes templates on the data of one notification, within the limits of a message.
pub(super) struct Expander<'a> {
    /// The kind of the integration.
    kind: &'static str,
    warnings: &'a RefCell<Vec<Warning>>,
    has_fallen_back: Cell<bool>,
    templates: &'a TemplateSet,
    notification: Notification<'a>,
    all_alerts: OnceCell<template::Value>,
    first_alerts: OnceCell<template::Value>,
    bytes: Cell<usize>,
    expansions: Cell<usize>,
    steps_left: Cell<u64>,
    fallback_steps_left: Cell<u64>,
}

impl<'a> Expander<'a> {
    fn new(kind: &'static str, templates: &'a TemplateSet, notification: Notification<'a>, warnings: &'a RefCell<Vec<Warning>>) -> Self {
        Self {
            kind,
            warnings,
            has_fallen_back: false.into(),
            templates,
            notification,
            all_alerts: OnceCell::new(),
            first_alerts: OnceCell::new(),
            bytes: 0.into(),
            expansions: 0.into(),
            steps_left: MESSAGE_STEPS.into(),
            fallback_steps_left: FALLBACK_STEPS.into(),
        }
    }

    /// Returns an expander for other data of the same message, with limits of its own.
    pub(super) fn with_data<'d>(&'d self, data: &'d Data) -> Expander<'d> {
        Expander::new(self.kind, self.templates, Notification { data, ..self.notification }, self.warnings)
    }

    /// Returns the data with the results of its route labels. They can refer to each other, so all are expanded until none changes. As
    /// in Alertmanager, they do not know the reason of the notification, and one that fails keeps its text.
    fn expand_route_labels(&self) -> Data {
        let original = self.notification.data;
        let mut data = Data { notification_reason: "unknown".to_owned(), ..original.clone() };
        let mut failures = Vec::new();
        for _ in 0..ROUTE_LABEL_PASSES_MAX {
            let value = data.to_value();
            self.expansions.set(0);
            failures.clear();
            let expand = |(name, source): (&String, &String)| {
                let result = self.run(self.templates, "labels", source, Syntax::Text, &self.steps_left, || &value);
                (name.clone(), result.map_err(|error| failures.push((name.clone(), error.to_string()))).unwrap_or_else(|()| source.clone()))
            };
            let labels: KeyValues = original.route_labels.iter().map(expand).collect();
            if labels == data.route_labels {
                break;
            }
            data.route_labels = labels;
        }
        failures.into_iter().for_each(|(name, reason)| self.warn(Warning::RouteLabel { name, reason }));
        Data { notification_reason: original.notification_reason.clone(), ..data }
    }

    pub(super) fn warn(&self, warning: Warning) {
        let mut warnings = self.warnings.borrow_mut();
        if warnings.len() < WARNINGS_MAX && !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }

    /// Whether one of its templates has failed, and was replaced.
    pub(super) fn has_fallen_back(&self) -> bool {
        self.has_fallen_back.get()
    }

    pub(super) fn notification(&self) -> &Notification<'a> {
        &self.notification
    }

    pub(super) fn is_firing(&self) -> bool {
        self.notification.data.status == Status::Firing
    }

    pub(super) fn group_hash(&self) -> String {
        sha256_hex(self.notification.group_key)
    }

    pub(super) fn common_labels(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.notification.data.common_labels.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Expands text that a person reads. A group that is too large for a template must still page, so it is shortened.
    pub(super) fn text(&self, field: &'static str, source: &str) -> Result<String, RenderError> {
        let data = self.notification.data;
        match self.complete_text(field, source) {
            Err(RenderError::TemplateLimit { .. }) if data.alerts.len() > FALLBACK_ALERTS => {
                let shortened = || shorten::first_alerts(data, FALLBACK_ALERTS, usize::MAX).to_value();
                self.execute(field, source, Syntax::Text, &self.fallback_steps_left, || self.first_alerts.get_or_init(shortened))
            }
            result => result,
        }
    }

    /// Expands text that a program reads, so it must cover all alerts.
    pub(super) fn complete_text(&self, field: &'static str, source: &str) -> Result<String, RenderError> {
        self.execute(field, source, Syntax::Text, &self.steps_left, || self.all_alerts())
    }

    /// Expands a setting that decides who gets the message, for which there is no default.
    pub(super) fn address(&self, field: &'static str, source: &str) -> Result<String, RenderError> {
        let warnings = RefCell::default();
        let strict = Expander { warnings: &warnings, ..self.with_data(self.notification.data) };
        let text = strict.text(field, source)?;
        match warnings.take().pop() {
            Some(Warning::Template { reason, .. }) => Err(RenderError::Template { field, reason }),
            _ => Ok(text),
        }
    }

    /// Expands a secret setting, which must not be empty.
    pub(super) fn secret(&self, field: &'static str, source: &Secret) -> Result<Secret, RenderError> {
        let text = self.address(field, source.expose()).map_err(|_| RenderError::SecretTemplate { field })?;
        if text.is_empty() { Err(RenderError::Empty { field }) } else { Ok(text.into()) }
    }

    pub(super) fn object(&self, members: &Members) -> Result<Value, RenderError> {
        members.iter().map(|(name, source)| Ok((*name, self.text(name, source)?))).collect()
    }

    /// Expands a field of an attachment in Slack's format.
    pub(super) fn field(&self, members: &Members, is_short: Option<bool>) -> Result<Value, RenderError> {
        let mut field = omit_empty(self.object(members)?, "title value");
        if let Some(is_short) = is_short {
            field["short"] = is_short.into();
        }
        Ok(field)
    }

    /// Counts bytes towards the limit of the message.
    pub(super) fn charge(&self, bytes: usize) -> Result<(), RenderError> {
        self.bytes.set(self.bytes.get().saturating_add(bytes));
        if self.bytes.get() > EXPANDED_BYTES_MAX { Err(RenderError::TooLarge { bytes_max: EXPANDED_BYTES_MAX }) } else { Ok(()) }
    }

    fn all_alerts(&self) -> &template::Value {
        self.all_alerts.get_or_init(|| self.notification.data.to_value())
    }

    /// Executes the default template of the field if `source` is invalid or fails.
    fn execute<'v>(
        &self,
        field: &'static str,
        source: &str,
        syntax: Syntax,
        steps_left: &Cell<u64>,
        data: impl Fn() -> &'v template::Value,
    ) -> Result<String, RenderError> {
        match self.run(self.templates, field, source, syntax, steps_left, &data) {
            Err(RenderError::Template { field, reason }) => {
                self.warn(Warning::Template { field, reason });
                self.has_fallen_back.set(true);
                self.run(&DEFAULTS, field, &fallback::source(self.kind, field), syntax, steps_left, data)
            }
            result => result,
        }
    }

    fn run<'v>(
        &self,
        templates: &TemplateSet,
        field: &'static str,
        source: &str,
        syntax: Syntax,
        steps_left: &Cell<u64>,
        data: impl FnOnce() -> &'v template::Value,
    ) -> Result<String, RenderError> {
        if !source.contains("{{") {
            return self.charge(source.len()).map(|()| source.to_owned());
        }
        if self.expansions.replace(self.expansions.get() + 1) >= EXPANSIONS_MAX {
            return Err(RenderError::TooManyTemplates { max: EXPANSIONS_MAX });
        }
        let steps_max = steps_left.get().clamp(FIELD_STEPS_MIN, Limits::NOTIFICATION.steps_max);
        let (text, steps) = templates.expand_within(source, syntax, data(), self.notification.now_ms, steps_max);
        steps_left.set(steps_left.get().saturating_sub(steps));
        let text = text.map_err(|error| match &error {
            template::Error::Execute { cause, .. } if is_limit(cause) => RenderError::TemplateLimit { field, reason: error.to_string() },
            _ => RenderError::Template { field, reason: error.to_string() },
        })?;
        self.charge(text.len()).map(|()| text)
    }
}

fn is_limit(cause: &ExecuteCause) -> bool {
    match cause {
        ExecuteCause::Call { cause, .. } => is_limit(cause),
        _ => matches!(cause, ExecuteCause::TooManySteps { .. } | ExecuteCause::TooLong { .. }),
    }
}

pub(super) fn is_blank(text: &str) -> bool {
    text.trim().is_empty()
}

/// Expands a field without which the service refuses the notification. If `source` gives a blank text, the template `default` is used.
pub(super) fn required(source: &str, default: &str, expand: impl Fn(&str) -> Result<String, RenderError>) -> Result<String, RenderError> {
    for source in [source, template_call(default).as_str()] {
        let text = expand(source)?;
        if !is_blank(&text) {
            return Ok(text);
        }
    }
    expand(LAST_RESORT)
}

/// Returns the one of a service's `values` that a text names, in any case.
pub(super) fn choice(text: &str, values: &[&'static str]) -> Option<&'static str> {
    values.iter().copied().find(|value| value.eq_ignore_ascii_case(text.trim()))
}

pub(super) fn is_valid_template(source: &str) -> bool {
    Template::parse("", source, Functions::Alertmanager).is_ok()
}

pub(super) fn sha256_hex(text: &str) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, text.as_bytes()))
}
