//! Decides on every request: who sends it, and may they.

use super::decide::{Decider, Verdict};
use super::dry_run::{DryRun, Outcome};
use super::freshness::Freshness;
use super::retry::Refusals;
use super::sign_in::Provider;
use super::subject::{Asked, Subject};
use super::{Refusal, Trail, TrustedIssuers, body};
use crate::ApiHandle;
use crate::http::alias;
use crate::http::asker::{OverTls, PeerAddress};
use crate::http::extract::{ReadLimits, holding};
use crate::routes::{Endpoint, Route};
use auth::audit::{Judgement, Who};
use auth::directory::SealedSecret;
use auth::id::Id;
use auth::policy::{Environment, PolicyDocument, PolicyKind};
use auth::principal::Identity;
use auth::session::SessionKeys;
use auth::sigv4::{PathForm, Service, Settings, Verifier};
use auth::{Action, AuthError, Credentials, Home, Payload, Principal, Root, Secret, View};
use axum::body::{Body, HttpBody};
use axum::http::Request;
use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use base::config::{AuthConfig, Config};
use base::scope::Scope;
use bytes::Bytes;
use cluster::meta_client::newest;
use futures::FutureExt;
use meta::MetaState;
use meta::backup::RestoredSessions;
use meta::grants::Author;
use meta::versions::ConfigVersion;
use model::limits::{CONTROL_BODY_BYTES_MAX, REQUEST_BODY_TIMEOUT};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::Hash;
use std::sync::Arc;
use storage::keys::secrets;

/// Bodies from this size on are hashed off the reactor's threads.
const HASHED_ELSEWHERE_BYTES: usize = 64 << 10;
/// Resource policies that are kept as they were read.
const POLICIES_MAX: usize = 1024;

/// What a request may do.
#[derive(Clone, Debug, Default)]
pub struct Granted {
    /// Who sends it; none where access is not controlled.
    pub principal: Option<Principal>,
    /// The workspaces that it names, and the series that it may read in each.
    pub reads: BTreeMap<String, Scope>,
    /// Series that it may write.
    pub writes: Scope,
    /// Whether the response must leave out the secrets of receivers.
    pub hides_secrets: bool,
    /// What was decided on, for handlers that decide on each item of a list.
    request: Option<(Endpoint, Subject, Environment<'static>)>,
}

impl Granted {
    /// Returns those of the rule groups namespaces `names` that a list must leave out, because a policy denies them to the caller.
    pub(crate) fn hidden_namespaces<'a>(&self, node: &ApiHandle, names: impl Iterator<Item = &'a String>) -> BTreeSet<String> {
        let (Some(principal), Some((endpoint, subject, environment))) = (&self.principal, &self.request) else { return BTreeSet::new() };
        node.gate().with_decider(node, principal, *environment, |decider| {
            names.filter(|name| decider.hides_namespace(*endpoint, subject, name)).cloned().collect()
        })
    }

    /// Returns the grant for one of the workspaces of a request. Policies can hide other namespaces in each.
    pub(crate) fn for_workspace(&self, node: &ApiHandle, id: &str) -> Self {
        let mut granted = self.clone();
        if let Some((_, subject, _)) = &mut granted.request {
            *subject = Subject::plain(subject.action, Some(id), node.gate().home());
        }
        granted
    }

    /// Returns the caller as the author of what it stores. There is none without access control.
    pub(crate) fn author(&self) -> Option<Author> {
        let (principal, (.., environment)) = (self.principal.as_ref()?, self.request.as_ref()?);
        Some(Author { identity: principal.identity.clone(), source_ip: environment.source_ip, is_tls: environment.is_tls })
    }

    /// Decides on something else that the request needs, in its circumstances. Returns none if access is not controlled.
    pub(crate) fn decide(&self, node: &ApiHandle, endpoint: Endpoint, action: Action, workspace: Option<&str>) -> Option<Verdict> {
        self.ask(node, |decider, _| decider.decide(Some(endpoint), &Subject::plain(action, workspace, node.gate().home())))
    }

