//! What a request brings: the parts of its path, its parameters, its body; and the limits of AMP's model, which clients do not check.

use super::ControlError;
use super::shapes::ResourceType;
use crate::ApiHandle;
use crate::access::{Granted, condition};
use crate::http::asker::OverTls;
use crate::http::etag;
use crate::http::extract::{ReadLimits, read_body};
use crate::http::params::Params;
use axum::body::Body;
use axum::http::Request;
use axum::http::header::HOST;
use axum::http::request::Parts;
use axum::http::uri::Authority;
use bytes::Bytes;
use cluster::identity::random_hex;
use cluster::meta_client::newest;
use meta::conditional::{Expectation, Part};
use meta::precondition::Precondition;
use meta::service::{ServiceCommand, TAGS_MAX};
use meta::state::{MetaState, WorkspaceRecord};
use meta::{MetaCommand, MetaResponse};
use model::limits::{CONTROL_BODY_BYTES_MAX, REQUEST_BODY_TIMEOUT};
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

const ALIAS_CHARS_MAX: usize = 100;
const PAGE_DEFAULT: usize = 100;
const PAGE_MAX: usize = 1000;

/// A request that was read.
#[derive(Debug)]
pub(super) struct Input {
    path: HashMap<String, String>,
    params: Params,
    body: Bytes,
    precondition: Precondition,
    /// Scheme, host and port that the client used, if the request names a host.
    pub(super) base_url: Option<String>,
}

impl Input {
    pub(super) async fn read(path: &HashMap<String, String>, request: Request<Body>) -> Result<Self, ControlError> {
        let (head, body) = request.into_parts();
        let params = Params::new(head.uri.query().unwrap_or(""), None).map_err(|e| ControlError::cannot_parse(e.message))?;
        let limits = ReadLimits { bytes: CONTROL_BODY_BYTES_MAX, time: REQUEST_BODY_TIMEOUT };
        let body = read_body(&head.headers, body, limits).await.map_err(ControlError::cannot_parse)?;
        Ok(Self { path: path.clone(), params, body, precondition: etag::precondition(&head.headers), base_url: base_url(&head) })
    }

    /// What the request expects of `part`, unless it is unconditional.
    pub(super) fn expect(&self, node: &ApiHandle, granted: &Granted, part: Part) -> Option<Expectation> {
        condition::expect(node, granted, self.precondition.clone(), part)
    }

    /// The workspace's id.
    pub(super) fn workspace(&self) -> &str {
        self.part("workspace")
    }

    /// A part of the path.
    pub(super) fn part(&self, name: &str) -> &str {
        self.path.get(name).map_or("", String::as_str)
    }

    /// The first value of a parameter.
    pub(super) fn param(&self, name: &str) -> Option<&str> {
        Some(self.params.get(name)).filter(|value| !value.is_empty())
    }

    /// All values of a parameter.
    pub(super) fn params(&self, name: &str) -> impl Iterator<Item = &str> {
        self.params.all(name)
    }

    /// The body; one that is not there is empty.
    pub(super) fn body<T: DeserializeOwned>(&self) -> Result<T, ControlError> {
        let bytes: &[u8] = if self.body.is_empty() { b"{}" } else { &self.body };
        // A list would be taken for the members in their order, and policies look for them by their names.
        if !yaml::decode(bytes).is_ok_and(|text| text.trim_ascii_start().starts_with('{')) {
            return Err(ControlError::cannot_parse("the body is not a JSON object"));
        }
        crate::http::user_json::parse(bytes).map_err(ControlError::cannot_parse)
    }

    /// How many results a page has.
    pub(super) fn page(&self) -> Result<usize, ControlError> {
        let Some(text) = self.param("maxResults") else { return Ok(PAGE_DEFAULT) };
        let page = text.parse().ok().filter(|n| (1..=PAGE_MAX).contains(n));
        page.ok_or_else(|| ControlError::field("maxResults", "must be from 1 to 1000"))
    }
}

fn base_url(head: &Parts) -> Option<String> {
    let host = head.uri.authority().cloned().or_else(|| Authority::try_from(head.headers.get(HOST)?.as_bytes()).ok())?;
    let is_tls =
        head.extensions.get::<OverTls>().is_some() || head.headers.get("x-forwarded-proto").is_some_and(|scheme| scheme == "https");
    (!host.as_str().contains('@')).then(|| format!("{}://{host}", if is_tls { "https" } else { "http" }))
}

/// What was decided before the call, and the workspace in it.
pub(super) async fn described(node: &ApiHandle, id: &str) -> Result<(Arc<MetaState>, WorkspaceRecord), ControlError> {
    let meta = newest(node.cluster()).await?;
    let workspace = meta.workspaces.get(id).cloned().ok_or_else(|| ControlError::no_workspace(id))?;
    Ok((meta, workspace))
}

/// Has the meta group change what a workspace's users set, and answers the workspace as it is then; `kind` and `name` say what a refusal is about.
pub(super) async fn change(
    node: &ApiHandle,
    id: &str,
    command: ServiceCommand,
    token: Option<String>,
    kind: ResourceType,
    name: &str,
) -> Result<WorkspaceRecord, ControlError> {
    change_if(node, id, command, token, kind, name, None).await
}

