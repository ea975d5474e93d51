//! The sections `http_config` and `tls_config`. Scrape jobs have the same settings, and share the keys and checks.

use super::error::{Cause, ConfigError, Findings, Refused};
use super::secret::Secret;
use super::section::{Section, canonical_header, is_header_name, is_http_url};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use std::sync::Arc;

/// The keys of a client, without those of its proxy.
pub const KEYS: &str =
    "basic_auth authorization oauth2 bearer_token bearer_token_file tls_config follow_redirects enable_http2 http_headers";
/// The keys of a proxy.
pub const PROXY_KEYS: &str = "proxy_url no_proxy proxy_from_environment proxy_connect_header";
/// The keys of `authorization`.
pub const AUTHORIZATION_KEYS: &str = "type credentials credentials_file credentials_ref";
/// The keys of `basic_auth`.
pub const BASIC_AUTH_KEYS: &str = "username username_file username_ref password password_file password_ref";
/// The keys of `oauth2`, without those of its proxy.
pub const OAUTH2_KEYS: &str = "client_id client_secret client_secret_file client_secret_ref scopes token_url endpoint_params tls_config \
    grant_type client_certificate_key_id client_certificate_key client_certificate_key_file client_certificate_key_ref \
    signature_algorithm iss audience claims";
/// The keys of `tls_config`.
pub const TLS_KEYS: &str =
    "ca cert key ca_file cert_file key_file ca_ref cert_ref key_ref server_name insecure_skip_verify min_version max_version";
/// Headers that `http_headers` cannot set.
const RESERVED_HEADERS: &str = "Authorization Host Content-Encoding Content-Length Content-Type User-Agent Connection Keep-Alive \
    Proxy-Authenticate Proxy-Authorization Www-Authenticate Accept-Encoding X-Prometheus-Remote-Write-Version \
    X-Prometheus-Remote-Read-Version X-Prometheus-Scrape-Timeout-Seconds X-Amz-Date X-Amz-Security-Token X-Amz-Content-Sha256";
/// Headers that Alertmanager accepts and that would change how a request is delimited.
const FRAMING_HEADERS: [&str; 4] = ["Transfer-Encoding", "Upgrade", "Te", "Trailer"];

/// How an HTTP client connects and authenticates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpConfig {
    /// The credentials.
    pub authentication: Authentication,
    /// The settings of `https` connections.
    pub tls: TlsConfig,
    /// Whether redirects are followed.
    pub follow_redirects: bool,
    /// Whether HTTP/2 is offered in the TLS handshake.
    pub enable_http2: bool,
    /// Additional headers. A name may occur several times.
    pub headers: Vec<(String, Secret)>,
}

/// The credentials of an HTTP client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Authentication {
    /// No credentials.
    None,
    /// The value of the `Authorization` header.
    Header(Secret),
    /// A token from an OAuth 2.0 server.
    OAuth2(Arc<OAuth2>),
}

/// The client credentials grant of OAuth 2.0.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OAuth2 {
    /// The ID of the client.
    pub client_id: String,
    /// The secret of the client.
    pub client_secret: Secret,
    /// The requested scopes.
    pub scopes: Vec<String>,
    /// The token endpoint.
    pub token_url: Secret,
    /// Additional parameters of the token request.
    pub endpoint_params: Vec<(String, Secret)>,
    /// The settings of connections to the token endpoint.
    pub tls: TlsConfig,
}

/// The settings of a TLS client. Empty text means that a setting is absent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct TlsConfig {
    /// The CA certificates, as PEM. They replace those of the system.
    pub ca: Arc<str>,
    /// The client certificate and its intermediates, as PEM.
    pub cert: Arc<str>,
    /// The key of the client certificate, as PEM.
    pub key: Secret,
    /// The name that is sent and verified instead of the host.
    pub server_name: String,
    /// Whether any server certificate is accepted.
    pub insecure_skip_verify: bool,
    /// The oldest accepted version.
    pub min_version: Option<TlsVersion>,
    /// The newest accepted version.
    pub max_version: Option<TlsVersion>,
}

/// A version of TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub enum TlsVersion {
    /// TLS 1.0, which is never negotiated.
    V1_0,
    /// TLS 1.1, which is never negotiated.
    V1_1,
    /// TLS 1.2.
    V1_2,
    /// TLS 1.3.
    V1_3,
}

impl Default for HttpConfig {
    fn default() -> Self {
        Self {
            authentication: Authentication::None,
            tls: TlsConfig::default(),
            follow_redirects: true,
            enable_http2: true,
            headers: Vec::new(),
        }
    }
}

