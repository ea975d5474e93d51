//! The settings of a node in a form that can go into a bug report.

use super::{Origin, Setting, keys};
use std::fmt;

/// One line for each setting, with its value and its origin, and without credentials.
#[derive(Clone, Default)]
pub struct RedactedSettings(String);

impl RedactedSettings {
    pub(super) fn push(&mut self, setting: &'static Setting, text: &str, origin: &Origin) {
        let is_credential = keys::SECRETS.contains(&setting) || setting.key.ends_with("access_key");
        // A password can contain any delimiter, so no part of such a URL is safe to show.
        let is_in_url = (setting.value_name == "URL" || text.contains("://")) && text.contains(['@', '?', '#']);
        let text = if (is_credential || is_in_url) && !text.is_empty() { "(not shown)" } else { text };
        self.0 += &format!("{} = {text:?}  # {origin}\n", setting.key);
    }

    /// Returns the lines.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for RedactedSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RedactedSettings")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::settings::{NODE_NAME, SETTINGS};

    fn shows(setting: &'static Setting, text: &str) -> bool {
        let mut lines = RedactedSettings::default();
        lines.push(setting, text, &Origin::Default);
        lines.as_str().contains("marker")
    }

    #[test]
    fn no_setting_shows_a_credential_as_its_value_or_inside_a_url() {
        let endings = ["secret", "secret_key", "access_key", "token", "password", "headers", "webhook_url", ".proxy", "service_proxy"];
        for setting in SETTINGS {
            let is_secret = setting.value_name == "SECRET" || endings.iter().any(|ending| setting.key.ends_with(ending));
            assert!(!is_secret || !shows(setting, "marker"), "{}", setting.key);
            for url in ["https://marker@h", "http://u:marker,/@h", "s3://h/p?sig=marker", "https://a,https://h#marker=/file"] {
                assert!(!shows(setting, url), "{}: {url}", setting.key);
            }
        }
        assert!(shows(&NODE_NAME, "marker"));
    }
}
