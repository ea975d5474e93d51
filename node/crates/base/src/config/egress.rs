//! Settings of outbound notifications: the egress policy and the emergency webhook.

use super::SecretText;
use super::resolve::Reader;
use super::settings as s;
use super::value::{self, ValueError};
use ipnet::IpNet;
use std::net::IpAddr;
use std::time::Duration;

/// The operator's changes to the default egress policy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EgressConfig {
    /// Exceptions from the denied networks.
    pub allow: Vec<IpNet>,
    /// Networks that are denied in addition to the default ones.
    pub deny: Vec<IpNet>,
}

/// The notification that a node sends by itself when a group has no leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EmergencyConfig {
    /// The webhook. Without one, nothing is sent.
    pub webhook_url: Option<SecretText>,
    /// How long a group must have had no leader.
    pub after: Duration,
}

pub(super) fn read(reader: &mut Reader<'_>) -> EgressConfig {
    EgressConfig { allow: reader.read(&s::EGRESS_ALLOW, networks), deny: reader.read(&s::EGRESS_DENY, networks) }
}

pub(super) fn read_emergency(reader: &mut Reader<'_>) -> EmergencyConfig {
    EmergencyConfig {
        webhook_url: reader.read(&s::EMERGENCY_WEBHOOK_URL, secret_url),
        after: reader.read(&s::EMERGENCY_AFTER, value::positive_duration),
    }
}

fn networks(text: &str) -> Result<Vec<IpNet>, ValueError> {
    let network = |text: &str| {
        let parsed = text.parse::<IpNet>().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from));
        parsed.ok_or_else(|| ValueError::Network { text: text.to_owned() })
    };
    value::items(text).map(network).collect()
}

fn secret_url(text: &str) -> Result<Option<SecretText>, ValueError> {
    match text.parse::<axum::http::Uri>() {
        Ok(url) if url.host().is_some() && matches!(url.scheme_str(), Some("http" | "https")) => Ok(Some(SecretText::new(text.to_owned()))),
        _ if text.is_empty() => Ok(None),
        _ => Err(ValueError::SecretUrl),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_are_cidr_ranges_or_addresses() {
        let parsed: Vec<String> = networks("10.0.0.0/8, 127.0.0.1,::1,").unwrap().iter().map(ToString::to_string).collect();
        assert_eq!(parsed, ["10.0.0.0/8", "127.0.0.1/32", "::1/128"]);
        for text in ["localhost", "10.0.0.0/33", "10.0.0.1:80"] {
            assert_eq!(networks(text), Err(ValueError::Network { text: text.to_owned() }));
        }
    }

    #[test]
    fn a_bad_webhook_url_is_not_quoted() {
        assert!(secret_url("https://user:password@hooks.example/a?token=b").unwrap().is_some());
        assert_eq!((secret_url(""), secret_url("hooks.example/token")), (Ok(None), Err(ValueError::SecretUrl)));
    }
}
