//! The receivers of an Alertmanager configuration: their settings, their payloads, and the meaning of their responses.
//!
//! Parsing has two results. The `Result` is the verdict of Alertmanager. [`Findings`] lists what Alertmanager accepts and a
//! multi-tenant service cannot: files of the node, proxies, and integrations that are not implemented.
//!
//! [`render`] turns a notification into a [`Message`], which the crate `notify` delivers.

mod address;
mod client;
mod discord;
mod email;
mod error;
mod explain;
mod fallback;
mod global;
mod incidentio;
mod limit;
mod mattermost;
mod message;
mod opsgenie;
mod pagerduty;
mod pushover;
mod redact;
mod render;
mod response;
mod rocketchat;
mod section;
mod servers;
mod slack;
mod sns;
mod structured;
mod teams;
mod telegram;
#[cfg(test)]
mod tests;
mod victorops;
mod webex;
mod webhook;

pub use address::{AddressError, Mailbox};
pub use email::{Mail, SmtpServer};
pub use error::{Cause, ConfigError, Fault, Findings, Refusal, Refused, RenderError, Warning};
pub use explain::{Service, without_secrets};
pub(crate) use fallback::{DEFAULTS, unknown_function};
pub use global::Global;
pub use message::{Content, HttpMessage, Message};
pub use redact::redact;
pub use render::{Notification, render};
pub use response::{Protocol, Rejection, xml_element};
pub use servers::Server;
pub use sns::{AwsCredentials, AwsRole, AwsSigning};
pub use webhook::webhook_body;

use crate::LabelSet;
use section::Section;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use yaml::Node;

/// The templates that the default settings refer to. A workspace's template files are parsed after them and can redefine each one.
pub const DEFAULT_TEMPLATES: &str = concat!(include_str!("receivers/default.tmpl"), include_str!("receivers/email.tmpl"));

/// Integrations of one receiver. Each costs a request and an entry in the notification log for every notification group.
const INTEGRATIONS_MAX: usize = 100;
/// Integrations of all receivers. With its defaults, each takes far more memory than its text.
const ALL_INTEGRATIONS_MAX: usize = 10_000;

const KEYS: &str = "name labels webhook_configs email_configs pagerduty_configs opsgenie_configs slack_configs sns_configs \
                    telegram_configs discord_configs msteamsv2_configs victorops_configs pushover_configs webex_configs \
                    incidentio_configs rocketchat_configs mattermost_configs";
const UNSUPPORTED_KEYS: &str = "wechat_configs msteams_configs jira_configs";

type Parser = fn(&Node, &Global, &mut Findings) -> Result<Settings, ConfigError>;

/// Name, default of `send_resolved`, and parser of each kind of integration, in the order in which Alertmanager lists them.
const KINDS: [(&str, bool, Parser); 15] = [
    ("webhook", true, |node, global, findings| webhook::Webhook::parse(node, global, findings).map(Settings::Webhook)),
    ("email", false, |node, global, findings| email::Email::parse(node, global, findings).map(Settings::Email)),
    ("pagerduty", true, |node, global, findings| pagerduty::PagerDuty::parse(node, global, findings).map(Settings::PagerDuty)),
    ("opsgenie", true, |node, global, findings| opsgenie::OpsGenie::parse(node, global, findings).map(Settings::OpsGenie)),
    ("slack", false, |node, global, findings| slack::Slack::parse(node, global, findings).map(Settings::Slack)),
    ("victorops", true, |node, global, findings| victorops::VictorOps::parse(node, global, findings).map(Settings::VictorOps)),
    ("pushover", true, |node, global, findings| pushover::Pushover::parse(node, global, findings).map(Settings::Pushover)),
    ("sns", true, |node, global, findings| sns::Sns::parse(node, global, findings).map(Settings::Sns)),
    ("telegram", true, |node, global, findings| telegram::Telegram::parse(node, global, findings).map(Settings::Telegram)),
    ("discord", true, |node, global, findings| discord::Discord::parse(node, global, findings).map(Settings::Discord)),
    ("webex", true, |node, global, findings| webex::Webex::parse(node, global, findings).map(Settings::Webex)),
    ("msteamsv2", true, |node, global, findings| teams::Teams::parse(node, global, findings).map(Settings::Teams)),
    ("incidentio", true, |node, global, findings| incidentio::IncidentIo::parse(node, global, findings).map(Settings::IncidentIo)),
    ("rocketchat", false, |node, global, findings| rocketchat::RocketChat::parse(node, global, findings).map(Settings::RocketChat)),
    ("mattermost", true, |node, global, findings| mattermost::Mattermost::parse(node, global, findings).map(Settings::Mattermost)),
];

