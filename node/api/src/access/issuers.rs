//! Whose web identities are trusted, and their keys: from files that are read again when they change, or fetched from the issuers.
//!
//! Only issuers that are configured are asked, and only where that is configured too; never one that a token names. They are asked when a
//! token comes that none of the known keys has signed, at most once a minute, and once an hour so that keys that were withdrawn go.
//! A failed fetch is repeated with a short backoff.

use crate::ApiHandle;
use auth::sts::{Issuer, Issuers, KeysError, PublicKeys};
use axum::http::{Method, StatusCode};
use base::client::{ClientError, Credentials, HttpClient, ServiceRoute};
use base::config::{IssuerConfig, KeySource, ProxyConfig};
use base::task;
use futures::future::BoxFuture;
use model::backoff::Backoff;
use parking_lot::RwLock;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::Mutex;
use tokio::time::{Instant, MissedTickBehavior};

/// The shortest time from a successful fetch to the next.
const PAUSE: Duration = Duration::from_secs(60);
/// The delay after a failed fetch doubles between these bounds.
const BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(100), Duration::from_secs(5));
/// How long a request waits for further attempts.
const RENEWAL_WAIT: Duration = Duration::from_secs(6);
/// About one warning a minute.
const FAILURES_PER_WARNING: u32 = 12;
/// Age at which keys are fetched again although they are of use.
const AGE_MAX: Duration = Duration::from_secs(3600);
/// How often files are looked at.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(5);
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// Why the keys or the description of an issuer cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum KeysUnavailable {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("{url} answers {status}")]
    Status { url: String, status: StatusCode },
    #[error("{url} is not an OpenID Connect discovery document: {reason}")]
    Malformed { url: String, reason: String },
    #[error("{url} describes another issuer: {issuer}")]
    OtherIssuer { url: String, issuer: String },
    #[error("an HTTPS issuer offers its keys over plain HTTP: {0}")]
    InTheClear(String),
    #[error(transparent)]
    Keys(#[from] KeysError),
    #[error("{path}: {source}")]
    File { path: PathBuf, source: io::Error },
    #[error("the node is stopping")]
    Stopping,
}

/// How a file looked: when it was changed, and its size.
type Look = Option<(SystemTime, u64)>;

/// The issuers of a node.
#[derive(Debug, Default)]
pub struct TrustedIssuers {
    sources: Vec<Source>,
    proxy: Option<ProxyConfig>,
    current: RwLock<Arc<Issuers>>,
}

#[derive(Debug)]
struct Source {
    config: IssuerConfig,
    state: Mutex<State>,
}

/// What is known of the keys of one issuer; held while they are renewed, so that many tokens ask once.
#[derive(Debug, Default)]
struct State {
    keys: Option<PublicKeys>,
    /// How the file looked that they are from.
    seen: Look,
    /// When the issuer was asked last.
    asked: Option<Instant>,
    /// Fetches that have failed since the last one that succeeded.
    failures: u32,
}

impl State {
    /// Returns when the issuer may be asked again, if keys are fetched again at `age`. `None` before the first fetch.
    fn next_fetch(&self, age: Duration) -> Option<Instant> {
        let backoff = |earlier: u32| BACKOFF.nth(earlier as usize);
        Some(self.asked? + self.failures.checked_sub(1).map_or(age, backoff))
    }
}

/// The result of looking for newer keys.
#[derive(Clone, Copy, Debug)]
pub(super) enum Renewal {
    /// The known keys are as new as they can be now.
    Current,
    /// The issuer may have keys that cannot be fetched now.
    Failed,
}

impl TrustedIssuers {
    /// Takes what is configured; keys in files are read. Blocks.
    #[must_use]
    pub fn new(configured: &[IssuerConfig], proxy: Option<ProxyConfig>) -> Self {
        let source = |config: &IssuerConfig| {
            let mut state = State::default();
            if let KeySource::File(path) = &config.keys {
                // It was read a moment ago, when the settings were judged.
                state.seen = look(path);
                state.keys = read(path).inspect_err(|error| tracing::warn!(issuer = config.url, %error, "no keys")).ok();
            }
            Source { config: config.clone(), state: Mutex::new(state) }
        };
        let mut this = Self { sources: configured.iter().map(source).collect(), proxy, current: RwLock::default() };
        let known = this.sources.iter_mut().map(|source| issuer(&source.config, source.state.get_mut().keys.clone()));
        this.current = RwLock::new(Arc::new(Issuers::new(known.collect::<Vec<_>>())));
        this
    }

    /// The issuers with the keys that are known now.
    #[must_use]
    pub fn current(&self) -> Arc<Issuers> {
        Arc::clone(&self.current.read())
    }

    /// Looks for newer keys of an issuer, after a token came that none of the known ones has signed. Repeats a failed fetch for a few
    /// seconds, because a sender that starts exits if it gets no session.
    pub(super) async fn renew(&self, url: &str) -> Renewal {
        let deadline = Instant::now() + RENEWAL_WAIT;
        let Some(source) = self.sources.iter().find(|source| source.config.url == url) else { return Renewal::Current };
        loop {
            let Ok(mut state) = tokio::time::timeout_at(deadline + TIMEOUT, source.state.lock()).await else { return Renewal::Failed };
            self.look(source, &mut state, PAUSE).await;
            let Some(retry_at) = state.next_fetch(PAUSE).filter(|_| state.failures > 0) else { return Renewal::Current };
            drop(state);
            if retry_at > deadline {
                return Renewal::Failed;
            }
            tokio::time::sleep_until(retry_at).await;
        }
    }