    /// Whether a request to `endpoint` for a workspace, or for one of its rule groups namespaces, would be allowed.
    pub(crate) fn allows(&self, node: &ApiHandle, endpoint: Endpoint, action: Action, workspace: &str, namespace: Option<&str>) -> bool {
        let subject = Subject { namespace: namespace.map(str::to_owned), ..Subject::plain(action, Some(workspace), node.gate().home()) };
        self.allows_subject(node, endpoint, &subject)
    }

    /// As [`Self::allows`], for the document of a version. A deleted namespace must also be allowed with the tags that it had.
    pub(crate) fn allows_version(&self, node: &ApiHandle, endpoint: Endpoint, action: Action, id: &str, version: &ConfigVersion) -> bool {
        let namespace = version.document.namespace().map(str::to_owned);
        let current = Subject { namespace, ..Subject::plain(action, Some(id), node.gate().home()) };
        let former = version.deletion.as_ref().map(|deletion| Subject { former_tags: Some(deletion.tags.clone()), ..current.clone() });
        let has_successor = |name| node.cluster().meta().workspace(id).is_some_and(|one| one.record.service.rules.contains_key(name));
        let current = Some(current).filter(|_| former.is_none() || version.document.namespace().is_some_and(has_successor));
        current.into_iter().chain(former).all(|subject| self.allows_subject(node, endpoint, &subject))
    }

    fn allows_subject(&self, node: &ApiHandle, endpoint: Endpoint, subject: &Subject) -> bool {
        self.ask(node, |decider, _| decider.decide(Some(endpoint), subject).is_allowed()).unwrap_or(true)
    }

    /// Calls `ask` with the decider and the subject of the request. Returns none if access is not controlled.
    pub(crate) fn ask<T>(&self, node: &ApiHandle, ask: impl FnOnce(&Decider<'_>, &Subject) -> T) -> Option<T> {
        let (principal, (_, subject, environment)) = (self.principal.as_ref()?, self.request.as_ref()?);
        Some(node.gate().with_decider(node, principal, *environment, |decider| ask(decider, subject)))
    }
}

/// The session keys of a directory, sealed and opened.
#[derive(Debug, Default)]
struct Sessions {
    sealed: BTreeMap<u32, SealedSecret>,
    restored: Option<RestoredSessions>,
    opened: Arc<SessionKeys>,
}

/// A resource policy as it was read: its revision, and what it says if it says anything.
type Read = (String, Option<Arc<PolicyDocument>>);

/// Lets requests in, or refuses them.
#[derive(Debug)]
pub struct Gate {
    is_on: bool,
    home: Home,
    root: Option<Root>,
    issuers: TrustedIssuers,
    /// The identity provider of single sign-on.
    pub(super) provider: Option<Provider>,
    verifier: Verifier,
    sessions: Mutex<Sessions>,
    refusals: Refusals,
    dry_run: DryRun,
    pub(super) freshness: Freshness,
    policies: Mutex<HashMap<String, Read>>,
    /// Held while a write creates its workspace.
    pub(super) creating: tokio::sync::Mutex<()>,
}

impl Gate {
    /// Takes the settings of a node.
    #[must_use]
    pub fn new(config: &Config) -> Self {
        let AuthConfig { is_on, root, may_root_write, issuers, sso, .. } = config.auth.clone();
        let (region, account) = (config.aws.region.clone(), config.aws.account_id.clone());
        Self {
            is_on,
            home: Home { region, account, ..Home::default() },
            root: root.map(|root| Root {
                access_key_id: root.access_key,
                secret: Secret::from(root.secret_key.expose()),
                may_write: may_root_write,
            }),
            issuers: TrustedIssuers::new(&issuers, config.egress.service_proxy.clone()),
            provider: sso.map(|sso| Provider::new(sso, config.egress.service_proxy.clone())),
            verifier: Verifier::new(Settings::default()),
            sessions: Mutex::default(),
            refusals: Refusals::default(),
            dry_run: DryRun::default(),
            freshness: Freshness::default(),
            policies: Mutex::default(),
            creating: tokio::sync::Mutex::default(),
        }
    }

