//! The handle that the functions of this crate take.

use crate::loads::Loads;
use limits::LimitsHandle;
use parking_lot::Mutex;
use std::ops::Deref;
use std::sync::Arc;

/// The state of this layer, and the layers below it. Dereferences to [`LimitsHandle`].
#[derive(Debug)]
pub struct ControlHandle {
    limits: Arc<LimitsHandle>,
    loads: Mutex<Loads>,
}

impl ControlHandle {
    /// Creates the layer. Starts no task.
    #[must_use]
    pub fn new(limits: Arc<LimitsHandle>) -> Self {
        Self { limits, loads: Mutex::default() }
    }

    /// The limits layer.
    #[must_use]
    pub fn limits(&self) -> &Arc<LimitsHandle> {
        &self.limits
    }

    /// What shards have to do, while this node leads the meta group.
    #[must_use]
    pub fn loads(&self) -> &Mutex<Loads> {
        &self.loads
    }
}

impl Deref for ControlHandle {
    type Target = LimitsHandle;

    fn deref(&self) -> &LimitsHandle {
        &self.limits
    }
}
