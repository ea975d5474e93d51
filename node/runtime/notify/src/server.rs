//! The servers that messages go to.

use alerting::receivers::Content;
use serde::{Deserialize, Serialize};

/// What another node needs to probe a server. It holds no credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerAddress {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) kind: ServerKind,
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
    pub fn of_content(content: &Content) -> Option<Self> {
        match content {
            Content::Http(http) => Self::of_url(http.requests.first()?.url.expose()),
            Content::Mail(mail) => Some(Self { host: mail.server.host.clone(), port: mail.server.port, kind: ServerKind::Smtp }),
        }
    }

    /// Returns the server of a valid URL that a workspace has chosen.
    #[must_use]
    pub fn of_url(url: &str) -> Option<Self> {
        let url = egress::parse_url(url)?;
        Some(Self { host: url.host_str()?.to_owned(), port: url.port_or_known_default()?, kind: ServerKind::Http })
    }

    /// Returns the server of a valid URL in the operator's file. Neither the egress policy nor its proxy applies to it.
    #[must_use]
    pub fn of_operator_url(url: &str) -> Option<Self> {
        Some(Self { kind: ServerKind::OfOperator, ..Self::of_url(url)? })
    }
}
