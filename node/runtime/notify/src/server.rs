//! The servers that messages go to.

use alerting::receivers::Content;
use base::reach::{Reach, Zone};
use serde::{Deserialize, Serialize};

/// What another node needs to probe a server. It holds no credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerAddress {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) kind: ServerKind,
    #[serde(default)]
    pub(crate) zone: Zone,
}

/// Decides whether the proxy and the egress policy apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ServerKind {
    Http,
    Smtp,
    OfOperator,
}

impl ServerAddress {
    /// Returns the server of a message, unless its URL is invalid.
    #[must_use]
    pub fn of_content(content: &Content, reach: &Reach) -> Option<Self> {
        match content {
            Content::Http(http) => Self::of_url(http.requests.first()?.url.expose(), reach),
            Content::Mail(mail) => Some(Self::new(&mail.server.host, mail.server.port, ServerKind::Smtp, reach)),
        }
    }

    /// Returns the server of a valid URL that a workspace has chosen.
    #[must_use]
    pub fn of_url(url: &str, reach: &Reach) -> Option<Self> {
        let url = egress::parse_url(url)?;
        Some(Self::new(url.host_str()?, url.port_or_known_default()?, ServerKind::Http, reach))
    }

    /// Returns the server of a valid URL in the operator's file. Neither the egress policy nor its proxy applies to it.
    #[must_use]
    pub fn of_operator_url(url: &str) -> Option<Self> {
        Some(Self { kind: ServerKind::OfOperator, ..Self::of_url(url, &Reach::default())? })
    }

    fn new(host: &str, port: u16, kind: ServerKind, reach: &Reach) -> Self {
        Self { host: host.to_owned(), port, kind, zone: reach.zone_of(host, port) }
    }
}
