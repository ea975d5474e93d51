//! One `flotilla serve` process, and raw HTTP requests to it.

use crate::launcher::{FLOTILLA, Node};
use crate::local::{eventually, free_ports};
use std::ops::Deref;
use std::process::Command;
use tempfile::TempDir;

pub(crate) use crate::launcher::get;

/// A cluster of one node, killed at the end of the test.
pub(crate) struct Single {
    node: Node,
    _dir: TempDir,
}

impl Single {
    pub(crate) fn start(flags: &[&str]) -> Self {
        Self::start_with("true", "127.0.0.1", flags)
    }

    /// Runs the shell command `setup` first, and serves RPC on `rpc_host`. Returns when the node is ready.
    pub(crate) fn start_with(setup: &str, rpc_host: &str, flags: &[&str]) -> Self {
        let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(2));
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("{setup} && exec \"$@\""), "sh", FLOTILLA]);
        let advertised = format!("--rpc.advertise-address=127.0.0.1:{}", port + 1);
        let flags = [&["--bootstrap", "--node-name=only", "--log.level=warn", &advertised], flags].concat();
        let mut node = Node::start_with(&mut shell, rpc_host, &dir.path().join("data"), port, &flags);
        eventually("the node is ready", || node.is_ready().then_some(()));
        Self { node, _dir: dir }
    }
}

impl Deref for Single {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

/// Returns the value of one series of `/metrics`.
pub(crate) fn metric(port: u16, series: &str) -> Option<u64> {
    get(port, "/metrics")?.1.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}
