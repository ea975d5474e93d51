//! What the audit log is told of a request: filled while the request is judged, finished when it is answered.

use super::decide::Verdict;
use super::recorder::{self, Begun};
use super::{Granted, Refusal, target};
use crate::ApiHandle;
use crate::http::asker::PeerAddress;
use crate::http::error::{ApiError, ErrorType};
use crate::routes::{ClusterEndpoint, ColdEndpoint, Endpoint, ImportEndpoint, PrometheusEndpoint, Route, UiEndpoint};
use auth::audit::{Details, Judgement, Record, RequestId, STATUS_UNKNOWN, Usage, Who};
use auth::sts::{Issuers, Reply, StsRequest};
use auth::{Action, Arn, ErrorName, Resource};
use axum::body::Body;
use axum::http::header::CONTENT_LENGTH;
use axum::http::{HeaderName, HeaderValue, Method, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use model::Timestamp;
use rand::RngExt;
use std::collections::HashMap;
use std::net::IpAddr;

/// Bytes of the name of what was asked for; a longer one is no name of anything.
const RESOURCE_BYTES_MAX: usize = 1024;

/// One request.
#[derive(Debug)]
pub struct Trail {
    pub(super) id: RequestId,
    route: &'static Route,
    method: Method,
    /// When its change began.
    began_ms: Option<Timestamp>,
    begun: Begun,
    source_ip: Option<IpAddr>,
    bytes: u64,
    /// Whether it is recorded although it is allowed.
    pub(super) is_kept: bool,
    pub(super) action: Option<Action>,
    pub(super) who: Who,
    pub(super) resource: Option<Arn>,
    pub(super) decision: Judgement,
    pub(super) details: Details,
}

impl Trail {
    /// Begins with what the head of a request tells.
    #[must_use]
    pub fn of(route: &'static Route, request: &Request<Body>) -> Self {
        let length = request.headers().get(CONTENT_LENGTH).and_then(|v| v.to_str().ok()).and_then(|v| v.parse().ok());
        Self {
            id: RequestId(rand::rng().random()),
            route,
            method: request.method().clone(),
            began_ms: None,
            begun: Begun::No,
            source_ip: request.extensions().get::<PeerAddress>().map(|peer| peer.0.ip()),
            bytes: length.unwrap_or(0),
            is_kept: is_kept(route.endpoint),
            action: route.action,
            who: Who { principal: None, access_key_id: None },
            resource: None,
            decision: Judgement { is_allowed: true, error: None, policy: None, sid: None },
            details: Details::default(),
        }
    }

    /// Begins the record of a change that this request causes, as if its sender had asked for it at `route`.
    pub(super) fn caused(&self, route: &'static Route) -> Self {
        Self { method: Method::PUT, source_ip: self.source_ip, ..Self::of(route, &Request::default()) }
    }

    pub(super) fn concerns(&mut self, resource: &Resource) {
        let named = if let Resource::Named(arn) = resource { Some(arn) } else { None };
        // A name that cannot be read back would fail the whole batch of records.
        self.resource = named.map(Arn::to_string).filter(|text| text.len() <= RESOURCE_BYTES_MAX).and_then(|text| text.parse().ok());
    }

    /// Has a write to `workspace` recorded as an import. `verdict` is the decision on that action.
    pub(crate) fn imports(&mut self, node: &ApiHandle, granted: &Granted, workspace: &str, verdict: Option<&Verdict>) {
        let home = node.gate().home();
        (self.is_kept, self.action) = (true, Some(Action::ImportSamples));
        self.concerns(&home.workspace(workspace).into());
        if let Some((principal, verdict)) = granted.principal.as_ref().zip(verdict) {
            (self.who, self.decision) = (Who::known(principal, home), Judgement::from(&verdict.decision));
        }
    }

    pub(super) fn refused(&mut self, refusal: &Refusal) {
        match refusal {
            Refusal::Credentials(error) | Refusal::CredentialsForNow(error) => self.decision = Judgement::from(error),
            Refusal::PathForm => self.deny(ErrorName::InvalidSignature),
            Refusal::Denied(_) if self.decision.is_allowed => self.deny(ErrorName::AccessDenied),
            Refusal::Denied(_) => {}
            // Whether it might was not decided.
            Refusal::Body(_) | Refusal::Busy(_) | Refusal::TooManyWorkspaces { .. } => self.is_kept = false,
        }
    }

    fn deny(&mut self, error: ErrorName) {
        self.deny_as(error.as_str());
    }

    /// The request is denied by an error of this name.
    pub(super) fn deny_as(&mut self, error: &str) {
        (self.decision.is_allowed, self.decision.error) = (false, Some(error.to_owned()));
    }

    /// Notes the web identity of an STS request if its token is valid, whether or not the role trusts it.
    pub(super) fn presented(&mut self, request: &StsRequest, issuers: &Issuers, now_ms: Timestamp) {
        if let StsRequest::AssumeRoleWithWebIdentity(request) = request
            && let Ok(verified) = issuers.verify(&String::from_utf8_lossy(request.token.expose()), now_ms)
        {
            self.details.set_web_identity(&verified.identity.issuer, &verified.identity.subject);
        }
    }

    /// Notes the session that STS has issued.
    pub(super) fn granted(&mut self, reply: &Reply) {
        if let Reply::AssumeRole { granted } | Reply::AssumeRoleWithWebIdentity { granted, .. } = reply {
            self.details.add_target("role", &granted.session.role);
            self.details.add_target("session", &granted.session.name);
            self.details.issued_key_id = Some(granted.session.access_key_id.clone());
        }
    }

    /// Whether the request, once it is admitted, must go through [`change::run`](super::change::run).
    #[must_use]
    pub fn is_change(&self) -> bool {
        self.is_kept && self.route.action.is_some_and(|action| !action.is_read())
    }

    /// Makes the record of a change durable, with an unknown status. Returns the request, or the response if the change must not run.
    pub(super) async fn begin(
        &mut self,
        node: &ApiHandle,
        path: &HashMap<String, String>,
        request: Request<Body>,
    ) -> Result<Request<Body>, Response> {
        let request = target::add_request(&mut self.details, self.route.endpoint, path, request).await?;
        self.began_ms = Some(recorder::now_ms(node));
        let Some(record) = self.to_record(node, path, STATUS_UNKNOWN) else { return Ok(request) };
        self.begun = recorder::begin(node, &record).await.map_err(|error| ApiError::new(ErrorType::Unavailable, error).into_response())?;
        Ok(request)
    }

    /// Gives the response its request ID, and records the request if it is one that is. A change or a session waits for that.
    pub async fn finish(mut self, node: &ApiHandle, path: &HashMap<String, String>, mut response: Response) -> Response {
        let is_forbidden = response.status() == StatusCode::FORBIDDEN;
        if is_forbidden && self.decision.is_allowed {
            self.deny(ErrorName::AccessDenied);
        }
        if self.action.is_none() || (!self.is_kept && self.decision.is_allowed) {
            return response;
        }
        if let Ok(id) = HeaderValue::from_str(&self.id.to_string()) {
            response.headers_mut().insert(HeaderName::from_static("x-amzn-requestid"), id);
        }
        if self.is_change() {
            response = target::add_response(&mut self.details, self.route.endpoint, response).await;
        }
        // Boxed, so that the future of every request does not grow by it.
        Box::pin(self.record(node, path, response.status().as_u16())).await;
        response
    }

    /// Records the request with its final status.
    pub(super) async fn record(&self, node: &ApiHandle, path: &HashMap<String, String>, status: u16) {
        if let Some(record) = self.to_record(node, path, status) {
            recorder::finish(node, record, self.begun).await;
        }
    }

    fn to_record(&self, node: &ApiHandle, path: &HashMap<String, String>, status: u16) -> Option<Record> {
        let mut details = Details { command: Some(target::command(&self.method, self.route, path)), ..self.details.clone() };
        if self.is_change() {
            target::add_path(&mut details, self.route, path);
        }
        Some(Record {
            time: self.began_ms.unwrap_or_else(|| recorder::now_ms(node)),
            request_id: self.id,
            who: self.who.clone(),
            source_ip: self.source_ip,
            action: self.action?,
            resource: self.resource.clone(),
            decision: self.decision.clone(),
            status,
            usage: Usage { bytes: self.bytes, ..Usage::default() },
            folded: 0,
            details,
        })
    }
}

/// Whether a route is of the control plane, of workspaces, identities or the cluster. Looks at the cluster's state are not: monitoring takes
/// them all the time.
fn is_kept(endpoint: Endpoint) -> bool {
    use ClusterEndpoint as C;
    use Endpoint as E;
    use PrometheusEndpoint as P;
    if let E::Backup(endpoint) = endpoint {
        return endpoint.is_audited();
    }
    if let E::Cold(endpoint) = endpoint {
        return endpoint != ColdEndpoint::ShowColdTier;
    }
    if let E::Ruler(endpoint) = endpoint {
        return !endpoint.is_status();
    }
    matches!(
        endpoint,
        E::Control(_)
            | E::Sts
            | E::SignIn(_)
            | E::ShowAccess
            | E::Ui(UiEndpoint::CheckAccess | UiEndpoint::PolicyDocument)
            | E::Page(_)
            | E::ChangeAccess
            | E::Grants(_)
            | E::Forwarding(_)
            | E::AuditRecords
            | E::ShowLimits
            | E::PutLimits
            | E::PutCeilings
            | E::ShowUsage
            | E::ShowCostReport
            | E::Retention(_)
            | E::Undo(_)
            | E::IngestRules(_)
            | E::Readers(_)
            | E::CreateChosenWorkspace
            | E::ReloadConfiguration
            | E::Quit
            | E::Snapshot
            | E::PutBlockedQueries
            | E::Recovery(_)
            | E::Debug(_)
            | E::Cluster(C::ScaleWorkspace | C::CancelScale | C::RotateKey | C::RewrapKey)
            | E::Cluster(C::ConfirmTime | C::DrainNode | C::RemoveNode | C::MoveShard | C::LeadShard | C::CancelOperator)
            | E::Cluster(C::TakeStopLease | C::WaitToStop | C::TestEmergencyWebhook)
            | E::Cluster(C::ListDeletions | C::UndoDeletion | C::PurgeDeletion)
            | E::Import(ImportEndpoint::Chunks | ImportEndpoint::Lines)
            | E::Prometheus(P::DeleteSeries | P::CleanTombstones | P::CancelQuery)
            | E::OtlpSettings
            | E::CancelAnyQuery
    ) || matches!(endpoint, E::Alertmanager(endpoint) if endpoint.is_audited())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes;

    #[test]
    fn no_call_of_a_workspaces_control_plane_and_no_change_is_left_out() {
        // Health checks concern no workspace, and posts of alerts are data, as samples are.
        for route in routes::all().filter(|route| !route.before_ready && route.action != Some(Action::CreateAlertManagerAlerts)) {
            let is_data_plane = route.path.contains("/api/") || route.path.ends_with("/federate");
            let is_of_workspaces = route.path.starts_with("/workspaces") && !is_data_plane;
            let is_change = route.action.is_some_and(|action| !action.is_read() && !action.writes_samples())
                || (route.action == Some(Action::ImportSamples) && !route.path.ends_with("/status"));
            assert!(is_kept(route.endpoint) || !is_of_workspaces && !is_change, "{}", route.path);
        }
    }
}