impl HttpConfig {
    /// Parses the `http_config` of `parent`. It replaces `inherited` as a whole.
    pub(super) fn parse(parent: &Section<'_>, inherited: &Arc<Self>, findings: &mut Findings) -> Result<Arc<Self>, ConfigError> {
        let Some(section) = parent.child("http_config", &[KEYS, PROXY_KEYS], findings)? else { return Ok(Arc::clone(inherited)) };
        refuse_proxy(&section, findings)?;
        Ok(Arc::new(Self {
            authentication: authentication(&section, findings)?,
            tls: TlsConfig::parse(&section, "tls_config", findings)?.unwrap_or_default(),
            follow_redirects: section.bool_or("follow_redirects", true)?,
            enable_http2: section.bool_or("enable_http2", true)?,
            headers: headers(&section, findings)?,
        }))
    }
}

/// Checks the settings of a proxy.
///
/// # Errors
/// They contradict each other.
pub fn check_proxy(section: &Section<'_>) -> Result<(), ConfigError> {
    let (has_url, uses_environment) = (section.is_set("proxy_url"), section.bool_or("proxy_from_environment", false)?);
    section.ensure(
        !section.is_set("proxy_connect_header") || has_url || uses_environment,
        "proxy_connect_header",
        "if proxy_connect_header is configured, proxy_url or proxy_from_environment must also be configured",
    )?;
    let rule = "if proxy_from_environment is configured, proxy_url must not be configured";
    section.ensure(!(has_url && uses_environment), "proxy_url", rule)?;
    section.ensure(!section.is_set("no_proxy") || has_url, "no_proxy", "if no_proxy is configured, proxy_url must also be configured")
}

fn refuse_proxy(section: &Section<'_>, findings: &mut Findings) -> Result<(), ConfigError> {
    check_proxy(section)?;
    if section.bool_or("proxy_from_environment", false)? {
        section.refuse("proxy_from_environment", "the egress policy cannot check the addresses that a proxy connects to", findings);
    }
    if section.is_set("proxy_url") {
        findings.refuse(section.line_of("proxy_url"), Refused::Proxy { url: section.secret("proxy_url")? });
    }
    for key in ["no_proxy", "proxy_connect_header"].into_iter().filter(|key| section.is_set(key)) {
        findings.warnings.push(format!("line {}: {key} has no effect: the server's settings for its proxy apply", section.line_of(key)));
    }
    Ok(())
}

fn authentication(section: &Section<'_>, findings: &mut Findings) -> Result<Authentication, ConfigError> {
    let basic = section.child("basic_auth", &[BASIC_AUTH_KEYS], findings)?;
    let authorization = section.child("authorization", &[AUTHORIZATION_KEYS], findings)?;
    let oauth2 = section.child("oauth2", &[OAUTH2_KEYS, PROXY_KEYS], findings)?;
    check_authentication(section)?;
    let header = |kind: &str, credentials: &str| Authentication::Header(format!("{kind} {}", credentials.trim()).into());
    Ok(match (basic, authorization, oauth2, section.given_secret("bearer_token")?) {
        (Some(basic), ..) => {
            basic.inline_or_file(&["username", "password"])?;
            header("Basic", &BASE64_STANDARD.encode(format!("{}:{}", basic.text("username")?, basic.text("password")?)))
        }
        (_, Some(authorization), ..) => header(&authorization_type(&authorization)?, &authorization.text("credentials")?),
        (_, _, Some(oauth2), _) => Authentication::OAuth2(Arc::new(OAuth2::parse(&oauth2, findings)?)),
        (.., Some(token)) => header("Bearer", token.expose()),
        _ => Authentication::None,
    })
}

/// Checks that a client has at most one kind of credentials.
///
/// # Errors
/// It has several.
pub fn check_authentication(section: &Section<'_>) -> Result<(), ConfigError> {
    section.inline_or_file(&["bearer_token"])?;
    let [basic, authorization, oauth2] = ["basic_auth", "authorization", "oauth2"].map(|key| section.node(key).is_some());
    let bearer = section.is_given("bearer_token");
    let rule = "at most one of basic_auth, oauth2, bearer_token & bearer_token_file must be configured";
    section.ensure(!(bearer && (basic || oauth2)), "bearer_token", rule)?;
    let rule = "authorization is not compatible with bearer_token & bearer_token_file";
    section.ensure(!(bearer && authorization), "authorization", rule)?;
    let rule = "at most one of basic_auth, oauth2 & authorization must be configured";
    section.ensure(u8::from(basic) + u8::from(authorization) + u8::from(oauth2) <= 1, "authorization", rule)
}

/// Checks the section `authorization` and returns its scheme.
///
/// # Errors
/// The scheme is `Basic`, or the credentials are given twice.
pub fn authorization_type(authorization: &Section<'_>) -> Result<String, ConfigError> {
    authorization.inline_or_file(&["credentials"])?;
    let kind = authorization.text("type")?;
    let kind = Some(kind.trim()).filter(|kind| !kind.is_empty()).unwrap_or("Bearer");
    let rule = "authorization type cannot be set to \"basic\", use \"basic_auth\" instead";
    authorization.ensure(!kind.eq_ignore_ascii_case("basic"), "type", rule).map(|()| kind.to_owned())
}

