//! Settings of the issuers of web identities.

use super::resolve::Reader;
use super::settings as s;
use super::value::{self, ValueError};
use super::{Fact, SecretText, Setting};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Whose web identities can take on roles.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuerConfig {
    /// What its tokens say in `iss`, to the letter.
    pub url: String,
    /// For whom they must be issued: one of these. Empty if the issuer is only for single sign-on.
    pub audiences: Vec<String>,
    /// The claim with the groups.
    pub groups_claim: String,
    /// Where its keys are.
    pub keys: KeySource,
}

/// The client with which people sign in to the web UI.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SsoConfig {
    /// The URL of the issuer.
    pub issuer: String,
    /// The client ID, which is the audience of ID tokens.
    pub client_id: String,
    /// `None` for a public client.
    pub client_secret: Option<SecretText>,
    /// How the secret is sent. `None` follows the provider's discovery document.
    pub client_auth: Option<ClientAuthMethod>,
    /// The claim with the groups.
    pub groups_claim: String,
    /// The scopes in addition to `openid`.
    pub scopes: Vec<String>,
    /// The CAs that verify the issuer. `None` stands for those of the system.
    pub ca_file: Option<PathBuf>,
}

/// How a client sends its secret to the token endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAuthMethod {
    /// By basic authentication.
    Basic,
    /// In the form.
    Post,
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

fn optional_issuer(text: &str) -> Result<Option<String>, ValueError> {
    Ok(value::optional_url(text)?.map(|_| text.to_owned()))
}

fn scopes(text: &str) -> Result<Vec<String>, ValueError> {
    value::items(text).flat_map(str::split_whitespace).filter(|scope| *scope != "openid").map(value::name).collect()
}

fn client_auth(text: &str) -> Result<Option<ClientAuthMethod>, ValueError> {
    match text {
        "auto" => Ok(None),
        "client_secret_basic" => Ok(Some(ClientAuthMethod::Basic)),
        "client_secret_post" => Ok(Some(ClientAuthMethod::Post)),
        _ => Err(ValueError::ClientAuthMethod { text: text.to_owned() }),
    }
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

fn read_sso(reader: &mut Reader<'_>) -> Option<SsoConfig> {
    let issuer = reader.read(&s::AUTH_SSO_ISSUER, optional_issuer);
    let client_id = reader.read(&s::AUTH_SSO_CLIENT_ID, value::optional_text);
    let client_secret = reader.read(&s::AUTH_SSO_CLIENT_SECRET, value::optional_secret);
    let client_secret = client_secret.or(reader.read(&s::AUTH_SSO_CLIENT_SECRET_FILE, value::secret_file));
    let client_auth = reader.read(&s::AUTH_SSO_CLIENT_AUTH, client_auth);
    let scopes = reader.read(&s::AUTH_SSO_SCOPES, scopes);
    if issuer.is_none() {
        let dependent = [
            &s::AUTH_SSO_CLIENT_ID,
            &s::AUTH_SSO_CLIENT_SECRET,
            &s::AUTH_SSO_CLIENT_SECRET_FILE,
            &s::AUTH_SSO_CLIENT_AUTH,
            &s::AUTH_SSO_SCOPES,
        ];
        reader.refuse_without(&dependent, s::AUTH_SSO_ISSUER.key);
    } else if client_id.is_none() {
        reader.needs(&s::AUTH_SSO_ISSUER, s::AUTH_SSO_CLIENT_ID.key);
    }
    Some(SsoConfig {
        issuer: issuer?,
        client_id: client_id?,
        client_secret,
        client_auth,
        groups_claim: String::new(),
        scopes,
        ca_file: None,
    })
}

pub(super) fn read(reader: &mut Reader<'_>) -> (Vec<IssuerConfig>, Option<SsoConfig>) {
    let urls = reader.read(&s::AUTH_OIDC_ISSUER, issuers);
    let sso = read_sso(reader);
    let sso_url = sso.as_ref().map(|sso| &sso.issuer);
    let groups_claim = reader.read(&s::AUTH_OIDC_GROUPS_CLAIM, value::name);
    let audiences = reader.read(&s::AUTH_OIDC_AUDIENCE, audiences);
    let is_fetched = reader.read(&s::AUTH_OIDC_FETCH, value::boolean);
    let key_files = assigned(reader, &s::AUTH_OIDC_JWKS_FILE, &urls, sso_url);
    let ca_files = assigned(reader, &s::AUTH_OIDC_CA_FILE, &urls, sso_url);
    let token_files = assigned(reader, &s::AUTH_OIDC_TOKEN_FILE, &urls, sso_url);
    for path in key_files.values() {
        // What is no key set is told before the first token comes.
        if let Err(error) = value::key_set(path) {
            let origin = reader.origin(&s::AUTH_OIDC_JWKS_FILE);
            reader.problem(origin, Fact::Value { key: s::AUTH_OIDC_JWKS_FILE.key, error });
        }
    }
    let mut configured = Vec::with_capacity(urls.len());
    for url in urls.iter().chain(sso_url.filter(|url| !urls.contains(*url))) {
        let keys = match key_files.get(url) {
            Some(path) => KeySource::File(path.clone()),
            None => KeySource::Fetched { ca_file: ca_files.get(url).cloned(), token_file: token_files.get(url).cloned() },
        };
        if !is_fetched && sso_url != Some(url) && !matches!(keys, KeySource::File(_)) {
            let origin = reader.origin(&s::AUTH_OIDC_ISSUER);
            reader.problem(origin, Fact::IssuerWithoutKeys { issuer: url.clone() });
        }
        let audiences = if urls.contains(url) { audiences.clone() } else { Vec::new() };
        configured.push(IssuerConfig { url: url.clone(), audiences, groups_claim: groups_claim.clone(), keys });
    }
    (configured, sso.map(|sso| SsoConfig { ca_file: ca_files.get(&sso.issuer).cloned(), groups_claim, ..sso }))
}

/// The files of a setting by their issuers. A bare path belongs to the issuer of single sign-on only if there is no other.
fn assigned(reader: &mut Reader<'_>, setting: &'static Setting, urls: &[String], sso_url: Option<&String>) -> BTreeMap<String, PathBuf> {
    let mut assigned = BTreeMap::new();
    for IssuersFile { issuer, path } in reader.read(setting, files) {
        let of = match (&issuer, urls) {
            (None, [only]) => Some(only),
            (None, []) => sso_url,
            (Some(named), _) => urls.iter().chain(sso_url).find(|url| *url == named),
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
