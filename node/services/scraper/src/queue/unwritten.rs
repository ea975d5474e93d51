//! The timestamps of the scrapes that wait anywhere in the queue.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A workspace and a slot.
type SlotKey = (Arc<str>, i64);

/// How often each slot is held. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct UnwrittenSlots(Arc<Mutex<BTreeMap<SlotKey, usize>>>);

/// A slot that counts as unwritten until this is dropped.
#[derive(Debug)]
pub(crate) struct UnwrittenSlot {
    all: UnwrittenSlots,
    key: SlotKey,
}

impl UnwrittenSlots {
    pub(crate) fn add(&self, workspace: &str, slot_ms: i64) -> UnwrittenSlot {
        let key: SlotKey = (workspace.into(), slot_ms);
        *self.0.lock().entry(key.clone()).or_default() += 1;
        UnwrittenSlot { all: self.clone(), key }
    }

    pub(crate) fn oldest_ms(&self, workspace: &str) -> Option<i64> {
        let workspace: Arc<str> = workspace.into();
        self.0.lock().range((Arc::clone(&workspace), i64::MIN)..=(workspace, i64::MAX)).next().map(|((_, slot_ms), _)| *slot_ms)
    }
}

impl UnwrittenSlot {
    pub(super) fn time_ms(&self) -> i64 {
        self.key.1
    }
}

impl Drop for UnwrittenSlot {
    fn drop(&mut self) {
        let mut all = self.all.0.lock();
        match all.get_mut(&self.key) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(all.remove(&self.key)),
        }
    }
}