/// Returns the canonical name of an entry of `http_headers`.
///
/// # Errors
/// The header is reserved.
pub fn header_name(entry: &yaml::Entry) -> Result<String, ConfigError> {
    let name = canonical_header(&entry.key);
    if RESERVED_HEADERS.split_whitespace().any(|reserved| reserved == name) {
        return Err(Cause::ReservedHeader { name }.at(entry.line));
    }
    Ok(name)
}

/// Returns whether a canonical header name is well-formed and does not control the connection.
#[must_use]
pub fn is_safe_header(name: &str) -> bool {
    is_header_name(name) && !FRAMING_HEADERS.contains(&name)
}

fn headers(section: &Section<'_>, findings: &mut Findings) -> Result<Vec<(String, Secret)>, ConfigError> {
    let mut headers = Vec::new();
    for entry in section.mapping("http_headers")? {
        let name = header_name(entry)?;
        if !is_safe_header(&name) {
            section.refuse("http_headers", "a header name is malformed or controls the connection", findings);
        }
        let header = Section::new(&entry.value, "http_headers", &["values secrets files"], findings)?;
        let values = header.text_list("values")?.into_iter().chain(header.text_list("secrets")?);
        headers.extend(values.map(|value| (name.clone(), value.trim().into())));
    }
    Ok(headers)
}

impl OAuth2 {
    fn parse(section: &Section<'_>, findings: &mut Findings) -> Result<Self, ConfigError> {
        refuse_proxy(section, findings)?;
        let client_id = section.required("client_id", "oauth2 client_id must be configured")?;
        let token_url = section.required("token_url", "oauth2 token_url must be configured")?;
        section.inline_or_file(&["client_secret"])?;
        if !matches!(section.text("grant_type")?.as_str(), "" | "client_credentials") {
            section.refuse("grant_type", "only client_credentials is implemented", findings);
        }
        if !is_http_url(&token_url) {
            section.refuse("token_url", "it is not an http or https URL", findings);
        }
        Ok(Self {
            client_id,
            client_secret: section.secret("client_secret")?,
            scopes: section.text_list("scopes")?,
            token_url: token_url.into(),
            endpoint_params: section.text_map("endpoint_params")?.into_iter().map(|(name, value)| (name, value.into())).collect(),
            tls: TlsConfig::parse(section, "tls_config", findings)?.unwrap_or_default(),
        })
    }
}

impl TlsConfig {
    pub(super) fn parse(parent: &Section<'_>, key: &'static str, findings: &mut Findings) -> Result<Option<Self>, ConfigError> {
        let Some(section) = parent.child(key, &[TLS_KEYS], findings)? else { return Ok(None) };
        check_tls(&section)?;
        let config = Self {
            ca: section.text("ca")?.into(),
            cert: section.text("cert")?.into(),
            key: section.secret("key")?,
            server_name: section.short_text("server_name")?,
            insecure_skip_verify: section.bool_or("insecure_skip_verify", false)?,
            min_version: version(&section, "min_version")?,
            max_version: version(&section, "max_version")?,
        };
        if config.max_version.is_some_and(|max| max < TlsVersion::V1_2.max(config.min_version.unwrap_or(max))) {
            section.refuse("max_version", "it must be at least TLS12 and at least min_version", findings);
        }
        for key in ["ca", "cert", "key"] {
            if section.is_set(key) && !section.text(key)?.contains("-----BEGIN ") {
                findings.refuse(section.line_of(key), Refused::NotPem { key });
            }
        }
        if section.text("ca")?.contains("PRIVATE KEY-----") {
            findings.refusals_if_new.push(super::Refusal { line: section.line_of("ca"), setting: Refused::KeyAsCa });
        }
        Ok(Some(config))
    }
}

/// Checks the certificates and keys of `tls_config`.
///
/// # Errors
/// One is given twice, or a client certificate and its key are not given together.
pub fn check_tls(section: &Section<'_>) -> Result<(), ConfigError> {
    section.inline_or_file(&["ca", "cert", "key"])?;
    let has = |key: &str| section.is_given(key) || section.is_set(&format!("{key}_ref"));
    let rule = "exactly one of key or key_file must be configured when a client certificate is configured";
    section.ensure(has("key") || !has("cert"), "cert", rule)?;
    let rule = "exactly one of cert or cert_file must be configured when a client key is configured";
    section.ensure(has("cert") || !has("key"), "key", rule)
}

/// Reads `min_version` or `max_version`.
///
/// # Errors
/// The value is not a version of TLS.
pub fn version(section: &Section<'_>, key: &str) -> Result<Option<TlsVersion>, ConfigError> {
    match section.text(key)?.as_str() {
        "" => Ok(None),
        "TLS10" => Ok(Some(TlsVersion::V1_0)),
        "TLS11" => Ok(Some(TlsVersion::V1_1)),
        "TLS12" => Ok(Some(TlsVersion::V1_2)),
        "TLS13" => Ok(Some(TlsVersion::V1_3)),
        _ => Err(section.mismatch(key, "TLS10, TLS11, TLS12 or TLS13")),
    }
}
