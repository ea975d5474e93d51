//! Clusters that the tests of one run share, each test in a workspace of its own.
//!
//! A host process owns each cluster, because cargo-nextest runs every test in a separate process. The host is this program, and listens
//! on an abstract Unix socket whose name contains the ID of the run. The test that binds that name starts the host.
//!
//! A test stays connected while it uses the cluster, so the host also notices a test that is killed. It sends the addresses to each new
//! connection, and the log of the nodes once the test has shut down its half. When no test is connected, and the run has ended or
//! [`IDLE_TIMEOUT`] has passed, the host ends the nodes and removes their directory.

use super::local::is_alive;
use super::process::assert_no_panic;
use super::{AUTH, Addresses, Caller, PATIENCE, Up, eventually, eventually_async, get};
use rustix::process::{Pid, getpid, getppid};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::Shutdown;
use std::ops::Deref;
use std::os::fd::{AsFd, OwnedFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

const IDLE_TIMEOUT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(50);
/// Makes [`HOST_TEST`] act as a host. Its value is a [`Plan`] in JSON.
const HOST_VARIABLE: &str = "SHARED_CLUSTER_PLAN";
const HOST_TEST: &str = "support::shared::tests_share_a_node_that_ends_with_their_run";

/// What a host starts, and for whom.
#[derive(serde::Serialize, serde::Deserialize)]
struct Plan {
    nodes: u16,
    has_auth: bool,
    /// The process whose end is the end of the run.
    runner: i32,
}

/// A test's use of a shared cluster. The test must not change the cluster, or anything in the workspace `default`.
pub(crate) struct Shared {
    lease: Lease,
    /// The ID of the test's workspace.
    pub(crate) id: String,
    /// A client for which routes without a workspace in their path refer to the test's workspace.
    pub(crate) caller: Caller,
}

impl Shared {
    /// Creates a workspace on one node with the default settings.
    pub(crate) async fn node() -> Self {
        Self::join(1, false).await
    }

    /// Creates a workspace with three shards on three nodes.
    pub(crate) async fn cluster() -> Self {
        Self::join(3, false).await
    }

    /// Creates a workspace on one node with access control. [`World::shared`](super::World::shared) creates users for it.
    pub(crate) async fn node_with_auth() -> Self {
        Self::join(1, true).await
    }

    async fn join(nodes: u16, has_auth: bool) -> Self {
        let (run, runner) = match std::env::var("NEXTEST_RUN_ID") {
            Ok(run) => (run, getppid().unwrap()),
            Err(_) => (std::process::id().to_string(), getpid()),
        };
        let lease = Lease::take(&run, &Plan { nodes, has_auth, runner: runner.as_raw_nonzero().get() });
        let connect = if has_auth { Caller::root } else { Caller::unpooled };
        for node in lease.addresses.urls().iter().map(|url| connect(url)) {
            let is_raised = || async { (node.data("/cluster/status").await["level"] == meta::LEVEL).then_some(()) };
            eventually_async("the feature level is raised", is_raised).await;
        }
        let id = connect(&lease.addresses.urls()[0]).create_workspace().await;
        // A read of all shards succeeds once the node knows the workspace and each shard has a leader.
        for url in lease.addresses.urls() {
            connect(&url).data(&format!("/workspaces/{id}/api/v1/status/tsdb")).await;
        }
        Self { caller: Caller::with_header(&lease.addresses, "x-scope-orgid", &id), lease, id }
    }

    /// Returns the path of a route of the test's workspace.
    pub(crate) fn path(&self, rest: &str) -> String {
        format!("/workspaces/{}/{rest}", self.id)
    }

    /// Returns the URL of the test's workspace on the first node.
    pub(crate) fn workspace_url(&self) -> String {
        format!("{}/workspaces/{}", self.caller.url(), self.id)
    }
}

impl Deref for Shared {
    type Target = Addresses;

    fn deref(&self) -> &Addresses {
        &self.lease.addresses
    }
}

/// A connection to a host. Dropping it fails the test if a node has logged a panic.
struct Lease {
    host: BufReader<UnixStream>,
    addresses: Addresses,
}

impl Lease {
    /// Returns when the cluster is ready.
    fn take(run: &str, plan: &Plan) -> Self {
        let name = SocketAddr::from_abstract_name(format!("flotilla-tests-{run}-{}-{}", plan.nodes, plan.has_auth)).unwrap();
        let lease = eventually("the host of the shared cluster answers", || Self::connect(&name, plan));
        for port in (0..plan.nodes).map(|node| lease.addresses.port + 2 * node) {
            eventually("the shared node is ready", || get(port, "/-/ready").filter(|(status, _)| *status == 200));
        }

        lease
    }

    /// Returns `None` if the host is just ending.
    fn connect(name: &SocketAddr, plan: &Plan) -> Option<Self> {
        let listener = UnixListener::bind_addr(name).ok();
        let mut host = BufReader::new(UnixStream::connect_addr(name).ok()?);
        host.get_ref().set_read_timeout(Some(PATIENCE)).unwrap();
        let is_new = listener.map(|listener| start_host(listener, plan)).is_some();
        let mut line = String::new();
        let addresses = host.read_line(&mut line).ok().and_then(|_| serde_json::from_str(&line).ok());
        assert!(addresses.is_some() || !is_new, "the host of the shared cluster did not start");
        Some(Self { host, addresses: addresses? })
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut log = String::new();
        let is_sent = self.host.get_ref().shutdown(Shutdown::Write).and_then(|()| self.host.read_to_string(&mut log)).is_ok();
        let _ = std::io::stderr().write_all(log.as_bytes());
        assert!(is_sent || std::thread::panicking(), "the host of the shared cluster has ended");
        assert_no_panic(&log);
    }
}

/// Starts the host in a process group of its own, because the runner may kill the group of this test.
fn start_host(listener: UnixListener, plan: &Plan) {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", HOST_TEST]).env(HOST_VARIABLE, serde_json::to_string(plan).unwrap()).process_group(0);
    let mut host = command.stdin(OwnedFd::from(listener)).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    std::thread::spawn(move || host.wait());
}

/// Runs a cluster for the tests that connect to the socket on standard input.
fn host(plan: &Plan) {
    let listener = UnixListener::from(std::io::stdin().as_fd().try_clone_to_owned().unwrap());
    listener.set_nonblocking(true).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let up = Up::start_with(plan.nodes, &dir, if plan.has_auth { &AUTH } else { &[] });
    let (mut tests, mut last_used) = (Vec::new(), Instant::now());
    loop {
        while let Ok((mut stream, _)) = listener.accept() {
            let (addresses, log) = (serde_json::to_string(&*up).unwrap(), Arc::clone(up.log()));
            tests.push(std::thread::spawn(move || {
                writeln!(stream, "{addresses}")?;
                stream.read_to_end(&mut Vec::new())?;
                let log = log.lock().unwrap().clone();
                stream.write_all(log.as_bytes())
            }));
        }
        tests.retain(|test| !test.is_finished());
        if !tests.is_empty() {
            last_used = Instant::now();
        } else if last_used.elapsed() > IDLE_TIMEOUT || !is_alive(Pid::from_raw(plan.runner).unwrap()) {
            return;
        }
        std::thread::sleep(POLL);
    }
}

/// Also the entry point of a host, because a test program can run nothing but tests.
#[test]
fn tests_share_a_node_that_ends_with_their_run() {
    if let Ok(plan) = std::env::var(HOST_VARIABLE) {
        return host(&serde_json::from_str(&plan).unwrap());
    }
    let mut runner = super::Server::spawn(Command::new("sleep").arg("600"));
    let (run, plan) = (format!("own-{}", runner.id()), Plan { nodes: 1, has_auth: false, runner: runner.id().cast_signed() });
    let [first, second] = std::thread::scope(|scope| [(); 2].map(|()| scope.spawn(|| Lease::take(&run, &plan))).map(|t| t.join().unwrap()));
    let (data, node) = (first.addresses.data.clone(), first.addresses.node_pid(1));
    assert_eq!(second.addresses.data, data);
    drop(first);
    runner.end();
    assert_eq!(get(second.addresses.port, "/-/ready").unwrap().0, 200);
    drop(second);
    eventually("the node and its directory are gone", || (!is_alive(node) && !data.parent().unwrap().exists()).then_some(()));
}

#[test]
#[should_panic(expected = "a node logged a panic")]
fn a_panic_of_a_shared_node_fails_the_test() {
    let (own, mut host) = UnixStream::pair().unwrap();
    writeln!(host, "thread 'example' panicked at example.rs:1:1:").unwrap();
    host.shutdown(Shutdown::Write).unwrap();
    drop(Lease { host: BufReader::new(own), addresses: Addresses { port: 0, nodes: 0, data: "".into() } });
}
