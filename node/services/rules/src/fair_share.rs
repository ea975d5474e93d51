//! Shares the time for executing templates between workspaces.
//!
//! A free slot goes to the waiting workspace that has used the least time. A workspace earns no credit while it is idle, and never holds
//! all slots. At most one piece of work waits for each rule group or notification, so their limits bound the queue.

use base::compute::cores;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// A fair queue for a fixed number of slots. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct FairShare(Arc<Mutex<Queue>>);

#[derive(Debug)]
struct Queue {
    free: usize,
    per_workspace: usize,
    /// The highest used time at which a workspace was given a slot. A workspace that was idle starts from here.
    virtual_time: Duration,
    accounts: BTreeMap<String, Account>,
}

#[derive(Debug, Default)]
struct Account {
    used: Duration,
    running: usize,
    waiting: VecDeque<oneshot::Sender<Slot>>,
}

/// A slot in use. Dropping it charges the workspace for the time that it was held.
#[derive(Debug)]
pub struct Slot {
    share: FairShare,
    workspace: String,
    began: Instant,
}

impl FairShare {
    /// Returns a queue with one slot for each core, and at least two.
    pub(crate) fn for_cores() -> Self {
        Self::new(cores().max(2))
    }

    fn new(slots: usize) -> Self {
        Self(Arc::new(Mutex::new(Queue { free: slots, per_workspace: slots - 1, virtual_time: Duration::ZERO, accounts: BTreeMap::new() })))
    }

    /// Waits for a slot. Move it into the work, which may outlive its caller.
    pub(crate) async fn acquire(&self, workspace: &str) -> Option<Slot> {
        let (sender, receiver) = oneshot::channel();
        {
            let mut queue = self.0.lock();
            let used = queue.virtual_time;
            let account = queue.accounts.entry(workspace.to_owned()).or_insert_with(|| Account { used, ..Account::default() });
            account.waiting.push_back(sender);
        }
        self.dispatch();
        receiver.await.ok()
    }

    fn dispatch(&self) {
        loop {
            let Some((workspace, waiter)) = self.0.lock().take_next() else { return };
            // If the waiter has just gone, the slot is dropped and so freed again.
            let _ = waiter.send(Slot { share: self.clone(), workspace, began: Instant::now() });
        }
    }
}

impl Queue {
    fn take_next(&mut self) -> Option<(String, oneshot::Sender<Slot>)> {
        self.accounts.values_mut().for_each(|account| while account.waiting.pop_front_if(|waiter| waiter.is_closed()).is_some() {});
        let is_busy = |account: &Account| account.running > 0 || !account.waiting.is_empty();
        let is_any_busy = self.accounts.values().any(is_busy);
        self.accounts.retain(|_, account| is_busy(account) || (is_any_busy && account.used > self.virtual_time));
        let ready = self.accounts.iter_mut().filter(|(_, account)| !account.waiting.is_empty() && account.running < self.per_workspace);
        let (workspace, account) = ready.min_by_key(|(_, account)| (account.used, account.running)).filter(|_| self.free > 0)?;
        let waiter = account.waiting.pop_front()?;
        account.running += 1;
        self.free -= 1;
        self.virtual_time = self.virtual_time.max(account.used);
        Some((workspace.clone(), waiter))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        {
            let mut queue = self.share.0.lock();
            queue.free += 1;
            if let Some(account) = queue.accounts.get_mut(&self.workspace) {
                account.running -= 1;
                account.used += self.began.elapsed();
            }
        }
        self.share.dispatch();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::future::join_all;
    use tokio::time::sleep;

    /// Runs `count` pieces of work of `millis` each, all queued at once. Returns when the last has ended.
    async fn work(share: &FairShare, workspace: &str, count: usize, millis: u64) -> Duration {
        let began = Instant::now();
        let one = async || {
            let _slot = share.acquire(workspace).await;
            sleep(Duration::from_millis(millis)).await;
        };
        join_all((0..count).map(|_| one())).await;
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn cheap_work_does_not_wait_for_the_queues_of_other_workspaces() {
        let share = FairShare::new(2);
        let later = async {
            sleep(Duration::from_millis(20_100)).await;
            work(&share, "cheap", 50, 10).await
        };
        let (a, b, cheap) = tokio::join!(work(&share, "a", 100, 1000), work(&share, "b", 100, 1000), later);
        assert!(cheap < Duration::from_secs(3), "{cheap:?}");
        assert!(a.abs_diff(b) < Duration::from_secs(2), "{a:?}, {b:?}");
        assert!(share.0.lock().accounts.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn one_workspace_leaves_a_slot_and_a_cancelled_wait_takes_none() {
        let share = FairShare::new(2);
        let held = share.acquire("a").await;
        assert!(tokio::time::timeout(Duration::from_secs(1), share.acquire("a")).await.is_err());
        assert!(share.acquire("b").await.is_some());
        drop(held);
        assert_eq!(share.0.lock().free, 2);
    }
}
