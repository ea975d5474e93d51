//! The nodes' processes: start, kill, pause, stop, and what they leave behind.

use super::{Cluster, ClusterError, Wires};
use crate::check::{Breach, Findings};
use crate::cluster::clock;
use crate::util::tool::children;
use rustix::process::{Pid, Signal, kill_process};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::process::{Child, Command};
use tokio::time::Instant;

const STOP_GRACE: Duration = Duration::from_secs(30);
const LOG_TAIL_BYTES: usize = 2000;
/// What the log of a node says that refuses damaged files.
const REFUSAL: &str = "corrupt";

#[derive(Debug, Default)]
pub(super) struct Process {
    child: Option<Child>,
    paused: bool,
    /// Set when the harness has sent SIGKILL and not yet waited: the end that follows is not the node's own.
    doomed: bool,
}

/// How a node ended that was asked to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ended {
    /// Its exit status; none if a signal ended it.
    pub code: Option<i32>,
    /// From SIGTERM to its end.
    pub took: Duration,
}

impl Cluster {
    /// Starts a node that is down; a running one is left alone.
    ///
    /// # Errors
    /// If its log cannot be opened or the process not be started.
    pub async fn start(&self, node: usize) -> Result<(), ClusterError> {
        let mut process = self.processes[node].lock().await;
        if process.child.is_some() {
            return Ok(());
        }
        let spec = &self.specs[node];
        let file = |source| ClusterError::File { path: spec.log.clone(), source };
        let log = std::fs::OpenOptions::new().create(true).append(true).open(&spec.log).map_err(file)?;
        let peers: Vec<String> = self.specs.iter().take(self.initial_nodes).map(|s| s.advertised.to_string()).collect();
        let child = self
            .command(node)
            .arg("serve")
            .arg("--data")
            .arg(&spec.data)
            .args(["--web.listen-address", &spec.http.to_string()])
            .args(["--rpc.listen-address", &spec.rpc.to_string()])
            .args(["--rpc.advertise-address", &spec.advertised.to_string()])
            .args(["--node-name", &spec.name])
            .args(["--initial-nodes", &peers.join(",")])
            // In namespaces nodes serve on addresses of their own; older binaries know the word.
            .args(if self.setup.flags.iter().any(|flag| flag.starts_with("--auth=")) { &[][..] } else { &["--auth=false"] })
            .args(&self.setup.flags)
            // Says where the binary is; the node would take it for a setting of its own.
            .env_remove("FLOTILLA_BINARY")
            .stdin(Stdio::null())
            .stdout(log.try_clone().map_err(file)?)
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .map_err(|source| ClusterError::Spawn { binary: self.binary(node).to_path_buf(), source })?;
        self.pids.set(node, child.id());
        *process = Process { child: Some(child), ..Process::default() };
        Ok(())
    }

    /// The node's binary in its namespace and under its clock. In namespaces the node dies with this process, whatever ends it.
    fn command(&self, node: usize) -> Command {
        let mut command = match &self.wires {
            Wires::Switch(switch) => {
                let mut command = Command::new("nsenter");
                command.arg(format!("--net={}", switch.namespaces()[node].display()));
                command.args(["--", "setpriv", "--pdeathsig", "KILL", "--"]).arg(self.binary(node));
                command
            }
            Wires::Proxies { .. } => Command::new(self.binary(node)),
        };
        if let Some(library) = &self.clock_library {
            command.envs(clock::variables(library, &self.specs[node].clock));
        }
        command
    }

    /// Kills a node with SIGKILL and waits for its end; false if it was down.
    pub async fn kill(&self, node: usize) -> bool {
        let mut process = self.processes[node].lock().await;
        let Some(mut child) = process.child.take() else { return false };
        let _ended = child.kill().await;
        self.pids.set(node, None);
        *process = Process::default();
        true
    }

    /// Kills several nodes at the same moment; returns those that ran.
    pub async fn kill_together(&self, nodes: &[usize]) -> Vec<usize> {
        for node in nodes {
            let mut process = self.processes[*node].lock().await;
            process.doomed = send(&process, Signal::KILL);
        }
        let mut killed = Vec::new();
        for node in nodes {
            if self.kill(*node).await {
                killed.push(*node);
            }
        }
        killed
    }

    /// Stops a running node with SIGSTOP; false if it is down or stopped already.
    pub async fn pause(&self, node: usize) -> bool {
        let mut process = self.processes[node].lock().await;
        if process.paused || process.child.is_none() {
            return false;
        }
        process.paused = send(&process, Signal::STOP);
        process.paused
    }

    /// Lets a stopped node go on.
    pub async fn resume(&self, node: usize) {
        let mut process = self.processes[node].lock().await;
        send(&process, Signal::CONT);
        process.paused = false;
    }

    /// Whether a node runs and is not stopped.
    pub async fn is_running(&self, node: usize) -> bool {
        let process = self.processes[node].lock().await;
        process.child.is_some() && !process.paused
    }

