//! `POST /config/v1/rules/{namespace}/{group}/backfill`: one batch of a backfill. The client repeats it from `nextStartMs`.

use super::{newest_workspace, success, unavailable};
use crate::ApiHandle;
use crate::access::Granted;
use crate::amp::sources;
use crate::http::error::{ApiError, ErrorType};
use crate::http::params::Params;
use crate::http::respond;
use api_types::rules as answers;
use axum::response::{IntoResponse, Response};
use rule_definitions::definition;
use rules::evaluator::backfill::{BackfillError, Backfilled, Batch, backfill};

const SLOTS_DEFAULT: usize = 240;
const SLOTS_MAX: u32 = 10_000;

pub(super) async fn answer(
    node: &ApiHandle,
    id: &str,
    granted: &Granted,
    namespace: &str,
    name: &str,
    params: &Params,
) -> Result<Response, ApiError> {
    let (start_ms, now_ms) = (params.time("start")?, node.cluster().time().now().map_err(unavailable)?);
    let end_ms = params.time_or("end", now_ms)?.min(now_ms);
    if end_ms < start_ms {
        return Err(ApiError::invalid_parameter("start", "it must be in the past, and not after the end"));
    }
    let slots_max = u32::try_from(params.limit("slots")?.unwrap_or(SLOTS_DEFAULT)).unwrap_or(SLOTS_MAX).clamp(1, SLOTS_MAX);
    let workspace = newest_workspace(node, id).await?;
    let missing = || ApiError::new(ErrorType::NotFound, "group does not exist");
    let stored = workspace.record.service.rules.get(namespace).ok_or_else(missing)?;
    let loaded =
        definition::load(node.rule_definitions(), id, namespace, stored).await.map_err(unavailable)?.map_err(ApiError::bad_data)?;
    let group = loaded.groups.get(name).ok_or_else(missing)?;
    // A backfill copies history that the author of the group did not share.
    if let Err(refusal) = sources::authorize(node, granted, &group.definition.mimir.source_tenants) {
        return Ok(refusal.into_response());
    }
    let start_ms = start_ms.max(now_ms.saturating_sub(workspace.record.limits.retention_ms));
    let batch = Batch { start_ms, end_ms: end_ms.max(0), slots_max, is_continued: params.get("continued") == "true" };
    match Box::pin(backfill(node.rules(), &workspace, namespace, group, batch)).await {
        Ok(done) => Ok(respond::json(success(shown(done)))),
        Err(error @ BackfillError::Unavailable { .. }) => Err(unavailable(error)),
        Err(error @ BackfillError::Rule { .. }) => Err(ApiError::new(ErrorType::Execution, error)),
    }
}

fn shown(Backfilled { slots, samples, next_start_ms }: Backfilled) -> answers::Backfilled {
    answers::Backfilled {
        slots,
        stored: samples.stored,
        present: samples.present,
        conflicting: samples.conflicting,
        deduplicated: samples.deduplicated,
        dropped: samples.dropped,
        refused: samples.refused.into_iter().map(|(reason, count)| (reason.to_owned(), count)).collect(),
        examples: samples.examples.into_iter().map(|(reason, example)| (reason.to_owned(), example)).collect(),
        next_start_ms,
    }
}
