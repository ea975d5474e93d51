//! One `flotilla serve` process, and raw HTTP requests to it.

use crate::local::{PATIENCE, eventually, free_ports};
use crate::process::Server;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use tempfile::TempDir;

/// A cluster of one node, killed at the end of the test.
pub(crate) struct Single {
    child: Server,
    _dir: TempDir,
    pub(crate) port: u16,
    pub(crate) url: String,
}

impl Single {
    pub(crate) fn start(flags: &[&str]) -> Self {
        Self::start_with("true", "127.0.0.1", flags)
    }

    /// Runs the shell command `setup` first, and serves RPC on `rpc_host`. Returns when the node is ready.
    pub(crate) fn start_with(setup: &str, rpc_host: &str, flags: &[&str]) -> Self {
        let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(2));
        let child = Server::spawn(
            Command::new("sh")
                .args(["-c", &format!("{setup} && exec \"$@\""), "sh", env!("CARGO_BIN_EXE_flotilla"), "serve", "--bootstrap"])
                .args(["--node-name=only", "--log.level=warn", &format!("--web.listen-address=127.0.0.1:{port}")])
                .args([format!("--rpc.listen-address={rpc_host}:{}", port + 1), format!("--rpc.advertise-address=127.0.0.1:{}", port + 1)])
                .arg("--data")
                .arg(dir.path().join("data"))
                .args(flags),
        );
        let mut node = Self { child, _dir: dir, port, url: format!("http://127.0.0.1:{port}") };
        eventually("the node is ready", || {
            assert!(node.child.try_wait().unwrap().is_none(), "{}", node.log());
            get(port, "/-/ready").filter(|(status, _)| *status == 200)
        });
        node
    }

    pub(crate) fn log(&self) -> String {
        self.child.log()
    }

    /// Returns the numbers on the line of `/proc/PID/{file}` that starts with `name`.
    pub(crate) fn proc_numbers(&self, file: &str, name: &str) -> Vec<u64> {
        let text = fs::read_to_string(format!("/proc/{}/{file}", self.child.id())).unwrap();
        text.lines().find(|line| line.starts_with(name)).unwrap().split_whitespace().filter_map(|word| word.parse().ok()).collect()
    }
}

/// Returns the status and body of a request on a new connection; `None` if the node does not answer.
pub(crate) fn get(port: u16, path: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    Some((answer.split(' ').nth(1)?.parse().ok()?, answer.split_once("\r\n\r\n")?.1.to_owned()))
}

/// Returns the value of one series of `/metrics`.
pub(crate) fn metric(port: u16, series: &str) -> Option<u64> {
    get(port, "/metrics")?.1.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}
