//! Request bodies that must be read before the request is authenticated or authorized.

use super::Refusal;
use crate::ApiHandle;
use crate::http::error::BodyError;
use crate::http::extract::{BodyCharge, ReadLimits, announced_bytes, read_frames};
use axum::body::Body;
use axum::http::HeaderMap;
use bytes::Bytes;
use ingest::room::{Claim, Traffic};

/// Bytes of a body that are not charged, so that signed queries do not depend on the load of writes.
const UNCHARGED_BYTES: usize = 16 << 10;

/// Reads a body and charges it as it arrives, so an announced length reserves nothing. `workspace` is the one that the request names.
pub(super) async fn read(
    node: &ApiHandle,
    workspace: Option<&str>,
    headers: &HeaderMap,
    body: Body,
    limits: ReadLimits,
) -> Result<(Bytes, Claim), Refusal> {
    // Names that a client invents share one account.
    let workspace = workspace.filter(|id| node.cluster().meta().workspace(id).is_some()).unwrap_or_default();
    let claim = node.ingest().unverified_room().claim(workspace, Traffic::of_write(announced_bytes(headers)));
    let charge = BodyCharge { claim: &claim, free_bytes: UNCHARGED_BYTES };
    match read_frames(headers, &mut body.into_data_stream(), limits, Some(charge)).await {
        Ok(bytes) => Ok((bytes, claim)),
        Err(BodyError::NoRoom) => Err(Refusal::Busy("the memory for request bodies that await authentication is in use".to_owned())),
        Err(error) => Err(error.into()),
    }
}
