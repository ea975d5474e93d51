//! A request whose URL and body may contain secrets.

use crate::Secret;

/// An HTTP request.
#[derive(Clone, Debug)]
pub struct Request {
    /// The method.
    pub method: &'static str,
    /// The URL. The result of a template is not validated yet.
    pub url: Secret,
    /// An `Authorization` header that takes precedence over the credentials of the client.
    pub authorization: Option<Secret>,
    /// The type of the body.
    pub content_type: &'static str,
    /// The body, which may contain a key.
    pub body: Secret,
}

impl Request {
    /// Creates a `POST` request with a JSON body.
    #[must_use]
    pub fn json(url: Secret, body: String) -> Self {
        Self { method: "POST", url, authorization: None, content_type: "application/json", body: body.into() }
    }

    /// Creates a `POST` request with a URL-encoded form.
    #[must_use]
    pub fn form<'a>(url: Secret, fields: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let body = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        Self { content_type: "application/x-www-form-urlencoded", ..Self::json(url, body) }
    }
}