/// As [`change`], if the expectation holds.
pub(super) async fn change_if(
    node: &ApiHandle,
    id: &str,
    command: ServiceCommand,
    token: Option<String>,
    kind: ResourceType,
    name: &str,
    expectation: Option<Expectation>,
) -> Result<WorkspaceRecord, ControlError> {
    check_token(token.as_deref())?;
    // A command whose outcome is unknown is repeated, and must not be refused then because it has been done.
    let token = format!("{}/{}/{}", kind.name(), verb(&command), token.unwrap_or_else(random_hex));
    let now_ms = node.cluster().time().now().map_err(|e| ControlError::Unavailable(e.to_string()))?;
    let command = MetaCommand::Serve { id: id.to_owned(), command, token: Some(token), now_ms };
    match condition::propose(node, expectation, command).await.map_err(|e| ControlError::Unavailable(e.to_string()))? {
        MetaResponse::PreconditionFailed { reason } => Err(ControlError::PreconditionFailed(reason)),
        MetaResponse::Workspace { workspace } => Ok(*workspace),
        MetaResponse::NotFound { id } => Err(ControlError::no_workspace(&id)),
        MetaResponse::Missing { .. } => Err(ControlError::NotFound { id: name.to_owned(), kind }),
        MetaResponse::Conflict { reason, .. } => Err(ControlError::Conflict { id: name.to_owned(), kind, message: reason }),
        MetaResponse::Full { reason, .. } => Err(ControlError::Quota { id: name.to_owned(), kind, message: reason }),
        other => Err(ControlError::Unavailable(format!("unexpected response: {other}"))),
    }
}

/// Tells operations on the same kind of thing apart: a client's token counts for one of them.
fn verb(command: &ServiceCommand) -> &'static str {
    use ServiceCommand as C;
    match command {
        C::Authored { command, .. } | C::Signed { command, .. } => verb(command),
        C::PutDefinition { is_new: true, .. } | C::PutLogging { is_new: true, .. } => "create",
        C::DeleteDefinition { .. } | C::DeleteLogging { .. } | C::DeletePolicy { .. } | C::Untag { .. } => "delete",
        C::SetAlias { .. } => "name",
        C::PutDefinition { .. }
        | C::PutLogging { .. }
        | C::PutPolicy { .. }
        | C::PutIngestRules { .. }
        | C::PutOtlp { .. }
        | C::Forward { .. }
        | C::Egress { .. }
        | C::TakeOver { .. }
        | C::SwapNamespace { .. }
        | C::Batch { .. }
        | C::PutRuleSettings { .. }
        | C::Configure { .. }
        | C::SetColdAfter { .. }
        | C::PutRetentionRules { .. }
        | C::AdvanceRetention { .. }
        | C::ResumeRules
        | C::PutLoopbackHosts { .. }
        | C::EndGaps { .. }
        | C::Tag { .. } => "put",
    }
}

pub(super) fn check_token(token: Option<&str>) -> Result<(), ControlError> {
    let is_valid = |token: &str| (1..=64).contains(&token.len()) && token.bytes().all(|b| b.is_ascii_graphic());
    if token.is_none_or(is_valid) { Ok(()) } else { Err(ControlError::field("clientToken", "must have 1 to 64 printable characters")) }
}

/// An alias as it is kept; empty is none.
pub(crate) fn alias(given: Option<String>) -> Result<Option<String>, ControlError> {
    let alias = given.map(|alias| alias.trim().to_owned()).filter(|alias| !alias.is_empty());
    if alias.as_ref().is_some_and(|alias| alias.chars().count() > ALIAS_CHARS_MAX) {
        return Err(ControlError::field("alias", "longer than 100 characters"));
    }
    Ok(alias)
}

pub(super) fn check_tags(tags: &BTreeMap<String, String>) -> Result<(), ControlError> {
    if tags.len() > TAGS_MAX {
        return Err(ControlError::field("tags", &format!("more than {TAGS_MAX}")));
    }
    let is_valid = |(key, value): (&String, &String)| {
        (1..=128).contains(&key.chars().count()) && value.chars().count() <= 256 && !key.starts_with("aws:")
    };
    if tags.iter().all(is_valid) {
        return Ok(());
    }
    Err(ControlError::field("tags", "keys have 1 to 128 characters and do not begin with aws:, values have up to 256"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_of_a_body_have_names() {
        let input = |body: &'static [u8]| Input {
            path: HashMap::new(),
            params: Params::default(),
            body: Bytes::from_static(body),
            precondition: Precondition::None,
            base_url: None,
        };
        assert_eq!(input(b"\n{\"a\":1}").body::<BTreeMap<String, u8>>(), Ok(BTreeMap::from([("a".to_owned(), 1)])));
        assert_eq!(input(b"").body::<BTreeMap<String, u8>>(), Ok(BTreeMap::new()));
        assert!(input(b"[1]").body::<[u8; 1]>().is_err());
    }

    #[test]
    fn the_base_url_is_the_one_that_the_client_used() {
        let base = |request: axum::http::request::Builder| base_url(&request.body(()).unwrap().into_parts().0);
        let to = |host: &str| Request::get("/").header(HOST, host);
        assert_eq!(base(to("[::1]:9480")).unwrap(), "http://[::1]:9480");
        assert_eq!(base(to("a").header("x-forwarded-proto", "https")).unwrap(), "https://a");
        assert_eq!(base(Request::get("https://b:1/").extension(OverTls)).unwrap(), "https://b:1");
        assert_eq!([Request::get("/"), to(""), to("a/b"), to("user@a")].map(base), [None, None, None, None]);
    }

    #[test]
    fn a_token_counts_for_one_operation() {
        let put = |is_new| ServiceCommand::PutDefinition { namespace: None, data: String::new(), is_new, tags: BTreeMap::new() };
        assert_eq!(
            [put(true), put(false), ServiceCommand::DeleteDefinition { namespace: None }].map(|c| verb(&c)),
            ["create", "put", "delete"]
        );
    }
}
