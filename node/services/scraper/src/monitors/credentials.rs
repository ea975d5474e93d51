//! The keys of Secrets and ConfigMaps that monitors refer to.
//!
//! Each object is read by name and then polled. That needs only the permission `get`, and the node keeps no other key.

use super::problem;
use crate::ScraperHandle;
use crate::definitions::Problem;
use crate::discovery::kubernetes::{self, KubernetesError};
use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use http_config::Secret;
use k8s_openapi::api::core::v1 as core;
use kube::Api;
use scrape_config::discovery::KubernetesApi;
use scrape_config::monitor::{MONITOR_BYTES_MAX, Store};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The interval at which an object is read again.
pub(super) const REFRESH: Duration = Duration::from_secs(30);
/// The same for an object that could not be read or lacks a key.
pub(super) const RETRY: Duration = Duration::from_secs(5);
/// The longest time for which reads delay a change of the monitors. The unfinished ones come first in the next round.
const ROUND: Duration = Duration::from_secs(10);
const READS_MAX: usize = 8;
/// The most keys of a workspace.
pub(super) const KEYS_MAX: usize = 2000;
/// The largest size of their values.
const BYTES_MAX: usize = 16 << 20;

/// A Secret or ConfigMap.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Location {
    pub(super) source: String,
    pub(super) namespace: String,
    pub(super) store: Store,
    pub(super) name: String,
}

/// Why a key has no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ReadError {
    #[error("the object does not exist")]
    NoObject,
    #[error("the object has no such key")]
    NoKey,
    #[error("the account of the source may not read it")]
    Forbidden,
    #[error("it is not UTF-8 text")]
    NotText,
    #[error("a value may have {MONITOR_BYTES_MAX} bytes, and those of a workspace {BYTES_MAX}")]
    TooLarge,
    #[error("the monitors of a workspace may refer to {KEYS_MAX} keys")]
    TooMany,
    /// The only error that says nothing about the object.
    #[error("the request to the API server failed: {cause}")]
    Unreachable { cause: String },
}

pub(super) type Data = BTreeMap<String, Vec<u8>>;
pub(super) type Read = BoxFuture<'static, Result<Data, ReadError>>;
type Values = BTreeMap<String, Result<Secret, ReadError>>;

#[derive(Clone, Debug)]
struct Cached {
    values: Arc<Values>,
    /// `None` for an object that has a key that was never read.
    due: Option<Instant>,
    /// Why the values may be out of date.
    failure: Option<ReadError>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Credentials {
    cached: BTreeMap<Location, Cached>,
}

impl Credentials {
    pub(super) fn get(&self, location: &Location, key: &str) -> Result<Secret, ReadError> {
        self.cached.get(location).and_then(|cached| cached.values.get(key)).cloned().unwrap_or(Err(ReadError::TooMany))
    }

    /// Returns the time until the next read is due.
    pub(super) fn next_read(&self) -> Option<Duration> {
        let now = Instant::now();
        self.cached.values().map(|cached| cached.due.map_or(RETRY, |due| due.saturating_duration_since(now))).min()
    }

