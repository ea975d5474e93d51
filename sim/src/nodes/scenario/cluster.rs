//! The cluster of a scenario: its nodes, its network and its time.

use super::image::Image;
use super::node::{Node, Response};
use super::recorders;
use crate::clock::SimClock;
use crate::interposed;
use crate::network::host_of;
use crate::nodes::bucket::{Bucket, ObjectFault, StoreFault};
use crate::nodes::client::{Ask, Clients, Job};
use crate::nodes::control::{CLIENTS, Control, directory};
use crate::nodes::http::Request;
use crate::nodes::store::{Store, initial_nodes};
use crate::nodes::{cold, filter};
use crate::plan::Plan;
use crate::random::Random;
use api::ApiHandle;
use model::{Clock, StoreId};
use parking_lot::Mutex;
use std::cell::{Cell, OnceCell, RefCell};
use std::fmt;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::sync::mpsc;

/// The time between two attempts of [`Cluster::eventually`].
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The time between two checks of the status of all replicas. Writes, syncs and applies are checked as they happen.
const LOOK_INTERVAL_MS: u128 = 50;
/// Requests that a scenario can send within one tick.
const REQUESTS_MAX: usize = 1024;

type StartHook = Box<dyn Fn(&ApiHandle)>;

/// A simulated cluster, at first without nodes. Simulated time passes only while the scenario awaits.
pub struct Cluster {
    pub(super) control: RefCell<Control>,
    directory: PathBuf,
    /// The flags of the initial nodes, which later nodes inherit.
    flags: RefCell<Vec<String>>,
    on_start: Rc<OnceCell<StartHook>>,
    bucket: OnceCell<Arc<Bucket>>,
    clients: Arc<Clients>,
    jobs: mpsc::Sender<Job>,
    requests_count: Cell<u64>,
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").field("flags", &self.flags).finish_non_exhaustive()
    }
}

impl Cluster {
    pub(super) fn new(seed: u64) -> Result<Self, String> {
        let directory = directory(std::process::id(), seed);
        let mut control = Control::new(Plan::of_scenario(seed), &directory, false)?;
        let (jobs, queue) = mpsc::channel(REQUESTS_MAX);
        let clients = Arc::new(Clients { seed, jobs: Mutex::new(Some(queue)), answers: Mutex::default() });
        control.stage.sim.client(CLIENTS, Arc::clone(&clients).run());
        let control = RefCell::new(control);
        Ok(Self {
            control,
            directory,
            flags: RefCell::default(),
            on_start: Rc::default(),
            bucket: OnceCell::new(),
            clients,
            jobs,
            requests_count: Cell::new(0),
        })
    }

    /// Advances the simulation by one tick. Returns the violation, if there is one.
    pub(super) fn step(&self) -> Result<(), String> {
        let mut control = self.control.borrow_mut();
        control.stage.tick();
        if let Some(bucket) = self.bucket.get() {
            bucket.deliver();
        }
        if control.stage.elapsed().as_millis().is_multiple_of(LOOK_INTERVAL_MS) {
            control.look();
        }
        control.supervise();
        drop(control);
        self.outcome().map(drop)
    }

    /// Returns the hash of the trace so far, or the first violation.
    pub(super) fn outcome(&self) -> Result<u64, String> {
        self.control.borrow().stage.watch.with(|watcher| watcher.violation.clone().map_or_else(|| Ok(watcher.trace.digest()), Err))
    }

    /// Bootstraps the cluster with `N` nodes and waits until they are ready.
    ///
    /// `flags` are those of `flotilla serve`. By default a node has 64 MiB of storage memory, does not write its own metrics, and has the
    /// admin API enabled.
    pub async fn start<const N: usize>(&self, flags: &[&str]) -> [Node<'_>; N] {
        self.flags.replace(flags.iter().map(|flag| (*flag).to_owned()).collect());
        let initial = initial_nodes((1..=N as u64).map(StoreId));
        let nodes = std::array::from_fn(|_| self.launch(&[&initial]));
        for node in nodes {
            node.ready().await;
        }
        nodes
    }

