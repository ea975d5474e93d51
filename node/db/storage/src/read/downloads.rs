//! What one request reads from the cold store.
//!
//! A request starts without permission to download. If the cache lacks something, the attempt fails with
//! [`ReadError::NeedsDownload`], and the request starts again with permission, in a slot that recent queries do not need.

use super::fragment_service::ReadError;
use base::config::ColdConfig;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

/// An amount of reading from the cold store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Downloaded {
    /// GET requests.
    pub requests: u64,
    /// The bytes of their responses.
    pub bytes: u64,
}

impl Downloaded {
    /// The most that one request may download.
    #[must_use]
    pub fn limit(config: &ColdConfig) -> Self {
        Self { requests: config.query_requests_max, bytes: config.query_bytes_max }
    }

    /// Whether no request was sent.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.requests == 0
    }

    /// The amount as it travels. An empty one is omitted.
    #[must_use]
    pub fn to_wire(self) -> Option<proto::node::Downloaded> {
        (!self.is_empty()).then_some(proto::node::Downloaded { requests: self.requests, bytes: self.bytes })
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self { requests: self.requests.saturating_add(other.requests), bytes: self.bytes.saturating_add(other.bytes) }
    }

    pub(crate) fn within(self, limit: Self) -> Result<Self, OverLimit> {
        if self.bytes > limit.bytes {
            Err(OverLimit::Bytes { needed: self.bytes, limit: limit.bytes })
        } else if self.requests > limit.requests {
            Err(OverLimit::Requests { needed: self.requests, limit: limit.requests })
        } else {
            Ok(self)
        }
    }
}

impl From<proto::node::Downloaded> for Downloaded {
    fn from(proto::node::Downloaded { requests, bytes }: proto::node::Downloaded) -> Self {
        Self { requests, bytes }
    }
}

/// A request needs more of the cold store than it may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OverLimit {
    /// Too many bytes.
    #[error("the query would read at least {needed} bytes from the cold store, more than --cold.query-max-bytes ({limit})")]
    Bytes {
        /// How many.
        needed: u64,
        /// The setting.
        limit: u64,
    },
    /// Too many requests.
    #[error("the query would send at least {needed} requests to the cold store, more than --cold.query-max-requests ({limit})")]
    Requests {
        /// How many.
        needed: u64,
        /// The setting.
        limit: u64,
    },
}

impl From<OverLimit> for ReadError {
    fn from(error: OverLimit) -> Self {
        Self::ColdLimit { reason: error.to_string() }
    }
}

/// Whether a request may download, and how much it has downloaded in all its attempts.
#[derive(Debug, Default)]
pub struct Downloads {
    is_allowed: AtomicBool,
    total: Mutex<Downloaded>,
}

impl Downloads {
    pub(crate) fn new(is_allowed: bool) -> Self {
        Self { is_allowed: is_allowed.into(), total: Mutex::default() }
    }

    /// Whether the request may download.
    #[must_use]
    pub fn is_allowed(&self) -> bool {
        self.is_allowed.load(Ordering::SeqCst)
    }

    pub(super) fn allow(&self) {
        self.is_allowed.store(true, Ordering::SeqCst);
    }

    /// The amount so far.
    #[must_use]
    pub fn total(&self) -> Downloaded {
        *self.total.lock()
    }

    pub(crate) fn add(&self, amount: Downloaded) {
        let mut total = self.total.lock();
        *total = total.plus(amount);
    }

    /// Adds an amount, unless the total would exceed `limit`.
    ///
    /// # Errors
    /// It would.
    pub fn charge(&self, amount: Downloaded, limit: Downloaded) -> Result<(), OverLimit> {
        if !amount.is_empty() {
            let mut total = self.total.lock();
            *total = total.plus(amount).within(limit)?;
        }
        Ok(())
    }
}
