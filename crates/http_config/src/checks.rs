//! The keys of the settings, and the checks that Prometheus and Alertmanager apply to them.

use crate::TlsVersion;
use yaml::section::{Error, Section};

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

/// Checks the settings of a proxy.
///
/// # Errors
/// They contradict each other.
pub fn check_proxy(section: &Section<'_>) -> Result<(), Error> {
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

/// Checks that a client has at most one kind of credentials.
///
/// # Errors
/// It has several.
pub fn check_authentication(section: &Section<'_>) -> Result<(), Error> {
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
pub fn authorization_type(authorization: &Section<'_>) -> Result<String, Error> {
    authorization.inline_or_file(&["credentials"])?;
    let kind = authorization.text("type")?;
    let kind = Some(kind.trim()).filter(|kind| !kind.is_empty()).unwrap_or("Bearer");
    let rule = "authorization type cannot be set to \"basic\", use \"basic_auth\" instead";
    authorization.ensure(!kind.eq_ignore_ascii_case("basic"), "type", rule).map(|()| kind.to_owned())
}

/// Checks the certificates and keys of `tls_config`.
///
/// # Errors
/// One is given twice, or a client certificate and its key are not given together.
pub fn check_tls(section: &Section<'_>) -> Result<(), Error> {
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
pub fn version(section: &Section<'_>, key: &str) -> Result<Option<TlsVersion>, Error> {
    match section.text(key)?.as_str() {
        "" => Ok(None),
        "TLS10" => Ok(Some(TlsVersion::V1_0)),
        "TLS11" => Ok(Some(TlsVersion::V1_1)),
        "TLS12" => Ok(Some(TlsVersion::V1_2)),
        "TLS13" => Ok(Some(TlsVersion::V1_3)),
        _ => Err(section.mismatch(key, "TLS10, TLS11, TLS12 or TLS13")),
    }
}
