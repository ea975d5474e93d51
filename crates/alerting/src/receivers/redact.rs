//! Removes the secrets from a configuration.

use super::global::SLACK_APP_URL;
use http_config::without_credentials;
use yaml::{Entry, Kind, Node, hide};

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
