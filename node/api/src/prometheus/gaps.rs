//! Reports on read routes that a workspace lacks samples.

use crate::ApiHandle;
use axum::http::{HeaderName, HeaderValue};
use axum::response::Response;
use model::Timestamp;
use query::federation::{Federation, Member};
use query::gaps::Gaps;

const MISSING_DATA: HeaderName = HeaderName::from_static("x-missing-data");

/// Marks a response that has `warnings` about gaps as partial. The first one is repeated in a header, for formats without warnings.
pub(crate) fn marked(mut response: Response, warnings: &[String]) -> Response {
    if let Some(first) = warnings.first() {
        response.headers_mut().insert("x-partial-response", HeaderValue::from_static("true"));
        response.headers_mut().extend(HeaderValue::from_str(first).ok().map(|value| (MISSING_DATA, value)));
    }
    response
}

/// Returns the warnings for a read of exemplars or metadata. A restore brings these back after all samples.
pub(super) fn of_extras(node: &ApiHandle, workspaces: &Federation, range: (Timestamp, Timestamp)) -> Vec<String> {
    let (meta, mut warnings) = (node.cluster().meta().get(), Gaps::find(workspaces, [range]).warnings());
    let unfinished = workspaces.members().iter().map(Member::id).filter(|id| meta.backup.is_restoring(id));
    warnings.extend(unfinished.map(|id| format!("workspace {id} is being restored: exemplars and metadata are still missing")));
    warnings
}
