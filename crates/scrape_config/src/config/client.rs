//! Reads the settings of an HTTP client, which are keys of the job or discovery that uses it.

use super::error::{Cause, ConfigError};
use super::reader::{Reader, text_lists, texts};
use crate::http::{Authentication, HttpClient, OAuth2, Proxy, Tls, Value};
use crate::job::tenant;
use http_config::{AUTHORIZATION_KEYS, BASIC_AUTH_KEYS, OAUTH2_KEYS, PROXY_KEYS, Secret, TLS_KEYS, TlsVersion, is_http_url};
use std::path::Path;
use yaml::section::Section;

/// The keys of `oauth2` that only the JWT bearer grant uses.
const JWT_KEYS: &str =
    "client_certificate_key_id client_certificate_key client_certificate_key_ref signature_algorithm iss audience claims";

pub(super) fn parse(section: &Section<'_>, reader: &mut Reader<'_>) -> Result<HttpClient, ConfigError> {
    Ok(HttpClient {
        authentication: authentication(section, reader)?,
        tls: tls(section, reader)?,
        proxy: proxy(section, reader)?,
        follow_redirects: section.bool_or("follow_redirects", true)?,
        enable_http2: section.bool_or("enable_http2", true)?,
        headers: headers(section, reader)?,
    })
}

/// Reads a setting that is given as `key` or `key_file`.
fn value(section: &Section<'_>, key: &str, reader: &mut Reader<'_>) -> Result<Option<Value>, ConfigError> {
    section.inline_or_file(&[key])?;
    let reference = format!("{key}_ref");
    if section.is_set(&reference) {
        reader.lack(section.line_of(&reference), &reference, "there is no secret manager")?;
    }
    let inline = Some(Secret::from(section.text(key)?)).filter(|secret| !secret.is_empty()).map(Value::Inline);
    Ok(reader.file(section, &format!("{key}_file"))?.map(Value::File).or(inline))
}

fn value_or_empty(section: &Section<'_>, key: &str, reader: &mut Reader<'_>) -> Result<Value, ConfigError> {
    Ok(value(section, key, reader)?.unwrap_or_else(|| Value::Inline(Secret::default())))
}

/// Removes the line break that ends a YAML block, which a header cannot have.
fn trimmed(value: Value) -> Value {
    match value {
        Value::Inline(text) => Value::Inline(text.expose().trim().into()),
        file @ Value::File(_) => file,
    }
}

fn authentication(section: &Section<'_>, reader: &mut Reader<'_>) -> Result<Option<Authentication>, ConfigError> {
    http_config::check_authentication(section)?;
    if let Some(basic) = section.nested("basic_auth", &[BASIC_AUTH_KEYS])? {
        let (username, password) = (value_or_empty(&basic, "username", reader)?, value_or_empty(&basic, "password", reader)?);
        return Ok(Some(Authentication::Basic { username, password }));
    }
    if let Some(authorization) = section.nested("authorization", &[AUTHORIZATION_KEYS])? {
        let scheme = http_config::authorization_type(&authorization)?;
        return Ok(Some(Authentication::Header { scheme, credentials: trimmed(value_or_empty(&authorization, "credentials", reader)?) }));
    }
    if let Some(section) = section.nested("oauth2", &[OAUTH2_KEYS, PROXY_KEYS])? {
        return Ok(Some(Authentication::OAuth2(Box::new(oauth2(&section, reader)?))));
    }
    let token = value(section, "bearer_token", reader)?;
    Ok(token.map(|token| Authentication::Header { scheme: "Bearer".to_owned(), credentials: trimmed(token) }))
}

