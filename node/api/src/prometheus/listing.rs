//! Builds the lists of alerts, silences and rules within the query memory budget.
//!
//! A list comes from the leader of a control group in pages. Each page, what is kept of it, and the body are charged before they are
//! allocated.

use super::delivery::{CHUNK_BYTES, deliver};
use crate::ApiHandle;
use crate::http::respond;
use alerting::alertmanager::limits::BATCH_BYTES;
use axum::body::Body;
use axum::http::header::CONTENT_LENGTH;
use axum::response::Response;
use futures::stream;
use serde::Serialize;
use std::io;
use storage::read::fragment_service::ReadError;
use storage::read::memory::Claim;
use tokio::time::Instant;

/// A page as the leader builds it, encoded, and decoded.
const PAGE_MEMORY_BYTES: u64 = 4 * BATCH_BYTES as u64;

/// Answers a request with the body that `handler` writes. It runs again if its claim is aborted.
pub(crate) async fn answer<E, F>(node: &ApiHandle, handler: impl FnMut(Claim) -> F) -> Result<Response, E>
where
    E: From<ReadError>,
    F: Future<Output = Result<ChargedBody, E>> + Send,
{
    let timeout = node.cluster().config().query.timeout;
    let (ChargedBody { mut chunks, .. }, claim) = node.storage().admit_read(false).run(Instant::now() + timeout, handler).await?;
    if chunks.len() <= 1 {
        return Ok(respond::json(chunks.pop().unwrap_or_default()));
    }
    let length: usize = chunks.iter().map(Vec::len).sum();
    claim.pin(length as u64);
    let body = Body::from_stream(deliver(stream::iter(chunks.into_iter().map(Ok)), claim, timeout));
    let mut response = respond::json(Vec::new()).map(|_| body);
    response.headers_mut().insert(CONTENT_LENGTH, length.into());
    Ok(response)
}

/// Makes room for the next page. Call it before each request to the leader.
pub(crate) fn anticipate_page(claim: &Claim) -> Result<(), ReadError> {
    claim.anticipate(PAGE_MEMORY_BYTES)
}

/// A JSON body in chunks, of which all but the first are charged. Writing fails once the claim cannot grow.
#[derive(Debug)]
pub(crate) struct ChargedBody {
    claim: Claim,
    chunks: Vec<Vec<u8>>,
    error: Option<ReadError>,
}

impl ChargedBody {
    pub(crate) fn new(claim: Claim) -> Self {
        Self { claim, chunks: vec![Vec::new()], error: None }
    }

    /// Returns a body that consists of `value`.
    pub(crate) fn of(claim: Claim, value: &impl Serialize) -> Result<Self, ReadError> {
        let mut body = Self::new(claim);
        body.push_json(value)?;
        Ok(body)
    }

    pub(crate) fn push_json(&mut self, value: &impl Serialize) -> Result<(), ReadError> {
        // The answers have only texts as keys, so only a write can fail.
        let _ = serde_json::to_writer(&mut *self, value);
        self.error.take().map_or(Ok(()), Err)
    }

    pub(crate) fn push_text(&mut self, text: &str) -> Result<(), ReadError> {
        let _ = io::Write::write_all(self, text.as_bytes());
        self.error.take().map_or(Ok(()), Err)
    }

    /// Appends an element to the array that the body ends in.
    pub(crate) fn push_element(&mut self, value: &impl Serialize) -> Result<(), ReadError> {
        if self.chunks.last().and_then(|chunk| chunk.last()) != Some(&b'[') {
            self.push_text(",")?;
        }
        self.push_json(value)
    }
}

impl io::Write for ChargedBody {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !bytes.is_empty() && self.chunks.last().is_none_or(|chunk| chunk.len() == CHUNK_BYTES) {
            if let Err(error) = self.claim.hold(CHUNK_BYTES as u64) {
                self.error = Some(error);
                return Err(io::ErrorKind::OutOfMemory.into());
            }
            self.chunks.push(Vec::with_capacity(CHUNK_BYTES));
        }
        let Some(chunk) = self.chunks.last_mut() else { return Ok(0) };
        let count = bytes.len().min(CHUNK_BYTES - chunk.len());
        chunk.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use storage::read::memory::QueryMemory;

    async fn list(items: &[String]) -> Result<Vec<u8>, ReadError> {
        let memory = QueryMemory::new(&base::memory::NodeMemory::with_limits(9 << 20));
        let write = |claim| async move {
            let mut body = ChargedBody::new(claim);
            body.push_text("[")?;
            items.iter().try_for_each(|item| body.push_element(item))?;
            body.push_text("]").map(|()| body.chunks.concat())
        };
        Ok(memory.admit(memory.ticket(0, 1, false)).run(Instant::now() + Duration::from_secs(600), write).await?.0)
    }

    #[tokio::test]
    async fn c16_a_body_is_whole_across_its_chunks_or_fails_at_the_budget() {
        for length in (CHUNK_BYTES - 8..CHUNK_BYTES).chain([0, 7 << 20]) {
            let items = ["[".repeat(length), String::new(), "é".to_owned()];
            assert!(list(&items).await.unwrap() == serde_json::to_vec(&items).unwrap(), "{length}");
        }
        assert_eq!(list(&[]).await.unwrap(), b"[]");
        assert!(matches!(list(&["x".repeat(9 << 20)]).await, Err(ReadError::OverBudget(_))));
    }
}
