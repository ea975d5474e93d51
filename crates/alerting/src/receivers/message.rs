//! A rendered notification, ready to be delivered.

use super::email::Mail;
use super::error::Warning;
use super::explain::Service;
use super::response::Protocol;
use super::sns::AwsSigning;
use http_config::{HttpConfig, Request, Secret};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use url::Url;

/// A notification for one integration. `Debug` shows no secret.
#[derive(Clone, Debug)]
pub struct Message {
    /// The ID of the notification. It is the same in every attempt, so that a receiver can drop duplicates.
    pub id: String,
    /// The time limit of an attempt, if the integration sets one.
    pub timeout: Option<Duration>,
    /// What is sent, and where.
    pub content: Content,
    /// What it lacks.
    pub warnings: Vec<Warning>,
}

/// The content of a [`Message`].
#[derive(Clone, Debug)]
pub enum Content {
    /// HTTP requests.
    Http(HttpMessage),
    /// A mail.
    Mail(Box<Mail>),
}

/// HTTP requests that must all succeed, in order.
#[derive(Clone, Debug)]
pub struct HttpMessage {
    /// The settings of the client.
    pub client: Arc<HttpConfig>,
    /// The requests.
    pub requests: Vec<Request>,
    /// How responses are interpreted.
    pub protocol: Protocol,
    /// The service whose explanations of failures are shown.
    pub service: Option<Service>,
    /// The credentials with which requests to SNS are signed.
    pub aws: Option<Box<AwsSigning>>,
}

impl Message {
    /// Estimates the memory that sending it takes: its bodies, and their copies in the client.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        2 * match &self.content {
            Content::Http(http) => http.requests.iter().map(|request| request.body.expose().len()).sum::<usize>(),
            Content::Mail(mail) => mail.text.iter().chain(&mail.html).map(String::len).sum::<usize>(),
        }
    }
}

impl Content {
    /// Creates a message of one request.
    #[must_use]
    pub fn http(client: &Arc<HttpConfig>, protocol: Protocol, request: Request) -> Self {
        Self::Http(HttpMessage { client: Arc::clone(client), requests: vec![request], protocol, service: None, aws: None })
    }
}

impl HttpMessage {
    /// Returns the URL to which a rate limit applies. It may contain a secret.
    #[must_use]
    pub fn destination(&self) -> &str {
        let url = self.requests.first().map_or("", |request| request.url.expose());
        match (&self.service, url.split_once('?')) {
            // The query is the message.
            (Some(Service::Pushover { .. }), Some((endpoint, _))) => endpoint,
            _ => url,
        }
    }
}

/// Removes the members of an object that are among the space-separated `keys` and are null, false or empty.
pub(super) fn omit_empty(mut object: Value, keys: &str) -> Value {
    let is_empty = |value: &Value| value.is_null() || *value == false || *value == "" || value.as_array().is_some_and(Vec::is_empty);
    if let Some(members) = object.as_object_mut() {
        members.retain(|key, value| !(is_empty(value) && keys.split_whitespace().any(|optional| optional == key)));
    }
    object
}

/// Appends segments to the path of a URL. They are escaped, and `.` and `..` are dropped, so a label value cannot select another endpoint.
pub(super) fn with_path<'a>(base: &Secret, segments: impl IntoIterator<Item = &'a str>) -> Secret {
    // The delivery reports a URL that is invalid.
    let Ok(mut url) = Url::parse(base.expose()) else { return base.clone() };
    if let Ok(mut path) = url.path_segments_mut() {
        // The parser ignores tabs and line breaks, which could hide a `..` from the check in `extend`.
        path.pop_if_empty().extend(segments.into_iter().map(|segment| segment.replace(['\t', '\n', '\r'], "")));
    }
    String::from(url).into()
}