    /// Notes and forgets nodes that ended without being killed by the harness; returns those that had no excuse.
    pub async fn reap(&self, findings: &Findings) -> Vec<usize> {
        let mut gone = Vec::new();
        for (node, process) in self.processes.iter().enumerate() {
            let mut process = process.lock().await;
            if process.doomed {
                continue;
            }
            let Some(status) = process.child.as_mut().and_then(|c| c.try_wait().ok().flatten()) else { continue };
            *process = Process::default();
            self.pids.set(node, None);
            if self.excused[node].load(Ordering::SeqCst) {
                self.excused_ends[node].fetch_add(1, Ordering::SeqCst);
                continue;
            }
            let tail = self.log_tail(node);
            if self.damaged[node].load(Ordering::SeqCst) && tail.to_lowercase().contains(REFUSAL) {
                self.excused_ends[node].fetch_add(1, Ordering::SeqCst);
                self.refused.lock().push(node);
                continue;
            }
            findings.note(Breach::Crash, node as u64, gone.len() as i64, || {
                format!("node-{} ended by itself: {status}; its log ends: {tail}", node + 1)
            });
            gone.push(node);
        }
        gone
    }

    /// Stops one node: SIGTERM, after a grace SIGKILL; none if it was down or had to be killed.
    pub async fn stop(&self, node: usize) -> Option<Ended> {
        let mut process = self.processes[node].lock().await;
        let began = Instant::now();
        send(&process, Signal::CONT);
        send(&process, Signal::TERM);
        let mut child = process.child.take()?;
        let waited = tokio::time::timeout(STOP_GRACE, child.wait()).await;
        let ended = match waited {
            Ok(status) => Some(Ended { code: status.ok().and_then(|status| status.code()), took: began.elapsed() }),
            Err(_) => {
                let _ended = child.kill().await;
                None
            }
        };
        self.pids.set(node, None);
        // One that another fault had sent SIGKILL before did not end by our signal.
        let was_doomed = std::mem::take(&mut *process).doomed;
        ended.filter(|_| !was_doomed)
    }

    /// The process id of a node that runs.
    pub async fn pid(&self, node: usize) -> Option<u32> {
        self.processes[node].lock().await.child.as_ref().and_then(Child::id)
    }

    /// Stops all nodes: SIGTERM, after a grace SIGKILL. Tells of each that ran how it ended, none if it had to be killed.
    pub async fn stop_all(&self) -> Vec<(usize, Option<Ended>)> {
        let began = Instant::now();
        for node in 0..self.specs.len() {
            self.signal(node, Signal::CONT).await;
            self.signal(node, Signal::TERM).await;
        }
        let mut all = Vec::new();
        for (node, process) in self.processes.iter().enumerate() {
            let mut process = process.lock().await;
            let Some(mut child) = process.child.take() else { continue };
            let waited = tokio::time::timeout_at(began + STOP_GRACE, child.wait()).await;
            let ended = waited.ok().map(|status| Ended { code: status.ok().and_then(|status| status.code()), took: began.elapsed() });
            if ended.is_none() {
                let _ended = child.kill().await;
            }
            self.pids.set(node, None);
            all.push((node, ended));
        }
        all
    }

    /// Takes note of a node that was asked to end and ended with an error.
    pub fn note_end(&self, node: usize, ended: Option<Ended>, findings: &Findings) {
        if let Some(Ended { code, .. }) = ended
            && code != Some(0)
        {
            findings.note(Breach::Crash, node as u64, -1, || {
                format!("node-{} ended with {code:?} after SIGTERM; its log ends: {}", node + 1, self.log_tail(node))
            });
        }
    }

    /// The end of a node's log.
    #[must_use]
    pub fn log_tail(&self, node: usize) -> String {
        let text = std::fs::read(&self.specs[node].log).unwrap_or_default();
        String::from_utf8_lossy(&text[text.len().saturating_sub(LOG_TAIL_BYTES)..]).trim().to_string()
    }

    /// Notes each node whose log reports a panic.
    pub fn note_panics(&self, findings: &Findings) {
        for (place, line) in (0..).zip(panics(&self.setup.out)) {
            findings.note(Breach::Crash, place, i64::MAX, || line);
        }
    }

    async fn signal(&self, node: usize, signal: Signal) {
        send(&*self.processes[node].lock().await, signal);
    }
}

/// The first panic in the log of each node in `out`, or in a folder directly below it, with the log's name.
#[must_use]
pub fn panics(out: &Path) -> Vec<String> {
    let is_log = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "log");
    // Data directories, which have logs of RocksDB, lie one level deeper.
    let logs = children(out).flat_map(|child| children(&child).chain([child])).filter(is_log);
    let first = |log: PathBuf| {
        let text = std::fs::read(&log).ok()?;
        let line = String::from_utf8_lossy(&text).lines().find(|line| line.contains("panicked"))?.to_string();
        Some(format!("{}: {line}", log.strip_prefix(out).unwrap_or(&log).display()))
    };
    logs.filter_map(first).collect()
}