    /// Starts a node that joins through `peer`, and waits until it is ready. `flags` override those of [`Self::start`].
    pub async fn add(&self, peer: Node<'_>, flags: &[&str]) -> Node<'_> {
        let initial = initial_nodes(std::iter::once(peer.host));
        let node = self.launch(&[&[initial.as_str()], flags].concat());
        node.ready().await;
        node
    }

    /// As [`Self::start`], with a cold store. Days cool when they are a day old, and unused objects are removed after 6 s.
    pub async fn start_with_cold_store<const N: usize>(&self, flags: &[&str]) -> [Node<'_>; N] {
        self.bucket.get_or_init(|| Bucket::new(self.clients.seed, self.control.borrow().stage.watch.clone()));
        let cold = cold::flags();
        let flags: Vec<&str> = cold.iter().map(String::as_str).chain(flags.iter().copied()).collect();
        self.start(&flags).await
    }

    /// Returns the sorted names of the objects in the cold store.
    pub fn objects(&self) -> Vec<String> {
        self.bucket.get().into_iter().flat_map(|bucket| bucket.sizes().into_keys()).collect()
    }

    /// Makes one object of the cold store faulty, or none.
    pub fn set_faulty_object(&self, faulty: Option<(&str, ObjectFault)>) {
        if let Some(bucket) = self.bucket.get() {
            bucket.set_faulty(faulty);
        }
    }

    /// Makes the whole cold store fail, or ends that.
    pub fn set_store_fault(&self, fault: Option<StoreFault>) {
        if let Some(bucket) = self.bucket.get() {
            bucket.set_fault(fault);
        }
    }

    /// Starts a node from `image`, with a new address and name. Does not wait until it is ready.
    ///
    /// # Panics
    /// Its data directory cannot be written.
    pub fn add_copy(&self, image: &Image) -> Node<'_> {
        let node = self.launch(&[&initial_nodes(self.nodes().iter().map(|node| node.host))]);
        // The node opens its disks at the next tick.
        image.write_to(&node.store()).expect("the data directory can be written");
        node
    }

    fn launch(&self, flags: &[&str]) -> Node<'_> {
        let mut control = self.control.borrow_mut();
        let host = StoreId(control.stores.len() as u64 + 1);
        let flags = self.flags.borrow().iter().cloned().chain(flags.iter().map(|flag| (*flag).to_owned())).collect();
        let store =
            Arc::new(Store::new(host, &control.stage, &self.directory, flags, self.bucket.get().cloned()).expect("the flags are valid"));
        control.stores.insert(host, Arc::clone(&store));
        let on_start = Rc::clone(&self.on_start);
        control.stage.sim.host(host_of(host), move || {
            let (store, on_start) = (Arc::clone(&store), Rc::clone(&on_start));
            async move { store.run(recorders::create(), |node| on_start.get().into_iter().for_each(|hook| hook(node))).await }
        });
        Node { cluster: self, host }
    }

    /// Calls `hook` at every later start of a node, for example to intercept its notifications.
    ///
    /// # Panics
    /// The cluster has a hook already.
    pub fn on_start(&self, hook: impl Fn(&ApiHandle) + 'static) {
        assert!(self.on_start.set(Box::new(hook)).is_ok(), "the cluster has a start hook already");
    }

    /// Returns all nodes that were ever started, in that order.
    pub fn nodes(&self) -> Vec<Node<'_>> {
        self.control.borrow().stores.keys().map(|host| Node { cluster: self, host: *host }).collect()
    }

    /// Restores all links between nodes.
    pub fn heal(&self) {
        filter::clear();
        let control = self.control.borrow();
        for from in control.stores.keys() {
            for to in control.stores.keys().filter(|to| from < *to) {
                control.stage.sim.repair(host_of(*from), host_of(*to));
            }
        }
    }

    /// Returns the simulated wall-clock time in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> i64 {
        SimClock::default().now_ms()
    }

    /// Returns a generator that depends on the seed and on `name`.
    pub fn random(&self, name: &str) -> Random {
        Random::new(self.clients.seed, name)
    }

    /// Lets simulated time pass.
    pub async fn sleep(&self, duration: Duration) {
        let end = interposed::elapsed() + duration;
        every_tick(|| (interposed::elapsed() >= end).then_some(())).await;
    }

    /// Repeats `attempt` until it returns a value. `what` describes the condition in the failure message.
    ///
    /// # Panics
    /// No attempt has succeeded after `timeout` of simulated time.
    pub async fn eventually<T>(&self, what: &str, timeout: Duration, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
        let deadline = interposed::elapsed() + timeout;
        loop {
            if let Some(value) = attempt().await {
                return value;
            }
            assert!(interposed::elapsed() < deadline, "not within {timeout:?}: {what}");
            self.sleep(POLL_INTERVAL).await;
        }
    }

    /// Sends a request from the clients' host, whose links are never cut.
    pub(super) async fn exchange(&self, host: StoreId, request: Request) -> Response {
        self.ask(host, Ask::Raw(request)).await
    }

    pub(super) async fn ask(&self, host: StoreId, ask: Ask) -> Response {
        let number = self.requests_count.replace(self.requests_count.get() + 1);
        self.jobs.try_send((number, host, ask)).expect("the queue of requests has space");
        let answer = every_tick(|| {
            let mut answers = self.clients.answers.lock();
            let position = answers.iter().position(|answer| answer.number == number)?;
            Some(answers.swap_remove(position))
        })
        .await;
        let line = || format!("store {host} answered {number} with {}", answer.status);
        self.control.borrow().stage.watch.with(|watcher| watcher.trace.line(line));
        Response { status: answer.status, text: String::from_utf8_lossy(&answer.body).into_owned() }
    }
}

/// Calls `check` after every tick until it returns a value.
pub(super) async fn every_tick<T>(mut check: impl FnMut() -> Option<T>) -> T {
    std::future::poll_fn(|context| {
        // Combinators such as `join_all` poll only the futures that have woken.
        context.waker().wake_by_ref();
        check().map_or(Poll::Pending, Poll::Ready)
    })
    .await
}
