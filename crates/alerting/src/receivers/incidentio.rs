//! incident.io: the payload of a webhook, to an alert source.

use super::client::{has_authorization, parse_http};
use super::error::{ConfigError, Findings};
use super::section::Section;
use super::webhook::{versioned_body, with_alerts_max};
use super::{Content, Global, Notification, Protocol, Service};
use http_config::{HttpConfig, Request, Secret};
use std::sync::Arc;
use std::time::Duration;
use yaml::Node;

const KEYS: &str = "send_resolved http_config url url_file alert_source_token alert_source_token_file max_alerts timeout";
const BODY_BYTES_MAX: usize = 512 << 10;

#[derive(Debug)]
pub(super) struct IncidentIo {
    pub(super) http: Arc<HttpConfig>,
    pub(super) url: Secret,
    token: Option<Secret>,
    /// 0 means no limit.
    alerts_max: usize,
    pub(super) timeout: Option<Duration>,
}

impl IncidentIo {
    pub(super) fn parse(node: &Node, global: &Global, findings: &mut Findings) -> Result<Self, ConfigError> {
        let section = Section::new(node, "incidentio_configs", &[KEYS], findings)?;
        let (url, token) = (section.url("url")?, section.given_secret("alert_source_token")?);
        section.ensure(url.is_some(), "url", "incident.io needs url or url_file")?;
        section.inline_or_file(&["url", "alert_source_token"])?;
        let http = parse_http(&section, &global.http, findings)?;
        let rule = "with its own http_config, incident.io needs exactly one of alert_source_token and http_config.authorization";
        section.ensure(section.node("http_config").is_none() || token.is_some() != has_authorization(&http), "http_config", rule)?;
        Ok(Self {
            http,
            url: url.unwrap_or_default(),
            token,
            alerts_max: section.integer("max_alerts", "a whole number that is not negative")?,
            timeout: section.timeout()?,
        })
    }

    pub(super) fn render(&self, notification: &Notification<'_>) -> Content {
        let data = with_alerts_max(notification.data, self.alerts_max);
        let omitted = notification.data.alerts.len() - data.alerts.len();
        let mut body = versioned_body("1", &data, notification.group_key, omitted);
        if body.len() > BODY_BYTES_MAX {
            // As in Alertmanager, the other members still describe all alerts.
            let mut first = data.into_owned();
            first.alerts.truncate(1);
            body = versioned_body("1", &first, notification.group_key, omitted);
        }
        let authorization = self.token.as_ref().map(|token| format!("Bearer {}", token.expose().trim()).into());
        let request = Request { authorization, ..Request::json(self.url.clone(), body) };
        Content::http(&self.http, Protocol::RateLimited(429), request).answered_by(Service::IncidentIo)
    }
}
