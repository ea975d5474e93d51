//! One node of a scenario: its lifecycle, its links and its HTTP API.

use super::cluster::{Cluster, every_tick};
use super::image::Image;
use crate::disk::LogDisk;
use crate::faults::Cluster as _;
use crate::network::host_of;
use crate::nodes::client::{Ask, encoded, import, remote_write};
use crate::nodes::filter::{self, Filter};
use crate::nodes::http::Request;
use crate::nodes::store::Store;
use crate::nodes::wire::Series;
use api::ApiHandle;
use model::StoreId;
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

/// How long a node may take to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// An HTTP response.
#[derive(Clone, Debug)]
pub struct Response {
    /// The status code, or 0 if the connection failed or timed out.
    pub status: u16,
    /// The body, or the error of the connection.
    pub text: String,
}

impl Response {
    /// Returns the body as JSON, or null if it is not JSON.
    #[must_use]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_default()
    }

    /// Returns the response if it has this status.
    ///
    /// # Panics
    /// It has another status.
    #[track_caller]
    pub fn assert_status(self, status: u16) -> Self {
        assert_eq!(self.status, status, "{}", self.text);
        self
    }
}

/// A simulated machine with its disks and the node that runs on it.
#[derive(Clone, Copy, Debug)]
pub struct Node<'c> {
    /// The cluster that it belongs to.
    pub cluster: &'c Cluster,
    pub(super) host: StoreId,
}

impl PartialEq for Node<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.host == other.host
    }
}

