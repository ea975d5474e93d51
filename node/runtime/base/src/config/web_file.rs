//! The file of Prometheus's `--web.config.file`.

use model::time::parse_go_duration;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use yaml::section::{self, Section};
use yaml::{Dialect, Kind, Node};

const SECTIONS: &str = "tls_server_config http_server_config rate_limit basic_auth_users";
const TLS_KEYS: &str = "cert cert_file key key_file client_ca client_ca_file client_auth_type client_allowed_sans cipher_suites \
    curve_preferences min_version max_version prefer_server_cipher_suites";
/// The headers that may be set, each with its allowed values unless it takes any.
const HEADERS: [(&str, &[&str]); 5] = [
    ("Strict-Transport-Security", &[]),
    ("X-Content-Type-Options", &["nosniff"]),
    ("X-Frame-Options", &["deny", "sameorigin"]),
    ("X-XSS-Protection", &[]),
    ("Content-Security-Policy", &[]),
];

/// Why a web configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum WebFileError {
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The file is not YAML.
    #[error(transparent)]
    Yaml(#[from] yaml::Error),
    /// A setting is unknown, invalid or not supported.
    #[error(transparent)]
    Setting(#[from] section::Error),
}

/// A valid web configuration.
#[derive(Debug, Default)]
pub struct WebFile {
    /// `None` if the file does not turn on TLS.
    pub tls: Option<WebFileTls>,
    /// The headers of all responses.
    pub headers: BTreeMap<String, String>,
    /// The limit of the requests of all clients together.
    pub rate_limit: Option<RateLimit>,
    /// The hash of each user's password. It is not validated yet.
    pub users: BTreeMap<String, String>,
}

/// A token bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RateLimit {
    /// The time in which it gains one request. More than 0.
    pub interval: Duration,
    /// Its size.
    pub burst: u32,
}

/// Certificates or a key in PEM.
#[derive(Clone, PartialEq, Eq)]
pub enum PemSource {
    /// In a file of their own.
    File(PathBuf),
    /// In the web configuration.
    Inline(String),
}

impl std::fmt::Debug for PemSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::File(path) => path.fmt(f),
            Self::Inline(_) => f.write_str("Inline"),
        }
    }
}

/// What clients must present.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientPolicy {
    /// Whether a client without a certificate is refused.
    pub is_required: bool,
    /// Whether a certificate must come from one of the CAs.
    pub is_verified: bool,
}

/// `tls_server_config`.
#[derive(Clone, Debug)]
pub struct WebFileTls {
    /// The server's certificate and its intermediates.
    pub cert: Option<PemSource>,
    /// Its key.
    pub key: Option<PemSource>,
    /// The CAs of clients.
    pub client_ca: Option<PemSource>,
    /// `None` if clients are not asked for a certificate.
    pub clients: Option<ClientPolicy>,
    /// If set, a client's certificate must have one of these subject alternative names.
    pub client_allowed_sans: Option<Vec<String>>,
    /// The cipher suites of TLS 1.2, as Go names them. Empty allows all.
    pub cipher_suites: Vec<String>,
    /// The key exchanges, as Go names them. Empty allows all.
    pub curves: Vec<String>,
    /// Whether TLS 1.2 is allowed.
    pub has_tls12: bool,
    /// Whether TLS 1.3 is allowed.
    pub has_tls13: bool,
    /// `http_server_config.http2`.
    pub has_http2: bool,
}

impl WebFile {
    /// Reads a file. Blocks.
    ///
    /// # Errors
    /// See [`WebFileError`].
    pub fn read(path: &Path) -> Result<Self, WebFileError> {
        Self::parse(&std::fs::read(path)?, path)
    }

    /// Parses the content of the file `path`, to which other paths are relative.
    ///
    /// # Errors
    /// See [`WebFileError`].
    pub fn parse(text: &[u8], path: &Path) -> Result<Self, WebFileError> {
        let root = yaml::parse(text, Dialect::Standard)?.root;
        if root.is_null() {
            return Ok(Self::default());
        }
        let root = without_empty_entries(&root);
        let root = Section::with_keys(&root, "the web configuration", &[SECTIONS])?;
        let http = root.nested("http_server_config", &["http2 headers"])?;
        let has_http2 = http.map_or(Ok(true), |http| http.bool_or("http2", true))?;
        let directory = path.parent().unwrap_or(path);
        let tls = root.nested("tls_server_config", &[TLS_KEYS])?;
        Ok(Self {
            tls: tls.map_or(Ok(None), |tls| read_tls(tls, directory))?.map(|tls| WebFileTls { has_http2, ..tls }),
            headers: http.map(read_headers).transpose()?.unwrap_or_default(),
            rate_limit: root.nested("rate_limit", &["interval burst"])?.map_or(Ok(None), read_rate_limit)?,
            users: root.text_map("basic_auth_users")?,
        })
    }
}

/// A key without a value sets nothing. The users are left as they are, so that one without a password is an error.
fn without_empty_entries(node: &Node) -> Node {
    let Kind::Mapping(entries) = &node.kind else { return node.clone() };
    let kept = entries.iter().filter(|entry| !entry.value.is_null() && !entry.value.as_mapping().is_some_and(<[_]>::is_empty));
    let cleaned = kept.cloned().map(|mut entry| {
        if &*entry.key != "basic_auth_users" {
            entry.value = without_empty_entries(&entry.value);
        }
        entry
    });
    Node { line: node.line, kind: Kind::Mapping(cleaned.collect()) }
}

