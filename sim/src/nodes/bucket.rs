//! An object store in memory, with latency, outages, lost answers and changes that arrive after their sender has given up.

use crate::interposed::elapsed;
use crate::random::Random;
use crate::watch::Watch;
use async_trait::async_trait;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use model::StoreId;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, ObjectStoreExt, PutMultipartOptions,
    PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// How long a node waits for an answer.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The latest arrival of a request, in milliseconds.
const LATE_MS_MAX: u64 = 3000;

/// Writes of day objects in a hundred that a flaky store acknowledges and forgets. Only reading an upload back reveals that.
const FORGOTTEN_PERCENT: u64 = 8;

/// What happens to one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Answered,
    /// It fails and has no effect.
    Refused,
    /// It has no effect and no answer.
    Dropped,
    /// It takes effect, and its sender gets an error.
    AnswerLost,
    /// It takes effect up to a second after its sender has given up.
    Late,
}

const FAILURES: [Fate; 5] = [Fate::Refused, Fate::Refused, Fate::Dropped, Fate::AnswerLost, Fate::Late];

/// What happens to every read of one object.
#[derive(Clone, Copy, Debug)]
pub enum ObjectFault {
    /// It fails as S3 does for an object in Glacier.
    Archived,
    /// It gets no answer.
    Hanging,
}

/// How the whole store fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreFault {
    /// Every request gets `NoSuchBucket`.
    MissingBucket,
    /// A gateway answers every request with its own 404.
    Gateway,
    /// The same, but listings pass.
    GatewayOfObjects,
    /// Every request gets 403.
    Denied,
    /// Every request gets `SlowDown`.
    Throttled,
    /// No request is answered.
    Silent,
}

impl StoreFault {
    /// All of them.
    pub const ALL: [Self; 6] = [Self::MissingBucket, Self::Gateway, Self::GatewayOfObjects, Self::Denied, Self::Throttled, Self::Silent];
}

#[derive(Debug)]
struct Outage {
    until: Duration,
    /// `None` for all nodes.
    node: Option<StoreId>,
    fate: Fate,
}

/// A write, or without contents a delete. It arrives even if its sender has crashed.
#[derive(Debug)]
struct Change {
    at: Duration,
    path: Path,
    contents: Option<PutPayload>,
}

#[derive(Debug)]
struct State {
    random: Random,
    latency_ms_max: u64,
    /// Requests in a hundred that fail outside of outages.
    failing_percent: u64,
    outages: Vec<Outage>,
    under_way: Vec<Change>,
    faulty: Option<(Path, ObjectFault)>,
    fault: Option<StoreFault>,
}

/// The store that all nodes share.
#[derive(Debug)]
pub(super) struct Bucket {
    objects: InMemory,
    state: Mutex<State>,
    watch: Watch,
}

impl Bucket {
    pub(super) fn new(seed: u64, watch: Watch) -> Arc<Self> {
        let mut random = Random::new(seed, "bucket");
        let latency_ms_max = random.within(5..=80);
        let state =
            State { random, latency_ms_max, failing_percent: 0, outages: Vec::new(), under_way: Vec::new(), faulty: None, fault: None };
        Arc::new(Self { objects: InMemory::new(), state: Mutex::new(state), watch })
    }

    /// The store as one node reaches it.
    pub(super) fn connect(self: Arc<Self>, node: StoreId) -> objects::Store {
        objects::Store::simulated("cold", Arc::new(Connection { bucket: self, node }), TIMEOUT)
    }

    /// Starts or ends the failures of single requests. Either ends all outages.
    pub(super) fn set_flaky(&self, is_flaky: bool) {
        let mut state = self.state.lock();
        state.failing_percent = if is_flaky { state.random.within(1..=12) } else { 0 };
        state.outages.clear();
    }

    /// Fails all requests of one of `nodes`, or of all, for a while. Returns whether an outage began.
    pub(super) fn begin_outage(&self, nodes: u64, random: &mut Random) -> bool {
        let node = random.chance(40).then(|| StoreId(random.within(1..=nodes)));
        let Some(fate) = random.pick(&FAILURES).copied() else { return false };
        let (now, mut state) = (elapsed(), self.state.lock());
        state.outages.retain(|outage| now < outage.until);
        state.outages.push(Outage { until: now + random.millis(200, 4000), node, fate });
        true
    }

    /// Makes one object faulty, or none.
    pub(super) fn set_faulty(&self, faulty: Option<(&str, ObjectFault)>) {
        self.state.lock().faulty = faulty.map(|(name, fault)| (Path::from(name), fault));
    }

    /// Makes the whole store fail, or ends that.
    pub(super) fn set_fault(&self, fault: Option<StoreFault>) {
        self.state.lock().fault = fault;
    }

    /// Carries out the changes that have arrived. Returns whether there were any.
    pub(super) fn deliver(&self) -> bool {
        let now = elapsed();
        let arrived: Vec<Change> = self.state.lock().under_way.extract_if(.., |change| change.at <= now).collect();
        for Change { path, contents, .. } in &arrived {
            let size = contents.as_ref().map(PutPayload::content_length);
            self.watch.with(|watcher| watcher.trace.line(|| format!("object {path} now has {size:?} bytes")));
            let done = match contents {
                Some(contents) => self.objects.put(path, contents.clone()).map(|put| put.is_ok()).now_or_never(),
                None => self.objects.delete(path).map(|deleted| deleted.is_ok()).now_or_never(),
            };
            if done != Some(true) {
                self.watch.fail(format!("the simulated store did not change {path}"));
            }
        }
        !arrived.is_empty()
    }

