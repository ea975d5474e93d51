//! The servers that the settings of an integration name.

use super::{Integration, Settings};
use http_config::Authentication;
use url::Url;

/// A server that an integration connects to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Server {
    /// The settings name it.
    Fixed {
        /// A name or an address.
        host: String,
        /// The port.
        port: u16,
    },
    /// A template names it, for each notification.
    Templated,
}

impl Server {
    /// Returns the server of a URL, which may be a template, unless it is invalid.
    #[must_use]
    pub fn of_url(text: &str) -> Option<Self> {
        let fixed = match text.split_once("{{") {
            None => text,
            Some((start, _)) if start.split_once("://").is_some_and(|(_, rest)| rest.contains(['/', '?', '#'])) => start,
            Some(_) => return Some(Self::Templated),
        };
        let url = Url::parse(fixed).ok()?;
        Some(Self::Fixed { host: url.host_str()?.to_owned(), port: url.port_or_known_default()? })
    }
}

impl Integration {
    /// Returns the servers that a workspace has chosen for it, including those of credentials.
    #[must_use]
    pub fn servers(&self) -> Vec<Server> {
        let mut urls = Vec::new();
        let (http, url) = match &*self.settings {
            Settings::Email(one) => return vec![Server::Fixed { host: one.server.host.clone(), port: one.server.port }],
            Settings::Sns(one) if one.node_topic().is_some() => return Vec::new(),
            Settings::Sns(one) => {
                urls.extend(one.credentials.role.iter().map(|role| role.sts_url.as_str()));
                (&one.http, Some(&one.url))
            }
            Settings::Pushover(one) => (&one.http, None),
            Settings::Webhook(one) => (&one.http, Some(&one.url)),
            Settings::PagerDuty(one) => (&one.http, Some(&one.url)),
            Settings::OpsGenie(one) => (&one.http, Some(&one.url)),
            Settings::Slack(one) => (&one.http, Some(&one.url)),
            Settings::Telegram(one) => (&one.http, Some(&one.url)),
            Settings::Discord(one) => (&one.http, Some(&one.url)),
            Settings::Teams(one) => (&one.http, Some(&one.url)),
            Settings::VictorOps(one) => (&one.http, Some(&one.url)),
            Settings::Webex(one) => (&one.http, Some(&one.url)),
            Settings::IncidentIo(one) => (&one.http, Some(&one.url)),
            Settings::RocketChat(one) => (&one.http, Some(&one.url)),
            Settings::Mattermost(one) => (&one.http, Some(&one.url)),
        };
        urls.extend(url.map(http_config::Secret::expose));
        if let Authentication::OAuth2(client) = &http.authentication {
            urls.push(client.token_url.expose());
        }
        urls.into_iter().filter_map(Server::of_url).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::receivers::{Findings, Global, Receiver};

    #[test]
    fn servers_include_token_endpoints_and_smarthosts_and_only_a_template_in_the_host_hides_one() {
        let text = "name: r\nemail_configs: [{to: a@b.test, from: a@b.test, smarthost: 'mail.test:25'}]\nwebhook_configs:
- {url: 'https://a.test/{{ .Receiver }}', http_config: {oauth2: {client_id: i, client_secret: s, token_url: 'http://t.test:81'}}}
- url: 'http://a{{ .Receiver }}.test/'";
        let (node, mut findings) = (yaml::parse(text.as_bytes(), yaml::Dialect::Configuration).unwrap().root, Findings::default());
        let receiver = Receiver::parse(&node, &Global::parse(None, &mut findings).unwrap(), &mut findings).unwrap();
        let fixed = |host: &str, port| Server::Fixed { host: host.to_owned(), port };
        let servers: Vec<_> = receiver.integrations.iter().flat_map(Integration::servers).collect();
        assert_eq!(servers, [fixed("a.test", 443), fixed("t.test", 81), Server::Templated, fixed("mail.test", 25)]);
    }
}