fn read_tls(tls: Section<'_>, directory: &Path) -> Result<Option<WebFileTls>, section::Error> {
    let source = |name: &str| {
        let file = Some(tls.text(&format!("{name}_file"))?).filter(|file| !file.is_empty());
        let inline = Some(tls.text(name)?).filter(|text| !text.is_empty());
        Ok::<_, section::Error>(file.map(|file| PemSource::File(directory.join(file))).or(inline.map(PemSource::Inline)))
    };
    let policy = |is_required, is_verified| Some(ClientPolicy { is_required, is_verified });
    let clients = match tls.text("client_auth_type")?.as_str() {
        "" | "NoClientCert" => None,
        "RequestClientCert" => policy(false, false),
        "RequireAnyClientCert" | "RequireClientCert" => policy(true, false),
        "VerifyClientCertIfGiven" => policy(false, true),
        "RequireAndVerifyClientCert" => policy(true, true),
        _ => {
            let expected = "NoClientCert, RequestClientCert, RequireAnyClientCert, VerifyClientCertIfGiven or RequireAndVerifyClientCert";
            return Err(tls.mismatch("client_auth_type", expected));
        }
    };
    let minor_version = |key, default| match tls.text_or(key, default)?.as_str() {
        "TLS10" => Ok(0),
        "TLS11" => Ok(1),
        "TLS12" => Ok(2),
        "TLS13" => Ok(3),
        _ => Err(tls.mismatch(key, "TLS10, TLS11, TLS12 or TLS13")),
    };
    let versions = minor_version("min_version", "TLS12")?..=minor_version("max_version", "TLS13")?;
    tls.optional_bool("prefer_server_cipher_suites")?;
    let read = WebFileTls {
        cert: source("cert")?,
        key: source("key")?,
        client_ca: source("client_ca")?,
        clients,
        client_allowed_sans: tls.node("client_allowed_sans").map(|_| tls.text_list("client_allowed_sans")).transpose()?,
        cipher_suites: tls.text_list("cipher_suites")?,
        curves: tls.text_list("curve_preferences")?,
        has_tls12: versions.contains(&2),
        has_tls13: versions.contains(&3),
        has_http2: true,
    };
    if read.cert.is_none() && read.key.is_none() && read.client_ca.is_none() && !tls.is_set("client_auth_type") {
        return Ok(None);
    }
    let rule = "only TLS 1.2 and 1.3 are supported; raise max_version to TLS12 or TLS13, and at least to min_version";
    tls.ensure(read.has_tls12 || read.has_tls13, "max_version", rule)?;
    Ok(Some(read))
}

fn read_headers(http: Section<'_>) -> Result<BTreeMap<String, String>, section::Error> {
    let headers = http.text_map("headers")?;
    let rule = "headers may only be Strict-Transport-Security, X-Content-Type-Options: nosniff, X-Frame-Options: deny or sameorigin, \
                X-XSS-Protection and Content-Security-Policy";
    for (name, value) in &headers {
        let allowed = HEADERS.iter().find(|header| header.0 == name).map(|header| header.1);
        http.ensure(allowed.is_some_and(|values| values.is_empty() || values.contains(&value.as_str())), "headers", rule)?;
    }
    Ok(headers)
}

fn read_rate_limit(limit: Section<'_>) -> Result<Option<RateLimit>, section::Error> {
    let interval =
        parse_go_duration(&limit.text_or("interval", "0")?).ok_or_else(|| limit.mismatch("interval", "a duration, such as 100ms"))?;
    let burst = limit.integer("burst", "a whole number")?;
    Ok((!interval.is_zero()).then_some(RateLimit { interval, burst }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<WebFile, String> {
        WebFile::parse(text.as_bytes(), Path::new("/etc/web.yml")).map_err(|error| error.to_string())
    }

    #[test]
    fn a_file_precedes_inline_text_and_only_some_keys_turn_on_tls() {
        let tls = parse("tls_server_config: {cert: a, cert_file: c, key: b, min_version: TLS13}").unwrap().tls.unwrap();
        assert_eq!([tls.cert, tls.key], [Some(PemSource::File("/etc/c".into())), Some(PemSource::Inline("b".to_owned()))]);
        assert!(tls.has_tls13 && !tls.has_tls12 && tls.has_http2);
        for text in ["", "tls_server_config:", "tls_server_config: {min_version: TLS13, cert_file: }", "other: {}"] {
            assert!(parse(text).unwrap().tls.is_none(), "{text}");
        }
    }

    #[test]
    fn a_mistake_is_named() {
        for (text, named) in [
            ("tls_server_config: {basic_auth_users: {a: b}}", "basic_auth_users"),
            ("tls_server_config: {cert: a, max_version: TLS11}", "raise max_version"),
            ("tls_server_config: {client_auth_type: yes}", "RequireAndVerifyClientCert"),
            ("http_server_config: {headers: {X-Frame-Options: allow}}", "deny or sameorigin"),
            ("rate_limit: {interval: 1d}", "100ms"),
            ("[]", "a mapping"),
        ] {
            assert!(parse(text).unwrap_err().contains(named), "{text}");
        }
    }
}