    /// The size of every object.
    pub(super) fn sizes(&self) -> BTreeMap<String, u64> {
        let listed = self.objects.list(None).map_ok(|object| (object.location.to_string(), object.size)).try_collect();
        listed.now_or_never().and_then(Result::ok).unwrap_or_default()
    }
}

#[derive(Clone, Debug)]
struct Connection {
    bucket: Arc<Bucket>,
    node: StoreId,
}

impl Connection {
    /// Decides the fate of a request, the time until it arrives, and the time that its answer takes.
    fn draw(&self) -> (Fate, Duration, Duration) {
        let (now, mut state) = (elapsed(), self.bucket.state.lock());
        let State { random, latency_ms_max, failing_percent, outages, .. } = &mut *state;
        let outage = outages.iter().find(|outage| now < outage.until && outage.node.is_none_or(|node| node == self.node));
        let failure = random.pick(&FAILURES).copied().filter(|_| random.chance(*failing_percent));
        let fate = outage.map(|outage| outage.fate).or(failure).unwrap_or(Fate::Answered);
        let there = random.millis(1, if fate == Fate::Late { LATE_MS_MAX } else { *latency_ms_max });
        // The answer to a change must not overtake the step that delivers it.
        (fate, there, random.millis(3, *latency_ms_max))
    }

    /// Fails a request for an object, or else a listing, as the store's fault does.
    async fn admit(&self, object: Option<&Path>) -> Result<()> {
        let Some(fault) = self.bucket.state.lock().fault else { return Ok(()) };
        let path = object.map(Path::to_string).unwrap_or_default();
        let error = match fault {
            StoreFault::GatewayOfObjects if object.is_none() => return Ok(()),
            StoreFault::MissingBucket => Error::NotFound { path, source: "404 NoSuchBucket".into() },
            StoreFault::Gateway | StoreFault::GatewayOfObjects => Error::NotFound { path, source: "404 default backend".into() },
            StoreFault::Denied => Error::PermissionDenied { path, source: "403 AccessDenied".into() },
            StoreFault::Throttled => failure("503 SlowDown"),
            StoreFault::Silent => std::future::pending().await,
        };
        sleep(self.draw().1).await;
        Err(error)
    }

    async fn change(&self, path: Path, contents: Option<PutPayload>) -> Result<()> {
        self.admit(Some(&path)).await?;
        let (fate, there, back) = self.draw();
        let is_forgotten = contents.is_some() && path.extension().is_some() && self.forgets();
        if !is_forgotten && !matches!(fate, Fate::Refused | Fate::Dropped) {
            self.bucket.state.lock().under_way.push(Change { at: elapsed() + there, path, contents });
        }
        answer(fate, there + back).await
    }

    fn forgets(&self) -> bool {
        let mut state = self.bucket.state.lock();
        state.failing_percent > 0 && state.random.chance(FORGOTTEN_PERCENT)
    }

    /// `read` sees the store as it is when the request arrives.
    async fn read<T>(&self, read: impl Future<Output = Result<T>>) -> Result<T> {
        let (fate, there, back) = self.draw();
        sleep(there).await;
        let result = read.await;
        answer(fate, back).await.and(result)
    }
}

async fn answer(fate: Fate, after: Duration) -> Result<()> {
    sleep(after).await;
    match fate {
        Fate::Answered => Ok(()),
        Fate::Refused | Fate::AnswerLost => Err(failure("the request failed")),
        Fate::Dropped | Fate::Late => std::future::pending().await,
    }
}

fn failure(text: &str) -> Error {
    Error::Generic { store: "simulated", source: text.into() }
}

impl fmt::Display for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the simulated store of node {}", self.node)
    }
}

#[async_trait]
impl ObjectStore for Connection {
    async fn put_opts(&self, location: &Path, payload: PutPayload, _: PutOptions) -> Result<PutResult> {
        self.change(location.clone(), Some(payload)).await?;
        Ok(PutResult { e_tag: None, version: None, extensions: object_store::Extensions::default() })
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        Err(failure("nodes do not upload in parts"))
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.admit(Some(location)).await?;
        let fault = self.bucket.state.lock().faulty.as_ref().filter(|(path, _)| path == location).map(|(_, fault)| *fault);
        match fault {
            Some(ObjectFault::Archived) => self.read(async { Err(failure("403 InvalidObjectState")) }).await,
            Some(ObjectFault::Hanging) => std::future::pending().await,
            None => self.read(self.bucket.objects.get_opts(location, options)).await,
        }
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let connection = self.clone();
        let delete = move |path: Path| {
            let connection = connection.clone();
            async move { connection.change(path.clone(), None).await.map(|()| path) }
        };
        locations.and_then(delete).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let (connection, prefix) = (self.clone(), prefix.cloned());
        let listing = async move {
            connection.admit(None).await?;
            connection.read(async { Ok(connection.bucket.objects.list(prefix.as_ref())) }).await
        };
        stream::once(listing).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.admit(None).await?;
        self.read(self.bucket.objects.list_with_delimiter(prefix)).await
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        Err(failure("nodes do not copy objects"))
    }
}
