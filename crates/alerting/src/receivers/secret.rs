//! Text that must not be shown, and the removal of secrets from a configuration.

use super::global::SLACK_APP_URL;
use std::fmt;
use std::sync::Arc;
use url::Url;
use yaml::{Entry, Kind, Node};

pub(super) const PLACEHOLDER: &str = "<secret>";

/// Keys whose values are secret in every section.
const SECRET_KEYS: &str = "password credentials bearer_token client_secret client_certificate_key key secrets endpoint_params \
    proxy_connect_header auth_password auth_secret api_key api_secret routing_key service_key secret_key app_token bot_token token \
    token_id user_key alert_source_token webhook_url smtp_auth_password smtp_auth_secret slack_api_url slack_app_token opsgenie_api_key \
    wechat_api_secret victorops_api_key telegram_bot_token rocketchat_token rocketchat_token_id mattermost_webhook_url";
/// Section and key of the values that are secret in one section only.
const SECRET_IN: [(&str, &str); 4] =
    [("webhook_configs", "url"), ("webhook_outputs", "url"), ("slack_configs", "api_url"), ("tracing", "headers")];
/// Sections whose keys are label names.
const LABEL_SECTIONS: [&str; 3] = ["route", "inhibit_rules", "labels"];

/// Text that `Debug` hides. Cloning shares it.
#[derive(Clone, Default, PartialEq, Eq, Hash, serde::Deserialize)]
#[serde(from = "String")]
pub struct Secret(Arc<str>);

/// Writes the text itself, for messages between nodes.
impl serde::Serialize for Secret {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl Secret {
    /// Returns the text.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// Returns whether the text is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(PLACEHOLDER)
    }
}

/// Returns a whole Alertmanager configuration with `<secret>` in place of every secret.
///
/// Endpoints that are not secret lose their user name, password and query. The result is still a valid configuration for amtool.
#[must_use]
pub fn redact(root: &Node) -> Node {
    redact_below("", root)
}

fn redact_below(section: &str, node: &Node) -> Node {
    let kind = match &node.kind {
        Kind::List(items) => Kind::List(items.iter().map(|item| redact_below(section, item)).collect()),
        Kind::Mapping(entries) => {
            Kind::Mapping(entries.iter().map(|entry| Entry { value: redact_entry(section, entry), ..entry.clone() }).collect())
        }
        Kind::Null | Kind::Scalar { .. } => node.kind.clone(),
    };
    Node { line: node.line, kind }
}

fn redact_entry(section: &str, Entry { key, value, .. }: &Entry) -> Node {
    let key = &**key;
    // Some settings are valid only with this URL, so amtool must see it.
    if value.as_text() == Some(SLACK_APP_URL) || LABEL_SECTIONS.contains(&key) && section != "http_headers" {
        value.clone()
    } else if SECRET_KEYS.split_whitespace().any(|secret| secret == key) || SECRET_IN.contains(&(section, key)) {
        hide(value)
    } else if let Some(url) = value.as_text().filter(|_| key.ends_with("url") && section != "actions").and_then(without_credentials) {
        Node { line: value.line, kind: Kind::Scalar { text: url.into(), is_string: true } }
    } else {
        redact_below(key, value)
    }
}

/// Replaces every scalar that is not empty with `<secret>`.
#[must_use]
pub fn hide(node: &Node) -> Node {
    let kind = match &node.kind {
        Kind::Scalar { text, .. } if !text.is_empty() => Kind::Scalar { text: PLACEHOLDER.into(), is_string: true },
        Kind::List(items) => Kind::List(items.iter().map(hide).collect()),
        Kind::Mapping(entries) => Kind::Mapping(entries.iter().map(|entry| Entry { value: hide(&entry.value), ..entry.clone() }).collect()),
        Kind::Null | Kind::Scalar { .. } => node.kind.clone(),
    };
    Node { line: node.line, kind }
}

/// Removes the user name, password and query of a URL. Returns `None` if the text is not a URL that has one of them.
#[must_use]
pub fn without_credentials(text: &str) -> Option<String> {
    let mut url = Url::parse(text).ok().filter(|url| !url.username().is_empty() || url.password().is_some() || url.query().is_some())?;
    url.set_username("").and_then(|()| url.set_password(None)).ok()?;
    url.set_query(None);
    Some(url.into())
}