    /// What all names begin with.
    #[must_use]
    pub fn home(&self) -> &Home {
        &self.home
    }

    /// Whether requests must tell who sends them.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.is_on
    }

    /// Whether users other than root can read now.
    pub(crate) fn admits_reads(&self, node: &ApiHandle) -> bool {
        !self.is_on || self.freshness.admits_reads(node)
    }

    /// Whether a request to `/metrics` may see each workspace. No request is refused or delayed, because monitoring must outlast an outage.
    pub(crate) fn shows_workspaces_in_metrics(&self, node: &ApiHandle, head: &Parts) -> bool {
        let header = head.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.split_once(' '));
        let bearer = header.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer")).map(|(_, token)| Secret::from(token.trim()));
        let token = node.cluster().config().auth.metrics_token.as_ref().map(|token| Secret::from(token.expose()));
        if !self.is_on || (token.is_some() && bearer == token) {
            return true;
        }
        let Ok(principal) = self.identify(node, &node.cluster().meta().get(), head, b"", Service::Aps) else { return false };
        let subject = Subject::plain(Action::ReadCluster, None, &self.home);
        (principal.identity == Identity::Root || self.admits_reads(node))
            && self.with_decider(node, &principal, environment(node, head), |decider| decider.decide(None, &subject).is_allowed())
    }

    /// Whose web identities are trusted, as far as roles do.
    #[must_use]
    pub fn issuers(&self) -> &TrustedIssuers {
        &self.issuers
    }

    /// Decides on a request before it is served. Where a signature covers the body it is read here, within the route's bound, and given
    /// back whole. What the audit log is to be told is noted in `trail`.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub async fn admit(
        &self,
        node: &ApiHandle,
        route: &Route,
        path: &HashMap<String, String>,
        request: Request<Body>,
        trail: &mut Trail,
    ) -> Result<(Granted, Request<Body>), Refusal> {
        let (head, body) = request.into_parts();
        if self.is_on {
            self.freshness.ensure(node, route, &head).await?;
        }
        let Some(action) = route.action else { return Ok((Granted::default(), Request::from_parts(head, body))) };
        let asked = Asked::new(action, route, path, &head)?;
        let concerned =
            |trail: &mut Trail| asked.subjects(b"", &self.home).first().into_iter().for_each(|first| trail.concerns(&first.resource));
        if !self.is_on {
            if let Some(outcome) = self.would_refuse(node, &asked, !body.is_end_stream()) {
                self.dry_run.count(&head, action, outcome);
            }
            if trail.is_kept {
                concerned(trail);
            }
            let reads = asked.workspaces.iter().map(|id| (id.clone(), Scope::default())).collect();
            return Ok((Granted { reads, ..Granted::default() }, Request::from_parts(head, body)));
        }
        match self.judge(node, &asked, body, trail).await {
            Ok((granted, body)) => Ok((granted, Request::from_parts(head, body))),
            Err(refusal) => {
                if trail.resource.is_none() {
                    concerned(trail);
                }
                trail.refused(&refusal);
                Err(refusal)
            }
        }
    }

    /// Returns why access control would refuse a request. The body is not read, so a signature that covers one is taken as valid.
    fn would_refuse(&self, node: &ApiHandle, asked: &Asked<'_>, has_body: bool) -> Option<Outcome> {
        let meta = node.cluster().meta().get();
        let principal = match credentials_of(asked.head) {
            Err(AuthError::NoCredentials) => return Some(Outcome::NoCredentials),
            Ok(Credentials::Signed(signed)) if has_body => {
                let now_ms = node.cluster().clock().now_ms();
                self.with_view(node, &meta, |view| view.claimed_principal(&self.verifier, &signed, Service::Aps, now_ms)).ok()
            }
            _ => self.identify(node, &meta, asked.head, b"", Service::Aps).ok(),
        };
        let Some(principal) = principal else { return Some(Outcome::BadCredentials) };
        let subjects = asked.subjects(b"", &self.home);
        let verdicts = self
            .with_decider(node, &principal, environment(node, asked.head), |decider| decide_all(decider, asked.route.endpoint, &subjects));
        (!verdicts.iter().all(Verdict::is_allowed)).then_some(Outcome::NotAllowed)
    }

    /// Authenticates a request. Returns its body as bytes too if a signature or a policy depends on it. Whatever can be checked
    /// without the body is checked before a byte of it is kept.
    async fn authenticate_with_body(
        &self,
        node: &ApiHandle,
        asked: &Asked<'_>,
        credentials: &Credentials,
        body: Body,
    ) -> Result<(Principal, Bytes, Body), Refusal> {
        let Asked { route, head, .. } = *asked;
        let headers = headers_of(head);
        let authenticate = |payload| {
            self.authenticate(node, &node.cluster().meta().get(), head, &signed_request(head, &headers, payload), credentials, Service::Aps)
        };
        let check_head = |signed| {
            let checked = self.with_view(node, &node.cluster().meta().get(), |view| {
                view.check_head(&self.verifier, signed, Service::Aps, node.cluster().clock().now_ms())
            });
            checked.map_err(Refusal::Credentials)
        };
        let from_head = match credentials {
            Credentials::Signed(signed) if !body.is_end_stream() => {
                with_second_look(node, asked, credentials, || check_head(signed)).await.map(|()| None)
            }
            _ => with_second_look(node, asked, credentials, || authenticate(Payload::Whole(b""))).await.map(Some),
        };
        let principal = match from_head? {
            Some(principal) if !matches!(route.endpoint, Endpoint::Control(_)) => return Ok((principal, Bytes::new(), body)),
            principal => principal,
        };
        let workspace = asked.workspaces.first().map(String::as_str);
        let (bytes, charged) = body::read(node, workspace, &head.headers, body, limits(route)).await?;
        let principal = match principal {
            Some(principal) => principal,
            None => authenticate(Payload::Hashed(payload_hash(node, &bytes).await?))?,
        };
        Ok((principal, bytes.clone(), holding(Body::from(bytes), charged)))
    }

    async fn judge(&self, node: &ApiHandle, asked: &Asked<'_>, body: Body, trail: &mut Trail) -> Result<(Granted, Body), Refusal> {
        let Asked { route, head, .. } = *asked;
        let credentials = credentials_of(head).map_err(Refusal::Credentials)?;
        let authenticated = self.authenticate_with_body(node, asked, &credentials, body).await;
        let authenticated = authenticated.map_err(|refusal| self.refusals.for_sender(node, route.endpoint, &credentials, refusal));
        let (principal, bytes, body) = authenticated.inspect_err(|_| trail.who = Who::claimed(Some(&credentials)))?;
        let subjects = asked.subjects(if matches!(route.endpoint, Endpoint::Control(_)) { &bytes } else { b"" }, &self.home);
        let environment = environment(node, head);
        let decide = || self.with_decider(node, &principal, environment, |decider| decide_all(decider, route.endpoint, &subjects));
        let mut verdicts = decide();
        // Senders drop what is denied, too. Whether the workspace exists makes no difference: neither the answer nor the time until it comes tells.
        let is_denied = asked.action.writes_samples() && !verdicts.iter().all(Verdict::is_allowed);
        if is_denied && is_worth_another_look(node, (principal.arn(&self.home), &asked.workspaces)).await? {
            verdicts = decide();
        }
        // Another node may have created or moved the scraper a moment ago.
        if subjects.iter().any(Subject::is_scraper) && verdicts.iter().all(Verdict::is_allowed) {
            newest(node.cluster()).await.map_err(|error| Refusal::Busy(error.to_string()))?;
            verdicts = decide();
        }
        let (verdict, subject) = verdicts.iter().zip(subjects).next_back().expect("a request has a subject");
        // Of what is allowed nothing is told, unless it may yet be refused for what it touches.
        if trail.is_kept || !verdict.is_allowed() || !verdict.writes.is_all() {
            trail.who = Who::known(&principal, &self.home);
            if verdict.action != subject.action {
                trail.action = Some(verdict.action);
            }
            trail.concerns(&subject.resource);
            trail.decision = Judgement::from(&verdict.decision);
        }
        if let Some(message) = &verdict.denial {
            return Err(Refusal::Denied(message.clone()));
        }
        let reads = verdicts.iter().zip(&asked.workspaces).map(|(verdict, id)| (id.clone(), verdict.reads.clone())).collect();
        let hides_secrets = asked.action == Action::DescribeAlertManagerDefinition
            && !self.with_decider(node, &principal, environment, |decider| decider.shows_secrets(&subject));
        let request = Some((route.endpoint, subject, environment));
        Ok((Granted { principal: Some(principal), reads, writes: verdict.writes.clone(), hides_secrets, request }, body))
    }

    /// Who sends a request whose head and body are given.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub fn identify(&self, node: &ApiHandle, meta: &MetaState, head: &Parts, body: &[u8], service: Service) -> Result<Principal, Refusal> {
        let headers = headers_of(head);
        let request = signed_request(head, &headers, Payload::Whole(body));
        let credentials = Credentials::parse(&request).map_err(Refusal::Credentials)?;
        self.authenticate(node, meta, head, &request, &credentials, service)
    }

    fn authenticate(
        &self,
        node: &ApiHandle,
        meta: &MetaState,
        head: &Parts,
        request: &auth::Request<'_>,
        credentials: &Credentials,
        service: Service,
    ) -> Result<Principal, Refusal> {
        let now_ms = node.cluster().clock().now_ms();
        let authenticated = self.with_view(node, meta, |view| view.authenticate(&self.verifier, request, credentials, service, now_ms));
        let authenticated = authenticated.map_err(Refusal::Credentials)?;
        // The signature must not be for another resource than the one that is served.
        if authenticated.path_form != PathForm::Raw && !alias::is_normalised(head) {
            return Err(Refusal::PathForm);
        }
        Ok(authenticated.principal)
    }

    /// Decides for a principal by what this node knows now.
    pub(crate) fn with_decider<T>(
        &self,
        node: &ApiHandle,
        principal: &Principal,
        environment: Environment<'static>,
        ask: impl FnOnce(&Decider<'_>) -> T,
    ) -> T {
        let meta = node.cluster().meta().get();
        let resource_policy = |id: &str| self.resource_policy(&meta, id);
        self.with_view(node, &meta, |view| ask(&Decider { view, meta: &meta, principal, environment, resource_policy: &resource_policy }))
    }

    /// Asks what is known of principals now.
    pub(super) fn with_view<T>(&self, node: &ApiHandle, meta: &MetaState, ask: impl FnOnce(&View<'_>) -> T) -> T {
        let sessions = self.sessions(node, meta);
        let unseal = |id: &Id, sealed: &SealedSecret| secrets::unseal(node.storage().keys(), id, sealed);
        ask(&View { home: &self.home, directory: &meta.directory, root: self.root.as_ref(), sessions: &sessions, unseal: &unseal })
    }

    fn sessions(&self, node: &ApiHandle, meta: &MetaState) -> Arc<SessionKeys> {
        let mut known = self.sessions.lock();
        if known.sealed != meta.directory.session_keys || known.restored != meta.backup.restored_sessions {
            known.sealed = meta.directory.session_keys.clone();
            known.restored.clone_from(&meta.backup.restored_sessions);
            let restored = known.restored.as_ref().map(|restored| secrets::sessions(node.storage().keys(), &restored.keys));
            known.opened = Arc::new(secrets::sessions(node.storage().keys(), &known.sealed).with_restored(restored.unwrap_or_default()));
        }
        Arc::clone(&known.opened)
    }

    /// The resource policy of a workspace, read once for each of its revisions. One that says nothing that is understood allows nothing.
    fn resource_policy(&self, meta: &MetaState, id: &str) -> Option<Arc<PolicyDocument>> {
        let policy = meta.workspaces.get(id)?.service.policy.as_ref()?;
        let mut known = self.policies.lock();
        if let Some((revision, read)) = known.get(id)
            && *revision == policy.revision
        {
            return read.clone();
        }
        if known.len() >= POLICIES_MAX {
            known.clear();
        }
        let read = PolicyDocument::parse(PolicyKind::Resource, &policy.document).ok().map(Arc::new);
        known.insert(id.to_owned(), (policy.revision.clone(), read.clone()));
        read
    }
}

/// Runs `check`, and again on refreshed metadata if the key of a write is unknown: senders drop a rejected write, and another node may
/// have created the key a moment ago.
async fn with_second_look<T>(
    node: &ApiHandle,
    asked: &Asked<'_>,
    credentials: &Credentials,
    check: impl Fn() -> Result<T, Refusal>,
) -> Result<T, Refusal> {
    let checked = check();
    let is_unknown = matches!(checked, Err(Refusal::Credentials(AuthError::Unrecognized)));
    if is_unknown && asked.action.writes_samples() && is_worth_another_look(node, credentials.access_key_id()).await? {
        return check();
    }
    checked
}

/// Whether it is worth to look again before something is refused that its sender then drops: by now this node knows what all others do.
pub(super) async fn is_worth_another_look(node: &ApiHandle, refused: impl Hash) -> Result<bool, Refusal> {
    node.cluster().second_look().is_due(refused, newest(node.cluster()).boxed()).await.map_err(|error| Refusal::Busy(error.to_string()))
}

/// What surrounds a request, but for tags.
pub(crate) fn environment(node: &ApiHandle, head: &Parts) -> Environment<'static> {
    Environment::at(node.cluster().clock().now_ms(), head.extensions.get::<PeerAddress>().map(|peer| peer.0.ip()), is_tls(head))
}

