//! Looks up host names with the resolver of the system, which occupies a thread until it has an answer.
//!
//! Names whose last lookup was slow have threads of their own, so a silent DNS zone does not delay other names. A name that gets no
//! thread has its last result.

use crate::ConnectError;
use model::lru::ByteLru;
use parking_lot::Mutex;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

/// Addresses of one host that are tried.
const ADDRESSES_MAX: usize = 8;
/// The threads for slow names, and those for all others.
const THREADS_MAX: usize = 32;
const SLOW: Duration = Duration::from_secs(1);
/// How long a name waits for a thread if it has a last result, and if it has none.
const WAIT_KNOWN: Duration = Duration::from_millis(250);
const WAIT_UNKNOWN: Duration = Duration::from_secs(1);
const RESULTS_BYTES_MAX: u64 = 8 << 20;
/// What a result costs in addition to its name.
const RESULT_BYTES: usize = 384;

/// The lookups of one user of connections, within a budget of threads.
#[derive(Debug)]
pub struct Lookups {
    threads: Arc<Semaphore>,
    slow_threads: Arc<Semaphore>,
    results: Mutex<ByteLru<String, Found>>,
}

#[derive(Clone, Debug)]
struct Found {
    /// Empty if the lookup has failed.
    addresses: Vec<SocketAddr>,
    is_slow: bool,
}

impl Default for Lookups {
    fn default() -> Self {
        let threads = || Arc::new(Semaphore::new(THREADS_MAX));
        Self { threads: threads(), slow_threads: threads(), results: Mutex::new(ByteLru::new(RESULTS_BYTES_MAX)) }
    }
}

impl Lookups {
    /// Returns the addresses that `ask` finds for `host`.
    pub(crate) async fn run(
        self: &Arc<Self>,
        host: &str,
        ask: impl FnOnce(&str) -> Vec<SocketAddr> + Send + 'static,
    ) -> Result<Vec<SocketAddr>, ConnectError> {
        let (own, host) = (Arc::clone(self), host.to_owned());
        let last = self.results.lock().get(&host).cloned();
        let threads = if last.as_ref().is_some_and(|last| last.is_slow) { &self.slow_threads } else { &self.threads };
        let wait = if last.is_some() { WAIT_KNOWN } else { WAIT_UNKNOWN };
        let Ok(Ok(permit)) = timeout(wait, Arc::clone(threads).acquire_owned()).await else {
            return last.map(|last| last.addresses).ok_or(ConnectError::LookupsBusy);
        };
        // The thread records the result, because the request may have timed out by then.
        let lookup = move || {
            let began = Instant::now();
            let addresses = ask(&host);
            let (found, bytes) = (Found { addresses: addresses.clone(), is_slow: began.elapsed() >= SLOW }, host.len() + RESULT_BYTES);
            own.results.lock().insert(host, found, bytes as u64);
            drop(permit);
            addresses
        };
        Ok(base::task::blocking(lookup).await.unwrap_or_default())
    }
}

/// Returns the first addresses of a name, with the port 0. Blocks.
pub(crate) fn ask_system(host: &str) -> Vec<SocketAddr> {
    (host, 0).to_socket_addrs().into_iter().flatten().take(ADDRESSES_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::RwLock;

    #[tokio::test]
    async fn silent_names_do_not_keep_others_from_being_resolved() {
        let lookups = Arc::<Lookups>::default();
        let address = |host: u8| vec![SocketAddr::from(([10, 0, 0, host], 0))];
        assert_eq!(lookups.run("good", move |_| address(1)).await, Ok(address(1)));
        // No lookup of a silent name ends while the test holds the lock.
        static SILENCE: RwLock<()> = RwLock::new(());
        let hang = |_: &str| {
            drop(SILENCE.read());
            Vec::new()
        };
        let names: Vec<String> = (0..THREADS_MAX).map(|number| format!("silent-{number}")).collect();
        for (is_first, new, good) in [(true, Err(ConnectError::LookupsBusy), address(1)), (false, Ok(address(3)), address(2))] {
            let silence = SILENCE.write();
            let others = async move |lookups: &Arc<Lookups>| {
                let good = lookups.run("good", move |_| address(2)).await;
                let new = lookups.run("new", move |_| address(3)).await;
                if is_first {
                    lookups.run("newer", |_| Vec::new()).await.unwrap_err();
                }
                drop(silence);
                (new, good)
            };
            let silent = futures::future::join_all(names.iter().map(|name| lookups.run(name, hang)));
            assert_eq!(futures::join!(silent, others(&lookups)).1, (new, Ok(good)));
        }
    }
}
