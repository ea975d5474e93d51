//! `flotilla up` as its user sees it: real processes.

use crate::support::{Up, eventually, flotilla, free_ports, is_alive, suspend};
use base::client::Trust;
use base::config::Address;
use cli::probe::{Target, check};
use rustix::process::{Signal, getpgid, kill_process};
use std::net::TcpStream;
use std::process::Stdio;

#[test]
fn local_cluster_starts_heals_and_stops() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::ready(3, &dir, &[]);

    // Each node is a process of its own in up's group, and wrote its number where it is looked for.
    let group = getpgid(Some(up.pid())).unwrap();
    for pid in up.node_pids() {
        assert_eq!(getpgid(Some(pid)).unwrap(), group);
    }
    for url in up.urls() {
        // One that was ready is not while a shard changes its leader.
        let target = Target::parse(&format!("{url}/-/ready"), &Trust::default()).unwrap();
        eventually("the node is ready", || check(&target).ok());
    }

    // A node that is killed comes back on its ports with its data.
    for line in ["node-2: started", "node-2: ready"] {
        up.line(line);
    }
    let killed = up.node_pid(2);
    kill_process(killed, Signal::KILL).unwrap();
    up.line("node-2: died, signal: 9 (SIGKILL)");
    up.line("node-2: started");
    up.line("node-2: ready");
    assert_ne!(up.node_pid(2), killed);
    assert!(!is_alive(killed));

    // SIGTERM stops all nodes by their own way.
    let pids = up.node_pids();
    kill_process(up.pid(), Signal::TERM).unwrap();
    assert_eq!(up.wait_exit().code(), Some(0));
    for number in 1..=3 {
        up.line(&format!("node-{number}: stopped"));
    }
    assert!(pids.into_iter().all(|pid| !is_alive(pid)));
}

#[test]
fn nodes_die_with_their_supervisor() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(3, &dir, &[]);
    let pids = up.node_pids();
    kill_process(up.pid(), Signal::KILL).unwrap();
    eventually("all nodes are gone", || pids.iter().all(|pid| !is_alive(*pid)).then_some(()));
    // A process is gone for its parent before the last of its threads has closed what it held.
    for port in (0..2 * up.nodes).map(|number| up.port + number) {
        eventually("the port is free", || TcpStream::connect(("127.0.0.1", port)).is_err().then_some(()));
    }
}

#[test]
fn second_signal_exits_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let mut up = Up::ready(1, &dir, &[]);
    let pid = up.node_pid(1);
    // A node that is stopped in its tracks cannot drain, so that the second signal finds up waiting for it.
    suspend(pid);
    kill_process(up.pid(), Signal::INT).unwrap();
    up.line("SIGINT: stopping all nodes");
    kill_process(up.pid(), Signal::INT).unwrap();
    assert_eq!(up.wait_exit().code(), Some(130));
    eventually("the node is gone", || (!is_alive(pid)).then_some(()));
}

#[test]
fn health_command_tells_whether_a_url_answers_200() {
    let closed = Target::new(Address::new("127.0.0.1", free_ports(1)), "/-/ready");
    let health = |url: &str| flotilla().args(["health", url]).stderr(Stdio::null()).status().unwrap();
    assert_eq!(health(&format!("http://{}{}", closed.address, closed.path)).code(), Some(1));
    assert_eq!(health("ftp://127.0.0.1").code(), Some(1));
}

#[test]
fn bad_configuration_is_told_whole_before_anything_starts() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let output =
        flotilla().args(["up", "--nodes", "3", "--query.timeout=soon", "--storage.memory=1", "--data"]).arg(&data).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(text.contains("2 problems in the configuration"), "{text}");
    assert!(text.contains("flag --query.timeout") && text.contains("flag --storage.memory"), "{text}");
    assert!(!data.exists());
}

#[test]
fn no_node_starts_if_another_cluster_has_a_port_or_a_directory() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &[]);
    let taken_port: u16 = up.urls()[0].rsplit(':').next().unwrap().parse().unwrap();
    let start = |port: u16, data: &std::path::Path| {
        let mut command = flotilla();
        command.args(["up", "--nodes=1", &format!("--http-port={port}"), "--data"]).arg(data);
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let others = [
        (start(taken_port, &dir.path().join("other")), format!("cannot listen on 127.0.0.1:{taken_port}")),
        (start(free_ports(2), &dir.path().join("data")), "another process is running on".to_owned()),
    ];
    for (other, cause) in others {
        let output = other.wait_with_output().unwrap();
        assert!(!output.status.success() && output.stdout.is_empty(), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(&cause), "{output:?}");
    }
}
