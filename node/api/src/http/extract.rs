//! Request bodies with a byte limit and a time limit.

use crate::http::error::{ApiError, BodyError};
use crate::http::params::Params;
use axum::body::{Body, BodyDataStream};
use axum::extract::{FromRequest, Request};
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::{HeaderMap, Method, Response};
use axum::response::IntoResponse;
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use http_body_util::BodyExt;
use ingest::room::Claim;
use model::limits::{HTTP_FORM_BYTES_MAX, REMOTE_WRITE_COMPRESSED_BYTES_MAX, REMOTE_WRITE_DECODED_BYTES_MAX, REQUEST_BODY_TIMEOUT};
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// What a body may cost.
#[derive(Clone, Copy, Debug)]
pub struct ReadLimits {
    /// Bytes of the body.
    pub bytes: usize,
    /// Time for the whole body.
    pub time: Duration,
}

impl ReadLimits {
    /// Of a remote write request.
    pub const REMOTE_WRITE: Self = Self { bytes: REMOTE_WRITE_COMPRESSED_BYTES_MAX, time: REQUEST_BODY_TIMEOUT };
    /// Of an OTLP request, which need not be compressed.
    pub const OTLP: Self = Self { bytes: REMOTE_WRITE_DECODED_BYTES_MAX, time: REQUEST_BODY_TIMEOUT };
    /// Of an import that is read as a whole: frames, and lines whose signature covers them.
    pub const IMPORT: Self = Self { bytes: ingest::import::BODY_BYTES_MAX, time: REQUEST_BODY_TIMEOUT };
    /// Of a request to Alertmanager.
    pub const ALERTMANAGER: Self = Self { bytes: 8 << 20, time: REQUEST_BODY_TIMEOUT };
    /// Of a form.
    pub const FORM: Self = Self { bytes: HTTP_FORM_BYTES_MAX, time: REQUEST_BODY_TIMEOUT };
}

/// Reads a whole body. An announced length over the limit is refused before a byte is read; memory grows with what arrives, never
/// with what is announced. Dropping the future drops what was read.
///
/// # Errors
/// See [`BodyError`].
pub async fn read_body(headers: &HeaderMap, body: Body, limits: ReadLimits) -> Result<Bytes, BodyError> {
    read_frames(headers, &mut body.into_data_stream(), limits, None).await
}

/// The memory that a body is charged to.
#[derive(Clone, Copy, Debug)]
pub struct BodyCharge<'a> {
    /// It grows before each frame is kept.
    pub claim: &'a Claim,
    /// The bytes at the start that are not charged.
    pub free_bytes: usize,
}

/// Returns the length that the head of a request announces.
#[must_use]
pub fn announced_bytes(headers: &HeaderMap) -> Option<usize> {
    headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// As [`read_body`], with an optional `charge`. A wait for memory does not count against the time of the client.
///
/// # Errors
/// See [`BodyError`].
pub async fn read_frames(
    headers: &HeaderMap,
    frames: &mut BodyDataStream,
    limits: ReadLimits,
    charge: Option<BodyCharge<'_>>,
) -> Result<Bytes, BodyError> {
    if announced_bytes(headers).is_some_and(|bytes| bytes > limits.bytes) {
        return Err(BodyError::TooLarge { limit: limits.bytes });
    }
    let _stage = base::span::stage("receive");
    let deadline = Instant::now() + limits.time;
    let mut first = Bytes::new();
    let mut all = BytesMut::new();
    loop {
        let received_bytes = first.len() + all.len();
        let next = match charge {
            Some(BodyCharge { claim, .. }) => {
                let next = timeout_at(deadline + claim.waited(), frames.next());
                claim.receive(received_bytes, next).await.map_err(|_| BodyError::NoRoom)?
            }
            None => timeout_at(deadline, frames.next()).await,
        };
        let Some(frame) = next.map_err(|_| BodyError::Timeout { after: limits.time })? else { break };
        let frame = frame.map_err(|_| BodyError::Incomplete)?;
        let length = received_bytes + frame.len();
        if length > limits.bytes {
            return Err(BodyError::TooLarge { limit: limits.bytes });
        }
        if let Some(BodyCharge { claim, free_bytes }) = charge {
            claim.grow_to(length.saturating_sub(free_bytes)).await.map_err(|_| BodyError::NoRoom)?;
        }
        if received_bytes == 0 {
            first = frame;
        } else {
            all.extend_from_slice(&std::mem::take(&mut first));
            all.extend_from_slice(&frame);
        }
    }
    if let Some(charge) = charge {
        charge.claim.end_upload();
    }
    Ok(if all.is_empty() { first } else { all.freeze() })
}

/// Returns a body that keeps `guard` alive until the body is dropped.
pub fn holding(body: Body, guard: impl Send + 'static) -> Body {
    Body::new(body.map_err(move |error| {
        let _held = &guard;
        error
    }))
}

/// Why the parameters of a request could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParamsError {
    /// The body did not arrive.
    #[error(transparent)]
    Body(#[from] BodyError),
    /// The form is malformed.
    #[error(transparent)]
    Form(#[from] ApiError),
}

impl IntoResponse for ParamsError {
    fn into_response(self) -> Response<Body> {
        match self {
            Self::Body(error) => error.into_response(),
            Self::Form(error) => error.into_response(),
        }
    }
}

/// Handlers take [`Params`]: the URL's query, merged with the body of a form.
impl<S: Send + Sync> FromRequest<S> for Params {
    type Rejection = ParamsError;

    async fn from_request(request: Request, _state: &S) -> Result<Self, ParamsError> {
        let (head, body) = request.into_parts();
        let form = if takes_form(&head.method) && is_form(&head.headers) {
            Some(read_body(&head.headers, body, ReadLimits::FORM).await?)
        } else {
            None
        };
        Ok(Self::new(head.uri.query().unwrap_or(""), form.as_deref())?)
    }
}

fn takes_form(method: &Method) -> bool {
    matches!(*method, Method::POST | Method::PUT | Method::PATCH)
}

fn is_form(headers: &HeaderMap) -> bool {
    let media_type = headers.get(CONTENT_TYPE).and_then(|v| v.to_str().ok()).and_then(|v| v.split(';').next());
    media_type.is_some_and(|media| media.trim().eq_ignore_ascii_case("application/x-www-form-urlencoded"))
}

#[cfg(test)]
mod tests;
