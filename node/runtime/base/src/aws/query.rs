//! Signs requests to AWS, and reads the XML responses of SNS, STS and EC2. No I/O.

use super::Credentials;
use auth::sigv4::{Service, Signer, amz_date};
use url::{Position, Url};

/// The content type of a form.
pub const FORM_TYPE: &str = "application/x-www-form-urlencoded";

/// A `POST` request.
#[derive(Clone, Copy)]
#[expect(missing_debug_implementations, reason = "the URL and the body can hold secrets")]
pub struct Query<'a> {
    /// The service.
    pub service: Service,
    /// Its region.
    pub region: &'a str,
    /// Its URL.
    pub url: &'a Url,
    /// The type of the body.
    pub content_type: &'a str,
    /// The body.
    pub body: &'a [u8],
}

impl Query<'_> {
    /// Returns the headers that authenticate the request, or `None` if a credential cannot be sent in a header.
    #[must_use]
    pub fn sign(&self, credentials: &Credentials, now_ms: i64) -> Option<Vec<(&'static str, String)>> {
        let Self { service, region, url, content_type, body } = *self;
        let mut headers = vec![("x-amz-date", amz_date(now_ms))];
        headers.extend(credentials.session_token.as_ref().map(|token| ("x-amz-security-token", token.expose().to_owned())));
        // The client derives the same host from the URL.
        let implied = [("host", &url[Position::BeforeHost..Position::AfterPort]), ("content-type", content_type)];
        let all = headers.iter().map(|(name, value)| (*name, value.as_str())).chain(implied);
        let signed: Vec<(&str, &[u8])> = all.map(|(name, value)| (name, value.as_bytes())).collect();
        let secret = auth::Secret::new(credentials.secret_key.expose().as_bytes().to_vec());
        let authorization =
            Signer { access_key_id: &credentials.access_key_id, secret: &secret, region, service }.authorize(&auth::Request {
                method: "POST",
                path: url.path(),
                query: url.query().unwrap_or_default(),
                authority: None,
                headers: &signed,
                body: auth::Payload::Whole(body),
                is_tls: url.scheme() == "https",
            });
        headers.push(("authorization", authorization.ok()?));
        Some(headers)
    }
}

/// Returns the code of an error response. Unlike the message, it names no role or account.
#[must_use]
pub fn error_code(body: &[u8]) -> Option<&str> {
    element(body, "Code").filter(|code| code.len() <= 100 && code.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'.'))
}

pub(super) fn element<'a>(xml: &'a [u8], name: &str) -> Option<&'a str> {
    let start = str::from_utf8(xml).ok()?.split(&format!("<{name}>")).nth(1)?;
    start.find('<').map(|end| start[..end].trim())
}