fn oauth2(section: &Section<'_>, reader: &mut Reader<'_>) -> Result<OAuth2, ConfigError> {
    let client_id = section.required("client_id", "oauth2 client_id must be configured")?;
    let token_url = section.required("token_url", "oauth2 token_url must be configured")?;
    if !is_http_url(&token_url) {
        reader.lack(section.line_of("token_url"), "this token_url", "it is not an http or https URL")?;
    }
    if section.text("grant_type")? == "urn:ietf:params:oauth:grant-type:jwt-bearer" {
        reader.lack(section.line_of("grant_type"), "the grant_type jwt-bearer", "only client_credentials is implemented")?;
    } else {
        const REASON: &str = "the grant type is client_credentials";
        JWT_KEYS.split_whitespace().for_each(|key| reader.ignore(section, key, REASON));
        reader.ignore_file(section, "client_certificate_key_file", REASON)?;
    }
    Ok(OAuth2 {
        client_id,
        client_secret: value_or_empty(section, "client_secret", reader)?,
        scopes: section.text_list("scopes")?,
        token_url: token_url.into(),
        endpoint_params: section.text_map("endpoint_params")?.into_iter().map(|(name, value)| (name, value.into())).collect(),
        tls: tls(section, reader)?,
        proxy: proxy(section, reader)?,
    })
}

fn tls(parent: &Section<'_>, reader: &mut Reader<'_>) -> Result<Tls, ConfigError> {
    let Some(section) = parent.nested("tls_config", &[TLS_KEYS])? else { return Ok(Tls::default()) };
    http_config::check_tls(&section)?;
    let tls = Tls {
        ca: value(&section, "ca", reader)?,
        cert: value(&section, "cert", reader)?,
        key: value(&section, "key", reader)?,
        server_name: section.short_text("server_name")?,
        insecure_skip_verify: section.bool_or("insecure_skip_verify", false)?,
        min_version: http_config::version(&section, "min_version")?,
        max_version: http_config::version(&section, "max_version")?,
    };
    if tls.max_version.is_some_and(|max| max < TlsVersion::V1_2.max(tls.min_version.unwrap_or(max))) {
        reader.lack(section.line_of("max_version"), "this max_version", "it must be at least TLS12 and at least min_version")?;
    } else if tls.min_version.is_some_and(|min| min < TlsVersion::V1_2) {
        reader.ignore(&section, "min_version", "versions before TLS 1.2 are never used");
    }
    for key in ["ca", "cert", "key"] {
        if section.is_set(key) && !section.text(key)?.contains("-----BEGIN ") {
            reader.warn(section.line_of(key), &format!("{key} is not in PEM format, so connections fail; a path belongs in {key}_file"));
        }
    }
    Ok(tls)
}

fn proxy(section: &Section<'_>, reader: &mut Reader<'_>) -> Result<Option<Proxy>, ConfigError> {
    http_config::check_proxy(section)?;
    let url = Some(Secret::from(section.text("proxy_url")?)).filter(|url| !url.is_empty());
    if url.is_none() && !section.bool_or("proxy_from_environment", false)? {
        return Ok(None);
    }
    let line = section.line_of(if url.is_some() { "proxy_url" } else { "proxy_from_environment" });
    let mut connect_headers = Vec::new();
    for (name, values) in text_lists(section, "proxy_connect_header")? {
        connect_headers.extend(values.into_iter().map(|value| (name.clone(), value.into())));
    }
    let proxy = Proxy { url, no_proxy: section.text("no_proxy")?, connect_headers };
    reader.restrict(line, || tenant::check_proxy(Some(&proxy)))?;
    if proxy.url.as_ref().is_some_and(|url| !is_http_url(url.expose())) {
        reader.lack(line, "this proxy_url", "it is not an http or https URL")?;
    }
    Ok(Some(proxy))
}

fn headers(section: &Section<'_>, reader: &mut Reader<'_>) -> Result<Vec<(String, Value)>, ConfigError> {
    let mut headers = Vec::new();
    for entry in section.mapping("http_headers")? {
        let name = http_config::header_name(&entry.key).map_err(|error| Cause::ReservedHeader(error).at(entry.line))?;
        if !http_config::is_safe_header(&name) {
            reader.lack(entry.line, &format!("the header {name:?}"), "its name is malformed or controls the connection")?;
            continue;
        }
        let header = Section::with_keys(&entry.value, "an entry of http_headers", &["values secrets files"])?;
        let inline = header.text_list("values")?.into_iter().chain(header.text_list("secrets")?);
        headers.extend(inline.map(|value| (name.clone(), Value::Inline(value.trim().into()))));
        for (line, path) in texts(&header, "files")? {
            reader.restrict(line, || tenant::check_file("files", Path::new(&path)))?;
            headers.push((name.clone(), Value::File(reader.path(&path))));
        }
    }
    Ok(headers)
}
