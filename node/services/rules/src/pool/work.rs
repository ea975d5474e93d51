//! Bounds the temporary memory of large pieces of work. Small ones never wait, so a flood does not delay an ordinary page.

use base::memory::{Charge, Class, NodeMemory};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const PERMIT_BYTES: usize = 1 << 10;

/// Admits large work in the order of its arrival, while it fits. Work that exceeds the capacity runs alone.
#[derive(Debug)]
pub struct WorkQueue {
    permits: Arc<Semaphore>,
    capacity: u32,
    small_bytes: usize,
    memory: NodeMemory,
}

/// The permission to allocate. Its holder must not wait for another turn in the same queue.
#[derive(Debug, Default)]
pub struct WorkTurn(Option<(OwnedSemaphorePermit, Charge)>);

impl WorkQueue {
    pub(super) fn new(capacity_bytes: usize, small_bytes: usize, memory: NodeMemory) -> Self {
        let capacity = u32::try_from(capacity_bytes / PERMIT_BYTES).unwrap_or(u32::MAX);
        Self { permits: Arc::new(Semaphore::new(capacity as usize)), capacity, small_bytes, memory }
    }

    /// Waits until work of about `bytes` may begin. Dropping the future leaves the queue.
    pub async fn enter(&self, bytes: usize) -> WorkTurn {
        let Some(count) = self.permits_for(bytes) else { return WorkTurn(None) };
        WorkTurn(Arc::clone(&self.permits).acquire_many_owned(count).await.ok().map(|permit| self.charged(permit)))
    }

    /// As [`Self::enter`], if that would not wait.
    pub(crate) fn try_enter(&self, bytes: usize) -> Option<WorkTurn> {
        let Some(count) = self.permits_for(bytes) else { return Some(WorkTurn(None)) };
        Arc::clone(&self.permits).try_acquire_many_owned(count).ok().map(|permit| WorkTurn(Some(self.charged(permit))))
    }

    /// Reads yield to the charge, so a page never waits for them.
    fn charged(&self, permit: OwnedSemaphorePermit) -> (OwnedSemaphorePermit, Charge) {
        let charge = self.memory.charge(Class::AlertWork);
        charge.set((permit.num_permits() * PERMIT_BYTES) as u64);
        (permit, charge)
    }

    fn permits_for(&self, bytes: usize) -> Option<u32> {
        (bytes > self.small_bytes).then(|| u32::try_from(bytes / PERMIT_BYTES).unwrap_or(u32::MAX).min(self.capacity))
    }
}

impl WorkTurn {
    /// Whether the work counts against the capacity.
    #[must_use]
    pub fn is_large(&self) -> bool {
        self.0.is_some()
    }

    /// Gives back all but `bytes`.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        if let Some((permit, charge)) = &mut self.0 {
            drop(permit.split(permit.num_permits().saturating_sub(bytes / PERMIT_BYTES)));
            charge.set((permit.num_permits() * PERMIT_BYTES) as u64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn c16_large_work_takes_turns_and_small_work_never_waits() {
        let memory = NodeMemory::with_limits(0);
        let queue = WorkQueue::new(10 << 20, 1 << 20, memory.clone());
        let mut oversized = queue.enter(100 << 20).await;
        assert!(queue.try_enter(2 << 20).is_none());
        assert!(!queue.enter(1 << 20).await.is_large());
        oversized.shrink_to(7 << 20);
        assert_eq!(memory.held(Class::AlertWork), 7 << 20);
        assert!(queue.try_enter(4 << 20).is_none() && queue.try_enter(3 << 20).is_some());
        drop(oversized);
        assert!(queue.try_enter(10 << 20).is_some());
    }
}