fn send(process: &Process, signal: Signal) -> bool {
    let pid = process.child.as_ref().and_then(Child::id).and_then(|pid| Pid::from_raw(pid as i32));
    pid.is_some_and(|pid| kill_process(pid, signal).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Setup;

    /// A node that refuses to start as long as there is what it stored, unless that holds `wait`.
    const REFUSES: &str = "[ -e \"$3\" ] || exec sleep 60\n[ -e \"$3/wait\" ] && exec sleep 60\necho Corruption; exit 1";

    /// A cluster whose nodes are a shell script, with the data directory as `$3`.
    async fn scripted(dir: &Path, nodes: usize, script: &str) -> Cluster {
        let (text, binary) = (dir.join("node.sh"), dir.join("node"));
        std::fs::write(&text, format!("#!/bin/sh\n{script}\n")).unwrap();
        // A file that this process writes is busy, and cannot be run, while a child that another test has forked still holds it open.
        assert!(Command::new("install").arg(text).arg(&binary).status().await.unwrap().success());
        Cluster::prepare(Setup { nodes, binary, out: dir.into(), ..Setup::default() }).await.unwrap()
    }

    #[tokio::test]
    async fn a_node_that_ends_by_itself_is_a_finding_and_a_killed_one_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = scripted(dir.path(), 2, "echo started \"$@\"\ncase \"$3\" in *node-1/data) exit 7;; esac\nexec sleep 60").await;
        let findings = Findings::default();
        for node in 0..2 {
            cluster.start(node).await.unwrap();
        }
        let ended = async {
            while cluster.reap(&findings).await.is_empty() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(STOP_GRACE, ended).await.unwrap();
        assert_eq!(findings.count(Breach::Crash), 1);
        assert!(findings.evidence()[0].contains("exit status: 7") && findings.evidence()[0].contains("started serve"));
        assert!(!cluster.is_running(0).await && cluster.is_running(1).await);
        assert!(cluster.pause(1).await && !cluster.pause(1).await && !cluster.is_running(1).await);
        assert_eq!(cluster.kill_together(&[0, 1]).await, vec![1]);
        assert!(cluster.reap(&findings).await.is_empty() && findings.count(Breach::Crash) == 1);
        let again = Cluster::prepare(Setup { nodes: 2, binary: "/bin/true".into(), out: dir.path().into(), ..Setup::default() }).await;
        assert!(again.unwrap_err().to_string().ends_with("node-1: entity already exists"), "its logs would count as another's");
    }

    #[tokio::test]
    async fn a_node_that_refuses_damaged_files_is_no_finding_and_gets_an_empty_disk_even_if_it_was_started_again() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = scripted(dir.path(), 1, REFUSES).await;
        let (findings, data) = (Findings::default(), cluster.specs()[0].data.clone());
        std::fs::create_dir(&data).unwrap();
        cluster.note_damage(0, true);
        assert_eq!(cluster.damaged(), Some(0));
        cluster.start(0).await.unwrap();
        let ended = async {
            while cluster.excused_ends(0) == 0 {
                assert!(cluster.reap(&findings).await.is_empty());
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(STOP_GRACE, ended).await.unwrap();
        std::fs::write(data.join("wait"), "").unwrap();
        cluster.start(0).await.unwrap();
        let early = cluster.pid(0).await;
        assert_eq!(cluster.replace_refused().await, Ok(vec![0]));
        assert!(!data.exists() && cluster.damaged().is_none() && findings.is_clean());
        assert!(cluster.is_running(0).await && cluster.pid(0).await != early);
    }

    #[test]
    fn i24_a_panic_is_found_in_the_log_of_any_cluster_of_a_run() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("open")).unwrap();
        std::fs::write(dir.path().join("node-1.log"), "started\n").unwrap();
        assert!(panics(dir.path()).is_empty());
        std::fs::write(dir.path().join("open/node-2.log"), "started\nthread 'main' panicked at a.rs:1\n").unwrap();
        assert_eq!(panics(dir.path()), ["open/node-2.log: thread 'main' panicked at a.rs:1"]);
    }

    #[tokio::test]
    async fn nodes_that_crashed_or_refused_their_files_are_revived() {
        let dir = tempfile::tempdir().unwrap();
        let crashes_once = r#"case "$3" in *node-2/data) mkdir "$3" && exit 7; exec sleep 60;; esac"#;
        let cluster = scripted(dir.path(), 2, &format!("{crashes_once}\n{REFUSES}")).await;
        let (findings, data) = (Findings::default(), [0, 1].map(|node| &cluster.specs()[node].data));
        std::fs::create_dir(data[0]).unwrap();
        cluster.note_damage(0, true);
        for node in 0..2 {
            cluster.start(node).await.unwrap();
        }
        let both_ended = async {
            while cluster.excused_ends(0) == 0 || findings.is_clean() {
                cluster.revive(&findings).await.unwrap();
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(STOP_GRACE, both_ended).await.unwrap();
        assert!(cluster.is_running(0).await && cluster.is_running(1).await);
        assert_eq!((data.map(|data| data.exists()), findings.count(Breach::Crash)), ([false, true], 1));
    }
}
