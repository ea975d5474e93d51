//! Keeps accepted connections within the file descriptor limit.
//!
//! A listener has a fixed number of slots. When all are taken and another client connects, the connection that has been idle longest
//! is closed. If none is idle, the new client waits. A connection is idle when it has no request in progress and has moved no bytes for
//! a short time.

mod stream;

pub use stream::{Activity, RequestGuard, Tracked};

use crate::host::Listen;
use crate::metrics;
use model::descriptors::DescriptorBudget;
use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// The highest soft limit that a node asks for: the default of Linux's `fs.nr_open`.
const SOFT_LIMIT_MAX: u64 = 1 << 20;
/// How often a waiting client looks for an idle connection to replace.
const EVICTION_INTERVAL: Duration = Duration::from_millis(50);
/// How often a listener tries to accept while no descriptor is free.
const EXHAUSTED_INTERVAL: Duration = Duration::from_millis(50);

/// Raises the soft limit of open files to the hard limit, and logs a warning if the result is low.
pub fn raise_descriptor_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.unwrap_or(u64::MAX).min(SOFT_LIMIT_MAX);
    if current.is_some_and(|current| current < wanted)
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum })
    {
        tracing::warn!(%error, wanted, "cannot raise the limit of open files");
    }
    if let Some(limit) = getrlimit(Resource::Nofile).current.filter(|limit| *limit < DescriptorBudget::FULL_LIMIT) {
        let DescriptorBudget { http_connections, rpc_connections, .. } = budget();
        let recommended = DescriptorBudget::FULL_LIMIT;
        tracing::warn!(limit, recommended, http_connections, rpc_connections, "the limit of open files restricts connections");
    }
}

/// Returns the division of this process's current limit of open files.
#[must_use]
pub fn budget() -> DescriptorBudget {
    DescriptorBudget::of(getrlimit(Resource::Nofile).current)
}

/// Whether the process or the system has no free file descriptor now. Does not wait for a disk.
#[must_use]
pub fn are_descriptors_exhausted() -> bool {
    std::fs::File::open("/dev/null").is_err_and(|error| is_exhaustion(&error))
}

fn is_exhaustion(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

/// The connections for HTTP clients and for scrapes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HttpBudget {
    /// Accepted connections on the HTTP port.
    pub incoming: usize,
    /// Connections to scrape targets and discovery servers.
    pub scrapes: usize,
}

impl HttpBudget {
    /// Divides this process's current limit of open files.
    #[must_use]
    pub fn current(config: &crate::config::Config) -> Self {
        let limit = getrlimit(Resource::Nofile).current;
        if config.scrape.has_files() { Self::shared(limit) } else { Self { incoming: budget().http_connections.into(), scrapes: 0 } }
    }

    /// Gives each use half of what storage and RPC leave, up to the maximum of the HTTP port.
    fn shared(limit: Option<u64>) -> Self {
        let unused = limit.unwrap_or(u64::MAX).saturating_sub(DescriptorBudget::FULL_LIMIT);
        let http = usize::from(DescriptorBudget::of(limit).http_connections);
        let half = http.midpoint(usize::try_from(unused).unwrap_or(usize::MAX)).clamp(1, http);
        Self { incoming: half, scrapes: half }
    }
}

/// A listener with a bound on its open connections.
#[derive(Debug)]
pub struct Bounded<L: Listen> {
    inner: L,
    table: Arc<Table>,
    slots: Arc<Semaphore>,
    /// How long a connection that has sent something must be quiet to count as idle.
    idle_after: Duration,
    /// The accepted connection that has no slot yet. It is kept here so that `accept` can be cancelled.
    waiting: tokio::sync::Mutex<Option<(L::Stream, SocketAddr)>>,
}

/// The open connections of one listener.
#[derive(Debug)]
struct Table {
    listener: &'static str,
    open: Mutex<BTreeMap<u64, Arc<Activity>>>,
    next_id: AtomicU64,
}

/// A connection's entry in the table; dropping it frees the slot.
#[derive(Debug)]
struct Slot {
    table: Arc<Table>,
    id: u64,
    _permit: OwnedSemaphorePermit,
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut open = self.table.open.lock();
        open.remove(&self.id);
        metrics::set_open_connections(self.table.listener, open.len());
    }
}

impl<L: Listen> Bounded<L> {
    /// Bounds the HTTP listener. The server must report requests with [`Activity::begin_request`].
    pub fn web(inner: L, connections: usize) -> Self {
        Self::new(inner, "web", connections, Duration::from_secs(1))
    }

    /// Bounds the RPC listener. Live nodes exchange a keep-alive at least every five seconds, so their connections are never idle.
    pub fn rpc(inner: L, connections: usize) -> Self {
        Self::new(inner, "rpc", connections, Duration::from_secs(10))
    }

    fn new(inner: L, listener: &'static str, connections: usize, idle_after: Duration) -> Self {
        metrics::set_connections_limit(listener, connections);
        Self {
            inner,
            table: Arc::new(Table { listener, open: Mutex::default(), next_id: AtomicU64::new(0) }),
            slots: Arc::new(Semaphore::new(connections.min(Semaphore::MAX_PERMITS))),
            idle_after,
            waiting: tokio::sync::Mutex::default(),
        }
    }

    async fn free_slot(&self) -> io::Result<OwnedSemaphorePermit> {
        loop {
            if self.slots.available_permits() == 0 {
                self.evict_longest_idle();
            }
            if let Ok(permit) = tokio::time::timeout(EVICTION_INTERVAL, Arc::clone(&self.slots).acquire_owned()).await {
                return permit.map_err(io::Error::other);
            }
        }
    }

    /// Takes time linear in the number of open connections; it runs only while the listener is full.
    fn evict_longest_idle(&self) {
        let (now, open) = (Instant::now(), self.table.open.lock());
        let idle = open.values().filter_map(|activity| Some((activity.idle_since(now, self.idle_after)?, activity)));
        if let Some((_, activity)) = idle.min_by_key(|(since, _)| *since) {
            activity.evict();
        }
    }

    fn register(&self, stream: L::Stream, permit: OwnedSemaphorePermit) -> Tracked<L::Stream> {
        let (id, activity) = (self.table.next_id.fetch_add(1, Ordering::Relaxed), Arc::new(Activity::new()));
        let mut open = self.table.open.lock();
        open.insert(id, Arc::clone(&activity));
        metrics::set_open_connections(self.table.listener, open.len());
        Tracked::new(stream, activity, Slot { table: Arc::clone(&self.table), id, _permit: permit })
    }
}

impl<L: Listen> Listen for Bounded<L> {
    type Stream = Tracked<L::Stream>;

    /// Cancellation loses no connection.
    async fn accept(&self) -> io::Result<(Self::Stream, SocketAddr)> {
        let mut waiting = self.waiting.lock().await;
        while waiting.is_none() {
            match self.inner.accept().await {
                // The client stays in the backlog. The node reports the lack of descriptors once, and not for each attempt.
                Err(error) if is_exhaustion(&error) => tokio::time::sleep(EXHAUSTED_INTERVAL).await,
                accepted => *waiting = Some(accepted?),
            }
        }
        let permit = self.free_slot().await?;
        let (stream, peer) = waiting.take().expect("stored above, under the same lock");
        Ok((self.register(stream, permit), peer))
    }

    fn limit_stalls(&self) -> io::Result<()> {
        self.inner.limit_stalls()
    }
}

#[cfg(test)]
mod tests;