    /// Returns the pause before the next round. Without a complete list no credentials are read, so they may stay due.
    pub(super) fn next_round(&self) -> Option<Duration> {
        self.next_read().map(|pause| pause.max(RETRY))
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = Problem> {
        self.cached.iter().filter_map(|(Location { store, namespace, name, .. }, cached)| {
            Some(problem(format!("{store:?} {namespace}/{name}"), cached.failure.as_ref()?))
        })
    }

    /// Keeps exactly the `wanted` keys, and reads the objects that are due. Returns the objects whose keys or values have changed.
    pub(super) async fn refresh(
        &mut self,
        wanted: BTreeMap<Location, BTreeSet<String>>,
        read: impl Fn(Location) -> Read,
    ) -> BTreeSet<Location> {
        let before = std::mem::take(&mut self.cached);
        let no_answer = ReadError::Unreachable { cause: format!("no answer within {ROUND:?}") };
        for (location, keys) in wanted {
            let old = before.get(&location);
            let value = |key: &String| old.and_then(|old| old.values.get(key));
            let due = old.and_then(|old| old.due).filter(|_| keys.iter().all(|key| value(key).is_some()));
            let values = keys.iter().map(|key| (key.clone(), value(key).cloned().unwrap_or_else(|| Err(no_answer.clone())))).collect();
            self.cached.insert(location, Cached { values: Arc::new(values), due, failure: old.and_then(|old| old.failure.clone()) });
        }
        // Reads that are nearly due join this round, so that the rounds do not multiply.
        let soon = Some(Instant::now() + RETRY / 2);
        let mut due: Vec<_> =
            self.cached.iter().filter(|(_, cached)| cached.due <= soon).map(|(at, cached)| (cached.due, at.clone())).collect();
        due.sort();
        let mut unfinished: BTreeSet<Location> = due.iter().map(|(_, location)| location.clone()).collect();
        let reads: Vec<BoxFuture<'static, _>> =
            due.into_iter().map(|(_, location)| read(location.clone()).map(|result| (location, result)).boxed()).collect();
        let mut results = stream::iter(reads).buffer_unordered(READS_MAX).take_until(tokio::time::sleep(ROUND)).boxed();
        while let Some((location, result)) = results.next().await {
            unfinished.remove(&location);
            self.record(&location, &result);
        }
        for (_, cached) in self.cached.iter_mut().filter(|(location, _)| unfinished.contains(location)) {
            (cached.due, cached.failure) = (None, Some(no_answer.clone()));
        }
        let is_same = |location: &Location| before.get(location).map(|old| &old.values) == self.cached.get(location).map(|new| &new.values);
        before.keys().chain(self.cached.keys()).filter(|location| !is_same(location)).cloned().collect()
    }

    fn record(&mut self, location: &Location, result: &Result<Data, ReadError>) {
        let others = self.cached.iter().filter(|(other, _)| *other != location).flat_map(|(_, cached)| cached.values.values());
        let mut free = BYTES_MAX.saturating_sub(others.flatten().map(|value| value.expose().len()).sum());
        let Some(cached) = self.cached.get_mut(location) else { return };
        cached.failure = result.as_ref().err().filter(|error| matches!(error, ReadError::Unreachable { .. })).cloned();
        for (key, value) in Arc::make_mut(&mut cached.values) {
            if cached.failure.is_none() || matches!(value, Err(ReadError::Unreachable { .. })) {
                *value = result.as_ref().map_err(Clone::clone).and_then(|data| text(data.get(key), &mut free));
            }
        }
        let is_complete = cached.failure.is_none() && cached.values.values().all(Result::is_ok);
        cached.due = Some(Instant::now() + if is_complete { REFRESH } else { RETRY });
    }
}

fn text(bytes: Option<&Vec<u8>>, free: &mut usize) -> Result<Secret, ReadError> {
    let text = std::str::from_utf8(bytes.ok_or(ReadError::NoKey)?).map_err(|_| ReadError::NotText)?;
    *free = free.checked_sub(text.len()).filter(|_| text.len() <= MONITOR_BYTES_MAX).ok_or(ReadError::TooLarge)?;
    Ok(Secret::from(text.to_owned()))
}

/// Returns a function that reads a Secret or ConfigMap with the account of its source. `apis` has the API of each source.
pub(super) fn reader(node: &Arc<ScraperHandle>, apis: BTreeMap<String, KubernetesApi>) -> impl Fn(Location) -> Read + use<> {
    let node = Arc::clone(node);
    move |location| read(Arc::clone(&node), apis.get(&location.source).cloned(), location).boxed()
}

async fn read(node: Arc<ScraperHandle>, api: Option<KubernetesApi>, location: Location) -> Result<Data, ReadError> {
    let Location { namespace, store, name, .. } = location;
    let client = kubernetes::client(&node, &api.ok_or(ReadError::NoObject)?).await;
    let client = client.map_err(|error| ReadError::Unreachable { cause: error.to_string() })?;
    let data = match store {
        Store::Secret => (Api::<core::Secret>::namespaced(client, &namespace).get(&name).await)
            .map(|secret| secret.data.into_iter().flatten().map(|(key, value)| (key, value.0)).collect()),
        Store::ConfigMap => (Api::<core::ConfigMap>::namespaced(client, &namespace).get(&name).await)
            .map(|map| map.data.into_iter().flatten().map(|(key, value)| (key, value.into_bytes())).collect()),
    };
    data.map_err(|error| match error {
        kube::Error::Api(status) if status.code == 404 => ReadError::NoObject,
        kube::Error::Api(status) if status.code == 403 => ReadError::Forbidden,
        // The error itself can quote the output of a credential plugin.
        error => ReadError::Unreachable { cause: KubernetesError::from_request("secrets and configmaps", &error).to_string() },
    })
}