/// Decides on one subject after the other, up to the first that is denied.
fn decide_all(decider: &Decider<'_>, endpoint: Endpoint, subjects: &[Subject]) -> Vec<Verdict> {
    let mut verdicts: Vec<Verdict> = Vec::with_capacity(subjects.len());
    for subject in subjects {
        verdicts.push(decider.decide(Some(endpoint), subject));
        if verdicts.last().is_some_and(|verdict| !verdict.is_allowed()) {
            break;
        }
    }
    verdicts
}

fn limits(route: &Route) -> ReadLimits {
    match route.endpoint {
        Endpoint::RemoteWrite => ReadLimits::REMOTE_WRITE,
        Endpoint::Otlp(_) => ReadLimits::OTLP,
        Endpoint::Import(_) => ReadLimits::IMPORT,
        Endpoint::Control(_) => ReadLimits { bytes: CONTROL_BODY_BYTES_MAX, time: REQUEST_BODY_TIMEOUT },
        Endpoint::Alertmanager(_) => ReadLimits::ALERTMANAGER,
        _ => ReadLimits::FORM,
    }
}

/// What of a body its signature covers; a long one is hashed where bodies of writes are decoded.
async fn payload_hash(node: &ApiHandle, body: &Bytes) -> Result<[u8; 32], Refusal> {
    if body.len() < HASHED_ELSEWHERE_BYTES {
        return Ok(Payload::Whole(body).hash());
    }
    let bytes = body.clone();
    let hash = node.ingest().writes().run(move || Payload::Whole(&bytes).hash()).await;
    hash.map_err(|error| Refusal::Busy(error.to_string()))
}

/// Reads the credentials of a request, without verifying them.
pub(super) fn credentials_of(head: &Parts) -> Result<Credentials, AuthError> {
    Credentials::parse(&signed_request(head, &headers_of(head), Payload::Whole(b"")))
}

fn headers_of(head: &Parts) -> Vec<(&str, &[u8])> {
    head.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect()
}

fn is_tls(head: &Parts) -> bool {
    head.extensions.get::<OverTls>().is_some()
}

fn signed_request<'a>(head: &'a Parts, headers: &'a [(&'a str, &'a [u8])], body: Payload<'a>) -> auth::Request<'a> {
    auth::Request {
        method: head.method.as_str(),
        path: alias::sent_path(head),
        query: head.uri.query().unwrap_or(""),
        authority: head.uri.authority().map(axum::http::uri::Authority::as_str),
        headers,
        body,
        is_tls: is_tls(head),
    }
}
