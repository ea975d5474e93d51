//! CPU and heap profiles in the pprof format. The binary supplies the [`Sampler`].

mod encode;
mod heap;
#[cfg(test)]
mod tests;

use model::Timestamp;
use std::io;
use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock, mpsc};
use std::time::Duration;
use tokio::sync::Mutex;

/// Samples per second of CPU time. It is not 100, so that it does not run in step with timers.
pub const CPU_HERTZ: i32 = 99;
pub(super) const CPU_SECONDS: RangeInclusive<u64> = 1..=api_types::PROFILE_SECONDS_MAX;
const STOP_CHECK: Duration = Duration::from_millis(250);

/// Why there is no profile.
#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
    /// The binary has no sampler.
    #[error("this binary was built without profilers; use a release or `make build`")]
    NotBuiltIn,
    /// The operator has replaced the allocator's options.
    #[error("heap sampling is off; unset MALLOC_CONF or add prof:true to it, and restart the node")]
    HeapSamplingOff,
    /// The sampler is not installed yet, or the node has been told to stop.
    #[error("the node is starting or stopping")]
    NotRunning,
    /// Only one runs at a time.
    #[error("another profile of this node is in progress")]
    Busy,
    /// The allocator's dump cannot be read.
    #[error("the allocator's heap dump is malformed at line {line}")]
    HeapDump {
        /// The first is 1.
        line: usize,
    },
    /// The sampler has failed.
    #[error("cannot take the profile: {0}")]
    Io(#[from] io::Error),
}

/// A call stack and its weight.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StackSample {
    /// Return addresses, the innermost first.
    pub addresses: Vec<usize>,
    /// The name of the thread, or empty.
    pub thread: String,
    /// The number of CPU samples or of allocations.
    pub count: i64,
    /// Their nanoseconds or bytes.
    pub amount: i64,
}

/// Samples the stacks of this process. Its methods block, and only one runs at a time.
pub trait Sampler: std::fmt::Debug + Send + Sync {
    /// Samples all threads at [`CPU_HERTZ`] until `wait` returns.
    ///
    /// # Errors
    /// See [`ProfileError`].
    fn cpu(&self, wait: &dyn Fn()) -> Result<Vec<StackSample>, ProfileError>;

    /// Returns the sampled live allocations in jemalloc's format `heap_v2`.
    ///
    /// # Errors
    /// See [`ProfileError`].
    fn heap(&self) -> Result<String, ProfileError>;

    /// Returns the name of the function of each return address, if it is known.
    fn functions(&self, addresses: &[usize]) -> Vec<Option<String>>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProfileKind {
    Cpu(Duration),
    Heap,
}

/// Takes the profiles of this node, one at a time.
#[derive(Debug, Default)]
pub struct Profiles(OnceLock<Option<SharedSampler>>);

type SharedSampler = Arc<Mutex<Box<dyn Sampler>>>;

impl Profiles {
    /// Sets the sampler of this binary, or records that it has none.
    pub fn install(&self, sampler: Option<Box<dyn Sampler>>) {
        self.0.get_or_init(|| sampler.map(|sampler| Arc::new(Mutex::new(sampler))));
    }

    /// Takes a profile, which does not delay a shutdown.
    pub(super) async fn take_until(
        &self,
        kind: ProfileKind,
        now_ms: Timestamp,
        is_stopping: impl Fn() -> bool,
    ) -> Result<Vec<u8>, ProfileError> {
        let mut taking = std::pin::pin!(self.take(kind, now_ms));
        while self.0.get().is_some() && !is_stopping() {
            if let Ok(profile) = tokio::time::timeout(STOP_CHECK, &mut taking).await {
                return profile;
            }
        }
        Err(ProfileError::NotRunning)
    }

    /// Returns a gzipped profile. Dropping the future ends the sampling, and the sampler stays locked until its thread is done.
    async fn take(&self, kind: ProfileKind, now_ms: Timestamp) -> Result<Vec<u8>, ProfileError> {
        let sampler = Arc::clone(self.0.get().and_then(Option::as_ref).ok_or(ProfileError::NotBuiltIn)?)
            .try_lock_owned()
            .map_err(|_| ProfileError::Busy)?;
        let (_caller, caller_gone) = mpsc::sync_channel::<()>(1);
        let work = move || -> Result<Vec<u8>, ProfileError> {
            let samples = match kind {
                ProfileKind::Cpu(duration) => sampler.cpu(&|| caller_gone.recv_timeout(duration).unwrap_or_default())?,
                ProfileKind::Heap => heap::parse(&sampler.heap()?)?,
            };
            Ok(encode::gzip(&encode::profile(kind, now_ms, &samples, &**sampler))?)
        };
        base::task::blocking(work).await.map_err(io::Error::other)?
    }
}
