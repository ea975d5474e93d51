//! Starts one `flotilla serve` process for a test or a benchmark. `Up` starts a whole cluster through `flotilla up`.

use super::process::Server;
use super::wait::{PATIENCE, eventually};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};

/// The binary under test. `make test FLOTILLA_BINARY=PATH` replaces the one of this build.
pub(crate) const FLOTILLA: &str = match option_env!("FLOTILLA_BINARY") {
    Some(path) => path,
    None => env!("CARGO_BIN_EXE_flotilla"),
};

/// A running node, killed when it is dropped.
pub(crate) struct Node {
    server: Server,
    /// The HTTP port. The RPC port is the next one.
    pub(crate) port: u16,
    pub(crate) url: String,
}

impl Node {
    /// Starts a node on `port` and the next port of 127.0.0.1. Does not wait until it is ready.
    pub(crate) fn start(data: &Path, port: u16, flags: &[&str]) -> Self {
        Self::start_with(&mut Command::new(FLOTILLA), "127.0.0.1", data, port, flags)
    }

    /// The same through `command`, which runs [`FLOTILLA`] with the arguments that are added to it. Serves RPC on `rpc_host`.
    pub(crate) fn start_with(command: &mut Command, rpc_host: &str, data: &Path, port: u16, flags: &[&str]) -> Self {
        let addresses = [format!("--web.listen-address=127.0.0.1:{port}"), format!("--rpc.listen-address={rpc_host}:{}", port + 1)];
        let server = Server::spawn(command.arg("serve").args(addresses).arg("--data").arg(data).args(flags).stdout(Stdio::null()));
        Self { server, port, url: format!("http://127.0.0.1:{port}") }
    }

    /// Starts `flotilla prometheus` in `dir`, on `port` and the next port of 127.0.0.1, and waits until it is ready.
    pub(crate) fn prometheus(dir: &Path, port: u16, flags: &[&str]) -> Self {
        Self::prometheus_with(Command::new(FLOTILLA).env("AWS_EC2_METADATA_DISABLED", "true"), dir, port, flags)
    }

    /// The same through `command`.
    pub(crate) fn prometheus_with(command: &mut Command, dir: &Path, port: u16, flags: &[&str]) -> Self {
        let addresses = [format!("--web.listen-address=127.0.0.1:{port}"), format!("--rpc.listen-address=127.0.0.1:{}", port + 1)];
        let server = Server::spawn(command.current_dir(dir).arg("prometheus").args(addresses).args(flags));
        Self::serving(server, port)
    }

    /// Waits until a process that has been started is ready.
    pub(crate) fn serving(server: Server, port: u16) -> Self {
        let mut node = Self { server, port, url: format!("http://127.0.0.1:{port}") };
        eventually("the node is ready", || node.is_ready().then_some(()));
        node
    }

    pub(crate) fn has_ended(&mut self) -> bool {
        self.server.try_wait().unwrap().is_some()
    }

    /// Whether it answers that it is ready. Fails the test if it has ended.
    pub(crate) fn is_ready(&mut self) -> bool {
        assert!(!self.has_ended(), "{}", self.log());
        get(self.port, "/-/ready").is_some_and(|(status, _)| status == 200)
    }

    /// Waits until it ends by itself.
    pub(crate) fn wait(&mut self) -> ExitStatus {
        eventually("the node ends", || self.server.try_wait().unwrap())
    }

    /// Stops it with SIGTERM, so that checkpoints hold everything. Fails the test unless it exits with success.
    pub(crate) fn stop(&mut self) {
        kill_process(self.pid(), Signal::TERM).unwrap();
        let status = self.wait();
        assert!(status.success(), "{status}");
    }

    /// Kills it unless it has ended, and returns its whole log.
    pub(crate) fn kill(&mut self) -> String {
        self.server.end()
    }

    /// Runs `work` while the process is suspended.
    pub(crate) fn frozen(&self, work: impl FnOnce()) {
        kill_process(self.pid(), Signal::STOP).unwrap();
        waitpid(Some(self.pid()), WaitOptions::UNTRACED).unwrap();
        work();
        kill_process(self.pid(), Signal::CONT).unwrap();
    }

    /// Returns its log so far.
    pub(crate) fn log(&self) -> String {
        self.server.log()
    }

    /// Returns the text of `/proc/PID/{file}`.
    pub(crate) fn proc_file(&self, file: &str) -> String {
        fs::read_to_string(format!("/proc/{}/{file}", self.server.id())).unwrap()
    }

    /// Returns the numbers on the line of `/proc/PID/{file}` that starts with `name`.
    pub(crate) fn proc_numbers(&self, file: &str, name: &str) -> Vec<u64> {
        let text = self.proc_file(file);
        text.lines().find(|line| line.starts_with(name)).unwrap().split_whitespace().filter_map(|word| word.parse().ok()).collect()
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_child(&self.server)
    }
}

/// Returns the status and body of a request on a new connection, or `None` if the node does not answer. It needs no async runtime.
pub(crate) fn request(port: u16, method: &str, path: &str, body: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(format!("{method} {path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes()).ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    Some((answer.split(' ').nth(1)?.parse().ok()?, answer.split_once("\r\n\r\n")?.1.to_owned()))
}

pub(crate) fn get(port: u16, path: &str) -> Option<(u16, String)> {
    request(port, "GET", path, "")
}

/// Returns the value of one series of `/metrics`, if it is a whole number.
pub(crate) fn metric_at(port: u16, series: &str) -> Option<u64> {
    value_of(&get(port, "/metrics")?.1, series)
}

/// Returns the value of a series in the text of `/metrics`.
pub(crate) fn value_of<T: std::str::FromStr>(metrics: &str, series: &str) -> Option<T> {
    metrics.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

/// Returns the sum of the series in the text of `/metrics` that start with `name` and contain all `parts`.
pub(crate) fn sum_of(metrics: &str, name: &str, parts: &[&str]) -> f64 {
    let lines = metrics.lines().filter(|line| line.starts_with(name) && parts.iter().all(|part| line.contains(part)));
    lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
}
