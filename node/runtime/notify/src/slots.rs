//! Limits concurrent deliveries. Workspaces share no slots, so a slow receiver delays no other workspace.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Concurrent deliveries of one workspace.
const WORKSPACE_SLOTS: usize = 256;
/// Concurrent deliveries of one workspace to one server, so that a server that hangs leaves slots for the others.
pub(crate) const SERVER_SLOTS: usize = 64;

/// Semaphores by workspace and server. The empty server stands for the whole workspace. A semaphore exists while it is in use.
#[derive(Default)]
pub(crate) struct Slots(Mutex<BTreeMap<(String, String), Weak<Semaphore>>>);

impl Slots {
    /// Waits for a slot, which is held until the result is dropped.
    pub(crate) async fn acquire(&self, workspace: &str, server: &str) -> [Option<OwnedSemaphorePermit>; 2] {
        let of_server = self.semaphore(workspace, server, SERVER_SLOTS).acquire_owned().await.ok();
        [of_server, self.semaphore(workspace, "", WORKSPACE_SLOTS).acquire_owned().await.ok()]
    }

    fn semaphore(&self, workspace: &str, server: &str, slots: usize) -> Arc<Semaphore> {
        let key = (workspace.to_owned(), server.to_owned());
        let mut semaphores = self.0.lock();
        semaphores.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            semaphores.retain(|_, semaphore| semaphore.strong_count() > 0);
            let semaphore = Arc::new(Semaphore::new(slots));
            semaphores.insert(key, Arc::downgrade(&semaphore));
            semaphore
        })
    }
}