    /// Loads keys that have changed: in a file, or at an issuer whose keys are older than `age` or whose backoff has ended.
    async fn look(&self, source: &Source, state: &mut State, age: Duration) {
        let url = &source.config.url;
        let renewed = match &source.config.keys {
            KeySource::File(path) => {
                let (path, seen) = (path.clone(), state.seen);
                let looked = task::blocking(move || {
                    let now = look(&path);
                    (now != seen).then(|| (now, read(&path)))
                });
                let Ok(Some((now, keys))) = looked.await else { return };
                state.seen = now;
                keys
            }
            KeySource::Fetched { ca_file, token_file } => {
                if state.next_fetch(age).is_some_and(|next| Instant::now() < next) {
                    return;
                }
                // The fetch counts as failed if its request is cancelled.
                (state.asked, state.failures) = (Some(Instant::now()), state.failures.saturating_add(1));
                let route = ServiceRoute { ca_file: ca_file.clone(), proxy: self.proxy.clone() };
                let fetched = fetch(url, route, token_file.clone()).await;
                state.asked = Some(Instant::now());
                fetched
            }
        };
        match renewed {
            Ok(keys) => {
                state.failures = 0;
                if state.keys.as_ref() != Some(&keys) {
                    tracing::info!(issuer = url, "issuer keys loaded");
                    state.keys = Some(keys.clone());
                    let mut current = self.current.write();
                    *current = Arc::new(current.with(issuer(&source.config, Some(keys))));
                }
            }
            Err(error) if state.failures <= 1 || state.failures.is_multiple_of(FAILURES_PER_WARNING) => {
                tracing::warn!(issuer = url, %error, "cannot refresh the issuer's keys; the previous keys remain in use");
            }
            Err(_) => {}
        }
    }
}

/// Takes up what changes until dropped.
pub fn run(node: Arc<ApiHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let issuers = node.gate().issuers();
        let mut rounds = tokio::time::interval(LOOK_INTERVAL);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Skip);
        while !issuers.sources.is_empty() {
            rounds.tick().await;
            for source in &issuers.sources {
                let mut state = source.state.lock().await;
                // Who was never needed is not asked.
                if matches!(source.config.keys, KeySource::File(_)) || state.asked.is_some() {
                    issuers.look(source, &mut state, AGE_MAX).await;
                }
            }
        }
    })
}

fn issuer(config: &IssuerConfig, keys: Option<PublicKeys>) -> Issuer {
    Issuer { url: config.url.clone(), audiences: config.audiences.clone(), groups_claim: config.groups_claim.clone(), keys }
}

fn look(path: &Path) -> Look {
    std::fs::metadata(path).ok().and_then(|file| Some((file.modified().ok()?, file.len())))
}

fn read(path: &Path) -> Result<PublicKeys, KeysUnavailable> {
    Ok(PublicKeys::parse(&text_of(path)?)?)
}

fn text_of(path: &Path) -> Result<String, KeysUnavailable> {
    base::config::read_text(path).map_err(|source| KeysUnavailable::File { path: path.to_owned(), source })
}

/// What OpenID Connect's discovery tells; only what is needed of it.
#[derive(Deserialize)]
struct Description {
    jwks_uri: String,
}

#[derive(Deserialize)]
struct Named {
    issuer: String,
}

/// Asks an issuer where its keys are, and for them.
async fn fetch(issuer: &str, route: ServiceRoute, token_file: Option<PathBuf>) -> Result<PublicKeys, KeysUnavailable> {
    let (client, credentials) = client_of(route, token_file).await?;
    let described: Description = discover(&client, issuer, &credentials).await?;
    if issuer.starts_with("https://") && !described.jwks_uri.starts_with("https://") {
        return Err(KeysUnavailable::InTheClear(described.jwks_uri));
    }
    Ok(PublicKeys::parse(&get(&client, &described.jwks_uri, &credentials).await?)?)
}

/// Returns a client for an issuer, and the credentials for its public documents.
pub(super) async fn client_of(route: ServiceRoute, token_file: Option<PathBuf>) -> Result<(HttpClient, Credentials), KeysUnavailable> {
    // Both files may be replaced at any time.
    let prepared = task::blocking(move || {
        let token = token_file.map(|path| text_of(&path)).transpose()?;
        let client = route.client(TIMEOUT, ANSWER_BYTES_MAX)?;
        Ok::<_, KeysUnavailable>((client, token.map_or(Credentials::None, |token| Credentials::Bearer(token.trim().to_owned()))))
    });
    prepared.await.map_err(|_| KeysUnavailable::Stopping)?
}

/// Reads the fields `T` of an issuer's discovery document.
pub(super) async fn discover<T: DeserializeOwned>(
    client: &HttpClient,
    issuer: &str,
    credentials: &Credentials,
) -> Result<T, KeysUnavailable> {
    let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let text = get(client, &url, credentials).await?;
    let malformed = |error: serde_json::Error| KeysUnavailable::Malformed { url: url.clone(), reason: error.to_string() };
    let named: Named = serde_json::from_str(&text).map_err(malformed)?;
    if named.issuer != issuer {
        return Err(KeysUnavailable::OtherIssuer { url: url.clone(), issuer: named.issuer });
    }
    serde_json::from_str(&text).map_err(malformed)
}

async fn get(client: &HttpClient, url: &str, credentials: &Credentials) -> Result<String, KeysUnavailable> {
    let answer = client.ask(Method::GET, url, &[], credentials).await?;
    if answer.status() != StatusCode::OK {
        return Err(KeysUnavailable::Status { url: url.to_owned(), status: answer.status() });
    }
    Ok(String::from_utf8_lossy(answer.body()).into_owned())
}
