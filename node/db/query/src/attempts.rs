//! The query slots and the memory of one request, across its attempts.
//!
//! A request takes a slot for large queries, a query slot and memory, in this order. It never waits for one while it holds a later one.
//! A request that downloads from the cold store holds neither slot. A query takes a slot for cold queries instead, and rules and streams
//! have their own limits.

use crate::QueryHandle;
use crate::active::Active;
use crate::admit::Place;
use crate::engine::QueryError;
use crate::federation::Federation;
use crate::frontend;
use parking_lot::Mutex;
use std::time::Duration;
use storage::read::downloads::Downloaded;
use storage::read::fragment_service::ReadError;
use storage::read::memory::{Admission, Claim};
use tokio::time::Instant;

/// From this attempt on, a query no longer gives its memory to younger rules.
const ATTEMPTS_BEHIND_RULES: u32 = 5;

/// What kind of request it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    Query,
    /// Goes first for slots and memory, and has a larger part of the reserve.
    Rule {
        /// Without this, a rule that needs the cold store fails with [`ReadError::NeedsDownload`].
        may_download: bool,
    },
    /// A streamed remote read, which has a stream slot.
    Stream,
}

impl Class {
    pub(crate) fn is_rule(self) -> bool {
        matches!(self, Self::Rule { .. })
    }
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Attempts {
    class: Class,
    admission: Admission,
    slot: Mutex<Option<Place>>,
    large_slot: Option<Place>,
    cold_slot: Option<Place>,
    queued: Duration,
    started: u32,
}

impl Attempts {
    pub(crate) fn new(node: &QueryHandle, class: Class) -> Self {
        let admission = node.storage().admit_read(class.is_rule());
        Self { class, admission, slot: Mutex::default(), large_slot: None, cold_slot: None, queued: Duration::ZERO, started: 0 }
    }

    /// Waits until the next attempt may run. The caller must have dropped the previous claim.
    pub(crate) async fn next(
        &mut self,
        node: &QueryHandle,
        workspaces: &Federation,
        active: &Active,
        deadline: Instant,
    ) -> Result<Claim, QueryError> {
        let began = Instant::now();
        active.waits();
        self.started += 1;
        // No request lives longer than the timeout, so this one becomes older than all others that were not moved ahead.
        if self.started == if self.class.is_rule() { 1 } else { ATTEMPTS_BEHIND_RULES } {
            self.admission.move_ahead(node.cluster().config().query.timeout);
        }
        if self.admission.downloads().is_allowed() {
            (*self.slot.get_mut(), self.large_slot) = (None, None);
            if self.class == (Class::Rule { may_download: false }) {
                return Err(ReadError::NeedsDownload.into());
            }
            if self.class == Class::Query && self.cold_slot.is_none() {
                self.cold_slot = Some(frontend::wait_for_extra_slot(node.cold_slots(), workspaces, active, deadline).await?);
            }
        } else {
            if self.class == Class::Query && self.admission.is_large() && self.large_slot.is_none() {
                // Otherwise large queries that wait for memory could take all slots, and small ones would wait behind them.
                self.release_slot();
                self.large_slot = Some(frontend::wait_for_extra_slot(node.large_slots(), workspaces, active, deadline).await?);
            }
            if self.slot.get_mut().is_none() {
                let slot = frontend::wait(node, workspaces, self.class, active, deadline).await?;
                *self.slot.get_mut() = Some(slot);
            }
        }
        let claim = tokio::select! {
            biased;
            () = active.handle().cancelled() => return Err(QueryError::QueueCancelled),
            claim = self.admission.claim(deadline) => claim?,
        };
        active.runs();
        self.queued += began.elapsed();
        Ok(claim)
    }

    /// The time spent waiting for slots and memory.
    pub(crate) fn queued(&self) -> Duration {
        self.queued
    }

    /// What all attempts have read from the cold store.
    pub(crate) fn downloaded(&self) -> Downloaded {
        self.admission.downloads().total()
    }

    /// Frees the query slot.
    pub(crate) fn release_slot(&self) {
        *self.slot.lock() = None;
    }

    /// Frees the slots.
    pub(crate) fn finish(&mut self, node: &QueryHandle, workspaces: &Federation) {
        (self.large_slot, self.cold_slot) = (None, None);
        if let Some(slot) = self.slot.get_mut().take() {
            frontend::give_back(node, workspaces, slot);
        }
    }
}
