//! Lets a write create its missing workspace, as in Mimir, if the operator has set `cluster.create_on_write_max`.

use super::retry::awaits_restore;
use super::{Granted, Refusal, Trail, change};
use crate::http::error::{ApiError, ErrorType};
use crate::routes::{self, Endpoint, Operation};
use crate::{ApiHandle, amp};
use auth::Action;
use auth::audit::{Judgement, Who};
use axum::body::to_bytes;
use axum::http::Request;
use axum::response::Response;
use cluster::meta_client::newest;
use futures::FutureExt;
use model::limits::HTTP_FORM_BYTES_MAX;
use std::collections::HashMap;
use std::fmt::Display;
use std::sync::Arc;

/// A write that may create its workspace.
#[derive(Debug)]
pub(crate) struct FirstWrite {
    id: String,
    /// The audit record of the creation.
    trail: Trail,
}

impl FirstWrite {
    /// Decides on an admitted write whose workspace is missing. Returns none if no caller could create it this way.
    ///
    /// # Errors
    /// The caller may not create workspaces.
    pub(crate) fn of(node: &ApiHandle, granted: &Granted, write: &mut Trail) -> Result<Option<Self>, Refusal> {
        let is_possible = |id: &&String| node.cluster().config().cluster.create_on_write_max > 0 && meta::chosen::check(id).is_ok();
        let Some(id) = granted.reads.keys().next().filter(|_| granted.reads.len() == 1).filter(is_possible) else { return Ok(None) };
        // A restore needs an empty cluster, and may bring this workspace.
        if awaits_restore(node, &node.cluster().meta().get(), node.cluster().clock().now_ms()) {
            return Ok(None);
        }
        let (action, home) = (Action::CreateWorkspace, node.gate().home());
        let verdict = granted.decide(node, Endpoint::Control(Operation::CreateWorkspace), action, None);
        let mut trail = write.caused(&routes::CREATE_WORKSPACE);
        // A denial is recorded for the write itself.
        let recorded = if verdict.as_ref().is_none_or(super::decide::Verdict::is_allowed) { &mut trail } else { write };
        recorded.action = Some(action);
        recorded.concerns(&home.workspace(id).into());
        if let Some((principal, verdict)) = granted.principal.as_ref().zip(verdict) {
            (recorded.who, recorded.decision) = (Who::known(principal, home), Judgement::from(&verdict.decision));
            if let Some(denial) = verdict.denial {
                return Err(Refusal::Denied(format!("the workspace {id} does not exist, and {denial}")));
            }
        }
        Ok(Some(Self { id: id.clone(), trail }))
    }

    /// Creates the workspace, unless another request has.
    ///
    /// # Errors
    /// 404 if the cluster has reached the setting's number of workspaces. 503 for other causes, so that the sender keeps its samples.
    pub(crate) async fn create(self, node: &Arc<ApiHandle>) -> Result<(), ApiError> {
        let Self { id, trail } = self;
        if !is_needed(node, &id)? {
            return Ok(());
        }
        let _turn = node.gate().creating.lock().await;
        // A sender whose workspace cannot be created does not cost a proposal and an audit record for each request.
        let is_due = node
            .cluster()
            .second_look()
            .is_due(("create", &id), newest(node.cluster()).boxed())
            .await
            .map_err(|error| not_created(&id, error))?;
        if !is_needed(node, &id)? {
            return Ok(());
        }
        if !is_due {
            return Err(not_created(&id, "the last attempt was less than 10 seconds ago"));
        }
        let (owned, path) = (Arc::clone(node), HashMap::from([("id".to_owned(), id.clone())]));
        let response = change::run(node, path, trail, Request::default(), move |path, request, _| {
            Box::pin(async move { amp::create_chosen(&owned, path, request).await })
        });
        let response = response.await;
        // Another node may have been faster.
        if response.status().is_success() || newest(node.cluster()).await.is_ok_and(|meta| meta.workspaces.contains_key(&id)) {
            return Ok(());
        }
        Err(not_created(&id, message_of(response).await))
    }
}

/// Returns whether the workspace is still missing, or an error if the setting allows no more.
fn is_needed(node: &ApiHandle, id: &str) -> Result<bool, ApiError> {
    let (meta, most) = (node.cluster().meta().get(), node.cluster().config().cluster.create_on_write_max);
    let is_missing = !meta.workspaces.contains_key(id);
    if is_missing && meta.workspaces.values().filter(|workspace| !workspace.is_built_in()).count() as u64 >= most {
        let message = format!("there is no workspace {id}, and the cluster has the {most} that --cluster.create-on-write-max allows");
        return Err(ApiError::new(ErrorType::NotFound, message));
    }
    Ok(is_missing)
}

fn not_created(id: &str, cause: impl Display) -> ApiError {
    ApiError::new(ErrorType::Unavailable, format_args!("cannot create the workspace {id}: {cause}"))
}

async fn message_of(response: Response) -> String {
    let body = to_bytes(response.into_body(), HTTP_FORM_BYTES_MAX).await.unwrap_or_default();
    let json: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
    json["message"].as_str().or(json["error"].as_str()).unwrap_or_default().to_owned()
}
