//! The `basic_auth_users` of `--web.config.file`. As in Prometheus, they guard every route, and a change applies to the next request.

use crate::http::error::plain;
use axum::Router;
use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::map_request;
use axum::response::{IntoResponse, Response};
use base::task::blocking;
use base64::prelude::{BASE64_STANDARD, Engine};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use std::collections::{BTreeMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use yaml::{Dialect, Node};

const SECTION: &str = "basic_auth_users";
const OTHER_SECTIONS: [&str; 3] = ["tls_server_config", "http_server_config", "rate_limit"];
/// The number of correct passwords that need no further bcrypt.
const VERIFIED_MAX: usize = 1024;

/// Why the users of a web configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum UsersError {
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file is not YAML.
    #[error(transparent)]
    Yaml(#[from] yaml::Error),
    /// The file or its section has another shape.
    #[error("expected basic_auth_users with a mapping of names to bcrypt hashes")]
    NotAMapping,
    /// A section may be a misspelled `basic_auth_users`.
    #[error("unknown section {name:?}")]
    UnknownSection {
        /// Its name.
        name: String,
    },
    /// The section is inside another one.
    #[error("basic_auth_users must not be indented")]
    Indented,
    /// A password is not hashed.
    #[error("the password of {user:?} is not a bcrypt hash; create one with `htpasswd -nB`")]
    NotBcrypt {
        /// Its user.
        user: String,
    },
    /// Both would need the header `Authorization`.
    #[error("basic_auth_users cannot be combined with access control; remove either the users or --root-access-key")]
    AccessControl,
}

/// The hash of each user's password.
type PasswordHashes = BTreeMap<String, String>;

fn parse_users(text: &[u8], has_access_control: bool) -> Result<PasswordHashes, UsersError> {
    fn entries(node: &Node) -> Result<&[yaml::Entry], UsersError> {
        node.as_mapping().or(node.is_null().then_some(&[])).ok_or(UsersError::NotAMapping)
    }
    let root = yaml::parse(text, Dialect::Standard)?.root;
    fn has_section(node: &Node) -> bool {
        node.as_mapping().unwrap_or_default().iter().any(|entry| &*entry.key == SECTION || has_section(&entry.value))
    }
    if entries(&root)?.iter().any(|section| has_section(&section.value)) {
        return Err(UsersError::Indented);
    }
    let mut users = BTreeMap::new();
    for section in entries(&root)?.iter().filter(|section| !OTHER_SECTIONS.contains(&&*section.key)) {
        if &*section.key != SECTION && !entries(&section.value).is_ok_and(<[_]>::is_empty) {
            return Err(UsersError::UnknownSection { name: section.key.to_string() });
        }
        for user in entries(&section.value)? {
            let hash = user.value.as_text().map(str::trim_end).filter(|hash| hash.parse::<bcrypt::HashParts>().is_ok());
            users.insert(user.key.to_string(), hash.ok_or_else(|| UsersError::NotBcrypt { user: user.key.to_string() })?.to_owned());
        }
    }
    if has_access_control && !users.is_empty() { Err(UsersError::AccessControl) } else { Ok(users) }
}

/// Whether an invalid file is meant to have users.
fn mentions_users(text: &[u8]) -> bool {
    String::from_utf8_lossy(text).lines().filter_map(|line| line.split('#').next()).any(|line| line.contains("basic_auth"))
}

/// The file as it was last read.
#[derive(Debug, Default)]
struct UsersFile {
    /// `None` if it could not be read.
    text: Option<Vec<u8>>,
    /// `None` if it is not known who may pass.
    users: Option<Arc<PasswordHashes>>,
    /// Whether it has had users since the start. A file that is being rewritten can be empty for a moment.
    had_users: bool,
}

#[derive(Debug, Default)]
struct UserGuard {
    path: PathBuf,
    has_access_control: bool,
    file: Mutex<UsersFile>,
    /// The digests of hashes with their correct passwords.
    verified: Mutex<HashSet<Vec<u8>>>,
    /// Limits guessing to one core.
    hashing: Arc<tokio::sync::Mutex<()>>,
}

/// Lets only the users of a web configuration reach `router`, while it has any. Blocks.
///
/// # Errors
/// See [`UsersError`].
pub fn guard(router: Router, path: &Path, has_access_control: bool) -> Result<Router, UsersError> {
    let text = std::fs::read(path)?;
    let users = parse_users(&text, has_access_control)?;
    let file = Mutex::new(UsersFile { text: Some(text), had_users: !users.is_empty(), users: Some(Arc::new(users)) });
    let guard = Arc::new(UserGuard { path: path.to_owned(), has_access_control, file, ..UserGuard::default() });
    Ok(router.layer(map_request(move |request| Arc::clone(&guard).admit(request))))
}

impl UserGuard {
    async fn admit(self: Arc<Self>, request: Request) -> Result<Request, Response> {
        let guard = Arc::clone(&self);
        let Ok(Some(users)) = blocking(move || guard.users()).await else {
            return Err(plain(StatusCode::INTERNAL_SERVER_ERROR, "--web.config.file is invalid; see the log"));
        };
        let credentials = request.headers().get(AUTHORIZATION).and_then(decode).unwrap_or_default();
        if users.is_empty() || self.verify(&users, &credentials).await {
            return Ok(request);
        }
        Err(([(WWW_AUTHENTICATE, "Basic")], plain(StatusCode::UNAUTHORIZED, "Unauthorized")).into_response())
    }

    /// Returns `None` if it is not known who may pass. Blocks.
    fn users(&self) -> Option<Arc<PasswordHashes>> {
        let read = std::fs::read(&self.path);
        let mut file = self.file.lock();
        if read.as_ref().ok() == file.text.as_ref() {
            return file.users.clone();
        }
        file.text = read.as_ref().ok().cloned();
        file.users = match read.map_err(UsersError::from).and_then(|text| parse_users(&text, self.has_access_control)) {
            Ok(users) => {
                file.had_users |= !users.is_empty();
                Some(Arc::new(users))
            }
            Err(error) => {
                tracing::error!(path = %self.path.display(), %error, "--web.config.file is invalid");
                // A file with only TLS settings is not needed after the start.
                let is_needed = file.had_users || file.text.as_deref().is_some_and(mentions_users);
                (!is_needed).then(Arc::default)
            }
        };
        file.users.clone()
    }

    /// `credentials` are a name, a colon and a password.
    async fn verify(&self, users: &PasswordHashes, credentials: &[u8]) -> bool {
        let Some(colon) = credentials.iter().position(|byte| *byte == b':') else { return false };
        let own_hash = str::from_utf8(&credentials[..colon]).ok().and_then(|name| users.get(name));
        // An unknown user takes as long as a wrong password.
        let Some(hash) = own_hash.or(users.values().next()).cloned() else { return false };
        let key = digest(&SHA256, &[hash.as_bytes(), credentials].concat()).as_ref().to_vec();
        let is_verified = || own_hash.is_some() && self.verified.lock().contains(&key);
        if is_verified() {
            return true;
        }
        let turn = Arc::clone(&self.hashing).lock_owned().await;
        if is_verified() {
            return true;
        }
        let password = credentials[colon + 1..].to_vec();
        // The thread keeps the turn, also if the client disconnects.
        let Ok((Ok(true), _turn)) = blocking(move || (bcrypt::verify(password, &hash), turn)).await else { return false };
        let mut verified = self.verified.lock();
        if verified.len() >= VERIFIED_MAX {
            verified.clear();
        }
        verified.extend(own_hash.map(|_| key));
        own_hash.is_some()
    }
}

fn decode(header: &HeaderValue) -> Option<Vec<u8>> {
    let (_, encoded) = header.to_str().ok()?.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("Basic"))?;
    BASE64_STANDARD.decode(encoded).ok()
}