/// A named list of integrations.
#[derive(Clone, Debug)]
pub struct Receiver {
    /// The name that routes refer to.
    pub name: String,
    /// The labels by which the API filters receivers, including `name`.
    pub labels: LabelSet,
    /// Where notifications go. A receiver without integrations discards them.
    pub integrations: Vec<Integration>,
    /// Whether one of its templates calls a function that does not exist.
    pub calls_unknown_function: bool,
    /// The line on which the receiver starts.
    pub line: u64,
}

/// One destination of a receiver, with the global defaults filled in.
#[derive(Clone, Debug)]
pub struct Integration {
    kind: &'static str,
    index: usize,
    send_resolved: bool,
    settings: Arc<Settings>,
}

#[derive(Debug)]
enum Settings {
    Webhook(webhook::Webhook),
    Email(email::Email),
    PagerDuty(pagerduty::PagerDuty),
    OpsGenie(opsgenie::OpsGenie),
    Slack(slack::Slack),
    Sns(sns::Sns),
    Telegram(telegram::Telegram),
    Discord(discord::Discord),
    Teams(teams::Teams),
    VictorOps(victorops::VictorOps),
    Pushover(pushover::Pushover),
    Webex(webex::Webex),
    IncidentIo(incidentio::IncidentIo),
    RocketChat(rocketchat::RocketChat),
    Mattermost(mattermost::Mattermost),
}

impl Receiver {
    /// Parses one item of `receivers`.
    ///
    /// # Errors
    /// Alertmanager rejects the receiver. The settings of unsupported integrations are not validated.
    pub fn parse(node: &Node, global: &Global, findings: &mut Findings) -> Result<Self, ConfigError> {
        let section = Section::new(node, "receiver", &[KEYS, UNSUPPORTED_KEYS], findings)?;
        let mut integrations = Vec::new();
        let mut unknown_calls = Vec::new();
        for (kind, send_resolved, parse) in KINDS {
            for (index, item) in section.list(&format!("{kind}_configs"))?.iter().enumerate() {
                if integrations.len() == INTEGRATIONS_MAX {
                    findings.refuse(item.line, Refused::TooManyIntegrations { max: INTEGRATIONS_MAX });
                    break;
                }
                if global.integrations.fetch_add(1, Ordering::Relaxed) >= ALL_INTEGRATIONS_MAX {
                    return Err(Cause::TooManyIntegrations { max: ALL_INTEGRATIONS_MAX }.at(item.line));
                }
                // These can take all that they need from the global section.
                if item.is_null() && !matches!(kind, "slack" | "opsgenie" | "rocketchat") {
                    return Err(Cause::EmptyIntegration { kind }.at(item.line));
                }
                let settings = parse(item, global, findings)?.into();
                let send_resolved = yaml::section::Section::unchecked(item)?.bool_or("send_resolved", send_resolved)?;
                fallback::find_unknown_calls(item, &mut unknown_calls);
                integrations.push(Integration { kind, index, send_resolved, settings });
            }
        }
        for key in UNSUPPORTED_KEYS.split_whitespace() {
            if !section.list(key)?.is_empty() {
                findings.refuse(section.line_of(key), Refused::Integration { key });
            }
        }
        let name = section.required("name", "missing name in receiver")?;
        let mut labels = section.text_map("labels")?;
        if let Some(label) = labels.insert("name".to_owned(), name.clone()).filter(|label| *label != name) {
            return Err(Cause::NameLabel { name, label }.at(section.line_of("labels")));
        }
        let calls_unknown_function = !unknown_calls.is_empty();
        findings.warnings.append(&mut unknown_calls);
        Ok(Self { name, labels: labels.into(), integrations, calls_unknown_function, line: node.line })
    }
}

impl Integration {
    /// The name of the kind in metrics and in the notification log, such as `webhook`.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        self.kind
    }

    /// The position among the receiver's integrations of the same kind, from 0.
    #[must_use]
    pub fn index(&self) -> usize {
        self.index
    }

    /// The template of the SNS topic, if the integration relies on the node's AWS credentials.
    #[must_use]
    pub fn node_topic(&self) -> Option<&str> {
        if let Settings::Sns(sns) = &*self.settings { sns.node_topic() } else { None }
    }

    /// Whether resolved alerts are sent.
    #[must_use]
    pub fn send_resolved(&self) -> bool {
        self.send_resolved
    }
}
