//! A local cluster of real processes, ended with the test that started it.

use super::{AUTH, PATIENCE, Server, eventually, flotilla, free_ports};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::ops::{Deref, RangeInclusive};
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fs, thread};
use tempfile::TempDir;

/// Where the nodes of a local cluster are.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct Addresses {
    /// The HTTP port of the first node. Its RPC port and the two ports of each further node follow.
    pub(crate) port: u16,
    pub(crate) nodes: u16,
    pub(crate) data: PathBuf,
}

impl Addresses {
    pub(crate) fn urls(&self) -> Vec<String> {
        (0..self.nodes).map(|i| format!("http://127.0.0.1:{}", self.port + 2 * i)).collect()
    }

    /// Returns the process of a node. Their numbers begin at 1.
    pub(crate) fn node_pid(&self, number: u16) -> Pid {
        self.started_pid(number).unwrap()
    }

    /// The same, or `None` while the node is writing its file.
    pub(crate) fn started_pid(&self, number: u16) -> Option<Pid> {
        let text = fs::read_to_string(self.data.join(format!("node-{number}/pid"))).ok()?;
        Pid::from_raw(text.trim().parse().ok()?)
    }
}

/// A running `flotilla up`, killed at the end of the test.
pub(crate) struct Up {
    child: Server,
    lines: Receiver<String>,
    seen: Vec<String>,
    addresses: Addresses,
}

impl Deref for Up {
    type Target = Addresses;

    fn deref(&self) -> &Addresses {
        &self.addresses
    }
}

impl Up {
    /// Starts a cluster, and waits until it is ready.
    pub(crate) fn ready(nodes: u16, dir: &TempDir, flags: &[&str]) -> Self {
        let mut up = Self::start_with(nodes, dir, flags);
        up.wait_ready();
        up
    }

    /// Starts a cluster with access control, and waits until it is ready.
    pub(crate) fn with_auth(nodes: u16, dir: &TempDir, flags: &[&str]) -> Self {
        Self::ready(nodes, dir, &[&AUTH, flags].concat())
    }

    pub(crate) fn start(nodes: u16, dir: &TempDir) -> Self {
        Self::start_with(nodes, dir, &[])
    }

    /// Starts on ports of its own, also on data of a cluster that had others.
    pub(crate) fn start_with(nodes: u16, dir: &TempDir, flags: &[&str]) -> Self {
        Self::start_with_env(nodes, dir, flags, &[])
    }

    /// The same with more environment variables, which the nodes inherit.
    pub(crate) fn start_with_env(nodes: u16, dir: &TempDir, flags: &[&str], env: &[(&str, PathBuf)]) -> Self {
        let port = free_ports(2 * nodes);
        let data = dir.path().join("data");
        let mut child = Server::spawn(
            flotilla()
                .args(["up", "--nodes", &nodes.to_string(), "--http-port", &port.to_string(), "--log.level=error", "--data"])
                .arg(&data)
                .args(flags)
                .envs(env.iter().cloned())
                // Several shards exercise splitting and merging. A flag overrides it.
                .envs((nodes >= 3).then_some(("FLOTILLA_CLUSTER__INITIAL_SHARDS", "3")))
                .stdout(Stdio::piped()),
        );
        let stdout = BufReader::new(child.stdout.take().unwrap());
        let (sender, lines) = channel();
        thread::spawn(move || stdout.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Up { child, lines, seen: Vec::new(), addresses: Addresses { port, nodes, data } }
    }

    /// Waits for a line that begins with `prefix`, takes it and returns it. Lines before it stay to be taken.
    pub(crate) fn line(&mut self, prefix: &str) -> String {
        loop {
            if let Some(at) = self.seen.iter().position(|line| line.starts_with(prefix)) {
                return self.seen.remove(at);
            }
            let Ok(line) = self.lines.recv_timeout(PATIENCE) else {
                panic!("no line {prefix:?} after {:#?}, {:#?}", self.seen, self.readiness())
            };
            self.seen.push(line);
        }
    }

    /// What each node says of its readiness, for the message of a failure.
    fn readiness(&self) -> Vec<String> {
        let ask = |port: u16| -> std::io::Result<String> {
            let mut stream = TcpStream::connect(("127.0.0.1", port))?;
            // One that a test has stopped takes connections and never answers.
            stream.set_read_timeout(Some(Duration::from_secs(5)))?;
            stream.write_all(b"GET /-/ready HTTP/1.0\r\n\r\n")?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer)?;
            Ok(answer)
        };
        (0..self.nodes).map(|i| ask(self.port + 2 * i).unwrap_or_else(|e| e.to_string())).collect()
    }

