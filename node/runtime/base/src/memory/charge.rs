//! The ledger of a node as its users share it.

use super::budget::Budget;
use super::ledger::{Bounds, Class, Ledger};
use crate::config::Config;
use crate::metrics;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The memory of a node. Clones share it.
#[derive(Clone, Debug)]
pub struct NodeMemory(Arc<Mutex<Ledger>>);

impl NodeMemory {
    /// Creates the ledger of a node.
    #[must_use]
    pub fn new(config: &Config) -> Self {
        Self(Arc::new(Mutex::new(Budget::of_node(config).ledger())))
    }

    /// Creates a ledger that allows every class `bytes`, for work outside a node.
    #[must_use]
    pub fn with_limits(bytes: u64) -> Self {
        Self(Arc::new(Mutex::new(Ledger::new(u64::MAX, |_| Bounds { floor: 0, ceiling: bytes }))))
    }

    /// Starts a charge of nothing.
    #[must_use]
    pub fn charge(&self, class: Class) -> Charge {
        Charge { memory: self.clone(), class, bytes: AtomicU64::new(0) }
    }

    /// The most bytes that a class may hold now.
    #[must_use]
    pub fn limit(&self, class: Class) -> u64 {
        self.0.lock().limit(class)
    }

    /// The limit that a class has once the work in progress has ended.
    #[must_use]
    pub fn lasting_limit(&self, class: Class) -> u64 {
        self.0.lock().lasting_limit(class)
    }

    /// The limit of a class on a node that holds nothing else, at most.
    #[must_use]
    pub fn ceiling(&self, class: Class) -> u64 {
        self.0.lock().bounds(class).ceiling
    }

    /// The bytes that are charged to a class.
    #[must_use]
    pub fn held(&self, class: Class) -> u64 {
        self.0.lock().held(class)
    }

    /// Shows the charges as metrics.
    pub fn publish(&self) {
        let ledger = self.0.lock().clone();
        Class::ALL.into_iter().for_each(|class| metrics::set_memory_charged(class.name(), ledger.held(class)));
    }
}

/// Some memory of one class. Dropping it releases the memory.
#[derive(Debug)]
pub struct Charge {
    memory: NodeMemory,
    class: Class,
    /// Changes only under the lock of the ledger.
    bytes: AtomicU64,
}

impl Charge {
    /// The ledger that it is part of.
    #[must_use]
    pub fn memory(&self) -> &NodeMemory {
        &self.memory
    }

    /// Its size.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Sets it to `bytes` that are in use, whether or not they fit.
    pub fn set(&self, bytes: u64) {
        if self.bytes() != bytes {
            self.change(&mut self.memory.0.lock(), bytes);
        }
    }

    /// Sets it to `bytes` if that leaves `spare_bytes` of the limit of its class free. Returns whether it did.
    #[must_use]
    pub fn try_set(&self, bytes: u64, spare_bytes: u64) -> bool {
        let mut ledger = self.memory.0.lock();
        let fits = ledger.held(self.class) - self.bytes() + bytes + spare_bytes <= ledger.limit(self.class);
        if fits {
            self.change(&mut ledger, bytes);
        }
        fits
    }

    fn change(&self, ledger: &mut Ledger, bytes: u64) {
        ledger.set_held(self.class, ledger.held(self.class) - self.bytes.swap(bytes, Ordering::Relaxed) + bytes);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}
