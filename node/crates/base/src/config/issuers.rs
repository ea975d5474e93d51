//! Settings of the issuers of web identities.

use super::resolve::Reader;
use super::settings as s;
use super::value::{self, ValueError};
use super::{Fact, Setting};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Whose web identities can take on roles.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuerConfig {
    /// What its tokens say in `iss`, to the letter.
    pub url: String,
    /// For whom they must be issued: one of these.
    pub audiences: Vec<String>,
    /// Where its keys are.
    pub keys: KeySource,
}

/// Where the public keys of an issuer are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeySource {
    /// In a file, a JSON Web Key Set.
    File(PathBuf),
    /// At the issuer itself.
    Fetched {
        /// Authorities of its certificate, PEM; those of the system if there is none.
        ca_file: Option<PathBuf>,
        /// A token to show it, as Kubernetes demands.
        token_file: Option<PathBuf>,
    },
}

/// A file for one of several issuers: `ISSUER=PATH`; for the only one the path is enough.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct IssuersFile {
    issuer: Option<String>,
    path: PathBuf,
}

/// Reads a list of issuers; nothing is changed about them, for tokens name them to the letter.
fn issuers(text: &str) -> Result<Vec<String>, ValueError> {
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    parts.map(|part| value::optional_url(part).map(|_| part.to_owned())).collect()
}

fn audiences(text: &str) -> Result<Vec<String>, ValueError> {
    text.split(',').map(|part| value::name(part.trim())).collect()
}

#[allow(clippy::unnecessary_wraps, reason = "readers of settings may fail")]
fn files(text: &str) -> Result<Vec<IssuersFile>, ValueError> {
    let one = |part: &str| match part.rsplit_once('=').filter(|(issuer, _)| issuer.contains("://")) {
        Some((issuer, path)) => IssuersFile { issuer: Some(issuer.to_owned()), path: path.into() },
        None => IssuersFile { issuer: None, path: part.into() },
    };
    Ok(text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(one).collect())
}

pub(super) fn read(reader: &mut Reader<'_>) -> Vec<IssuerConfig> {
    let urls = reader.read(&s::AUTH_OIDC_ISSUER, issuers);
    let audiences = reader.read(&s::AUTH_OIDC_AUDIENCE, audiences);
    let is_fetched = reader.read(&s::AUTH_OIDC_FETCH, value::boolean);
    let key_files = assigned(reader, &s::AUTH_OIDC_JWKS_FILE, &urls);
    let ca_files = assigned(reader, &s::AUTH_OIDC_CA_FILE, &urls);
    let token_files = assigned(reader, &s::AUTH_OIDC_TOKEN_FILE, &urls);
    for path in key_files.values() {
        // What is no key set is told before the first token comes.
        if let Err(error) = value::key_set(path) {
            let origin = reader.origin(&s::AUTH_OIDC_JWKS_FILE);
            reader.problem(origin, Fact::Value { key: s::AUTH_OIDC_JWKS_FILE.key, error });
        }
    }
    let mut configured = Vec::with_capacity(urls.len());
    for url in urls {
        let keys = match key_files.get(&url) {
            Some(path) => KeySource::File(path.clone()),
            None => KeySource::Fetched { ca_file: ca_files.get(&url).cloned(), token_file: token_files.get(&url).cloned() },
        };
        if !is_fetched && !matches!(keys, KeySource::File(_)) {
            let origin = reader.origin(&s::AUTH_OIDC_ISSUER);
            reader.problem(origin, Fact::IssuerWithoutKeys { issuer: url.clone() });
        }
        configured.push(IssuerConfig { url, audiences: audiences.clone(), keys });
    }
    configured
}

/// The files of a setting by their issuers.
fn assigned(reader: &mut Reader<'_>, setting: &'static Setting, urls: &[String]) -> BTreeMap<String, PathBuf> {
    let mut assigned = BTreeMap::new();
    for IssuersFile { issuer, path } in reader.read(setting, files) {
        let of = match (&issuer, urls) {
            (None, [only]) => Some(only),
            (Some(named), _) => urls.iter().find(|url| *url == named),
            (None, _) => None,
        };
        match of {
            Some(url) => drop(assigned.insert(url.clone(), path)),
            None => {
                let origin = reader.origin(setting);
                reader.problem(origin, Fact::WhoseFile { key: setting.key, path: path.display().to_string() });
            }
        }
    }
    assigned
}