    pub(crate) fn wait_ready(&mut self) {
        let line = self.line("cluster ready");
        assert_eq!(line, format!("cluster ready: {}", self.urls().join(" ")));
    }

    pub(crate) fn node_pids(&self) -> Vec<Pid> {
        (1..=self.nodes).map(|number| self.node_pid(number)).collect()
    }

    /// Ends nodes with SIGKILL and waits until they are ready again.
    pub(crate) fn kill(&mut self, numbers: RangeInclusive<u16>) {
        for number in numbers.clone() {
            kill_process(self.node_pid(number), Signal::KILL).unwrap();
        }
        self.wait_back(numbers);
    }

    /// Ends a node with SIGKILL and has something done to its disk before it starts again.
    pub(crate) fn kill_and<T>(&self, number: u16, change: impl FnOnce() -> T) -> T {
        let pid = self.node_pid(number);
        // Its supervisor would start it meanwhile.
        suspend(self.pid());
        kill_process(pid, Signal::KILL).unwrap();
        eventually("the node is gone", || (!is_alive(pid)).then_some(()));
        let changed = change();
        kill_process(self.pid(), Signal::CONT).unwrap();
        changed
    }

    /// Waits until nodes that were killed a moment ago are ready again.
    pub(crate) fn wait_back(&mut self, numbers: RangeInclusive<u16>) {
        let ready = |number: u16| format!("node-{number}: ready");
        // Those of the starts before.
        self.seen.retain(|line| !numbers.clone().any(|number| *line == ready(number)));
        for number in numbers {
            self.line(&format!("node-{number}: died"));
            self.line(&ready(number));
        }
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    /// Stops all nodes with SIGTERM, so that they write checkpoints.
    pub(crate) fn stop(&mut self) -> ExitStatus {
        kill_process(self.pid(), Signal::TERM).unwrap();
        self.wait_exit()
    }

    /// Returns the growing log of all nodes.
    pub(super) fn log(&self) -> &Arc<Mutex<String>> {
        &self.child.log
    }

    pub(crate) fn wait_exit(&mut self) -> ExitStatus {
        eventually("up exits", || self.child.try_wait().unwrap())
    }
}

pub(crate) fn is_alive(pid: Pid) -> bool {
    // A killed process stays as a zombie until it is waited for, where its parent is dead by init. Its first thread is one before the others
    // have ended, and they hold its files.
    thread_states(pid).any(|state| !matches!(state, 'Z' | 'X'))
}

/// Sends SIGSTOP and waits for its effect. The threads keep serving requests until one of them is scheduled to handle the signal.
pub(crate) fn suspend(pid: Pid) {
    kill_process(pid, Signal::STOP).unwrap();
    eventually("the process is suspended", || thread_states(pid).all(|state| matches!(state, 'T' | 'Z' | 'X')).then_some(()));
}

fn thread_states(pid: Pid) -> impl Iterator<Item = char> {
    let threads = fs::read_dir(format!("/proc/{}/task", pid.as_raw_nonzero())).into_iter().flatten().flatten();
    threads.filter_map(|thread| fs::read_to_string(thread.path().join("stat")).ok()?.rsplit(") ").next()?.chars().next())
}
