//! Request bodies that must be read before the request is authenticated or authorized.

use super::Refusal;
use crate::http::extract::{ReadLimits, read_frames};
use axum::body::Body;
use axum::http::HeaderMap;
use base::memory::{UnverifiedBody, WriteRoom};
use bytes::Bytes;

/// Reads a body and charges it to `room` as it arrives, so an announced length reserves nothing.
pub(super) async fn read(
    room: &WriteRoom,
    headers: &HeaderMap,
    body: Body,
    limits: ReadLimits,
) -> Result<(Bytes, UnverifiedBody), Refusal> {
    let (mut frames, mut charged) = (body.into_data_stream(), room.unverified_body());
    let no_memory = || Refusal::Busy("the memory for request bodies that await authentication is in use".to_owned());
    let charge = |bytes| charged.grow_to(bytes).then_some(()).ok_or_else(no_memory);
    let bytes = read_frames(headers, &mut frames, limits, charge).await?;
    Ok((bytes, charged))
}