impl Node<'_> {
    pub(super) fn store(self) -> Arc<Store> {
        Arc::clone(&self.cluster.control.borrow().stores[&self.host])
    }

    /// Returns its `--node-name`.
    #[must_use]
    pub fn name(self) -> String {
        host_of(self.host)
    }

    /// Returns its ID in the cluster. It gets a new one after [`Self::wipe`].
    ///
    /// # Panics
    /// It has not joined yet.
    #[must_use]
    pub fn id(self) -> u64 {
        self.store().known_as().expect("the node has joined").0
    }

    /// Returns the disk of its Raft log, to inject faults. The disk is valid until the node is killed.
    #[must_use]
    pub fn disk(self) -> Arc<LogDisk> {
        self.store().log()
    }

    /// Reads state that the HTTP API does not show. Returns `None` unless the node serves.
    pub fn inspect<T>(self, read: impl FnOnce(&ApiHandle) -> T) -> Option<T> {
        self.store().node().map(|node| read(&node))
    }

    /// Sets how far its wall clock is ahead of [`Cluster::now_ms`].
    pub fn set_clock_offset(self, offset_ms: i64) {
        self.store().clock.set_offset(offset_ms);
    }

    /// Cuts its power. The Raft log may lose writes that were not synced.
    pub fn kill(self) {
        self.cluster.control.borrow_mut().crash(self.host);
    }

    /// Stops it gracefully, as SIGTERM does, and waits until it has stopped.
    pub async fn stop(self) {
        let store = self.store();
        store.begin_stop();
        every_tick(|| store.node().is_none().then_some(())).await;
        self.kill();
    }

    /// Kills it and replaces its disks with empty ones.
    ///
    /// # Panics
    /// Its data directory cannot be removed.
    pub fn wipe(self) {
        self.kill();
        self.store().replace_disks().expect("the data directory can be removed");
    }

    /// Kills it and copies its disks.
    ///
    /// # Panics
    /// Its data directory cannot be read.
    #[must_use]
    pub fn image(self) -> Image {
        self.kill();
        Image::of(&self.store()).expect("the data directory can be read")
    }

    /// Kills it and overwrites its disks with `image`.
    ///
    /// # Panics
    /// Its data directory cannot be written.
    pub fn install(self, image: &Image) {
        self.kill();
        image.write_to(&self.store()).expect("the data directory can be written");
    }

    /// Kills it, and makes its log lose all that was synced since [`LogDisk::image`] returned `earlier`, as a faulty write cache does.
    ///
    /// # Panics
    /// The image cannot be read.
    pub fn lose_log_since(self, earlier: LogDisk) {
        self.kill();
        self.store().replace_log(self.disk().cut_back_to(earlier).expect("the image can be read"));
    }

    /// Starts it unless it runs. Does not wait until it is ready.
    pub fn start(self) {
        self.cluster.control.borrow_mut().start(self.host);
    }

    /// Kills it if it runs, starts it, and waits until it is ready.
    pub async fn restart(self) {
        self.kill();
        self.start();
        self.ready().await;
    }

    /// Waits until `/-/ready` succeeds.
    pub async fn ready(self) {
        let is_ready = async || (self.get("/-/ready").await.status == 200).then_some(());
        self.cluster.eventually(&format!("{} is ready", self.name()), READY_TIMEOUT, is_ready).await;
    }

    /// Drops its packets to `other`, but not those from `other`, until [`Cluster::heal`].
    pub fn cut_to(self, other: Self) {
        self.cluster.control.borrow().stage.sim.partition_oneway(self.name(), other.name());
    }

    /// Drops all packets between it and the other nodes until [`Cluster::heal`]. The scenario still reaches it.
    pub fn isolate(self) {
        for other in self.cluster.nodes().into_iter().filter(|other| *other != self) {
            self.cut_to(other);
            other.cut_to(self);
        }
    }

    /// Cuts it off from the other nodes for `duration`. The packets then arrive, as if TCP had retransmitted them.
    pub async fn interrupt(self, duration: Duration) {
        let others = || self.cluster.nodes().into_iter().filter(|other| *other != self);
        others().for_each(|other| self.cluster.control.borrow().stage.sim.hold(self.name(), other.name()));
        self.cluster.sleep(duration).await;
        others().for_each(|other| self.cluster.control.borrow().stage.sim.release(self.name(), other.name()));
    }

    /// Drops some of its packets to or from other nodes until [`Cluster::heal`].
    pub fn filter(self, filter: Filter) {
        filter::add(self.name(), filter);
    }

    /// Sets the time that packets take between it and `other`, in each direction.
    pub fn set_latency(self, other: Self, latency: Duration) {
        self.cluster.control.borrow().stage.sim.set_link_latency(self.name(), other.name(), latency);
    }

    /// Sends one HTTP request.
    pub async fn send(self, method: &'static str, path: &str, body: &str) -> Response {
        self.cluster.exchange(self.host, Request { method, path: path.to_owned(), headers: Vec::new(), body: body.into() }).await
    }

    /// Sends one HTTP request with an `Authorization` header.
    pub async fn send_as(self, authorization: &'static str, method: &'static str, path: &str, body: &str) -> Response {
        let headers = vec![("authorization", authorization)];
        self.cluster.exchange(self.host, Request { method, path: path.to_owned(), headers, body: body.into() }).await
    }

    /// Sends one GET request.
    pub async fn get(self, path: &str) -> Response {
        self.send("GET", path, "").await
    }

    /// Sends one remote write request.
    pub async fn write(self, workspace: &str, series: &[Series]) -> Response {
        self.cluster.exchange(self.host, remote_write(&format!("/workspaces/{workspace}/api/v1/remote_write"), series)).await
    }

    /// Writes to the default workspace on a connection that has been idle for `pause`.
    pub async fn write_after(self, pause: Duration, series: &[Series]) -> Response {
        self.cluster.ask(self.host, Ask::AfterPause(pause, remote_write("/api/v1/write", series))).await
    }

    /// Sends one import into the default workspace.
    pub async fn import(self, series: &[Series]) -> Response {
        self.cluster.exchange(self.host, import(series)).await
    }

    /// Sends one instant query.
    pub async fn query(self, workspace: &str, query: &str, time_ms: i64) -> Response {
        let time = format!("{}.{:03}", time_ms / 1000, time_ms % 1000);
        self.get(&format!("/workspaces/{workspace}/api/v1/query?time={time}&query={}", encoded(query))).await
    }

    /// Returns the value of a series in `/metrics`. `series` is the name with its labels, as they appear there.
    pub async fn metric(self, series: &str) -> Option<f64> {
        self.get("/metrics").await.text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
    }
}
