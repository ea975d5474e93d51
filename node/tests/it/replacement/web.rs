//! The users, the ports and the lifecycle routes of `flotilla prometheus`.

use super::{GLOBAL, status, value};
use crate::support::http::client;
use crate::support::scrape::write;
use crate::support::{FLOTILLA, Node, Server, ctl, eventually, flotilla, free_ports, get, peers, request, run};
use std::net::TcpListener;
use std::process::Command;

/// The hashes of `se:same` and `other`, from libxcrypt.
const HASHES: [&str; 2] =
    ["$2y$04$PparitlVXvFOYOqLFwKD6eGnpeN83IQcKBmv3SNv8S14bcVyjUAkC", "$2b$04$RQM70pxOdtXkC7KhWU8HGetyS3fXBbbB7Wv0xNCshin14POKhh1eK"];

#[tokio::test]
async fn basic_auth_users_guard_every_route_and_follow_their_file() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_ports(2);
    write(&dir, "prometheus.yml", GLOBAL);
    write(&dir, "web.yml", "");
    let mut node = Node::prometheus(dir.path(), port, &["--web.config.file=web.yml", "--web.route-prefix=/p", "--auth=off"]);
    for (text, expected) in [("{", 500), ("other: 1", 500), ("[]", 500), ("basic_auth_users:", 200)] {
        write(&dir, "web.yml", text);
        assert_eq!(get(port, "/-/healthy").unwrap().0, expected, "{text}");
    }
    let users = |hash: &str| write(&dir, "web.yml", &format!("\u{feff}basic_auth_users:\r\n  ann: {hash}\r\n"));
    users(HASHES[0]);
    let paths = api::routes::all().map(|route| route.path).chain(["/ui/", "/p/metrics", "/p", "/graph", "/missing"]);
    for (path, method) in paths.zip(["GET", "POST", "OPTIONS"].into_iter().cycle()) {
        assert_eq!(request(port, method, &path.replace(['{', '}', '*'], ""), "").unwrap().0, 401, "{path}");
    }
    let url = format!("{}/p/api/v1/query?query=1", node.url);
    let ask = async |user: &str, password: &str| client().get(&url).basic_auth(user, Some(password)).send().await.unwrap().status();
    for (user, password, expected) in [("ann", "se:same", 200), ("ann", "se", 401), ("bob", "se:same", 401), ("", "", 401)].repeat(2) {
        assert_eq!(ask(user, password).await, expected, "{user}:{password}");
    }
    run(flotilla().args(["health", &format!("http://ann:se%3Asame@127.0.0.1:{port}/-/healthy")])).unwrap();
    ctl(&node.url, &["--user=ann:se:same", "nodes"]).unwrap();
    users(HASHES[1]);
    assert_eq!([ask("ann", "se:same").await, ask("ann", "other").await], [401, 200]);
    for invalid in [
        "basic_auth_users: {ann: other}",
        "basic_auth_user: {ann: x}",
        "basic_auth_users: [ann]",
        "rate_limit: {basic_auth_users: {a: b}}",
        "{",
    ] {
        write(&dir, "web.yml", invalid);
        assert_eq!(ask("ann", "other").await, 500, "{invalid}");
    }
    std::fs::remove_file(dir.path().join("web.yml")).unwrap();
    assert_eq!(get(port, "/metrics").unwrap().0, 500);
    node.stop();

    let address = format!("--web.listen-address=127.0.0.1:{port}");
    let refusal =
        |flags: &[&str]| run(flotilla().current_dir(&dir).args(["prometheus", "--web.config.file=web.yml", &address]).args(flags));
    users("plain");
    assert!(refusal(&[]).unwrap_err().contains("\"ann\" is not a bcrypt hash"));
    users(HASHES[0]);
    let error =
        refusal(&["--root-access-key=AKIAROOTROOTROOTROOT", "--root-secret-key=0123456789012345678901234567890123456789"]).unwrap_err();
    assert!(error.contains("cannot be combined"), "{error}");
}

#[test]
fn a_server_beside_another_needs_only_its_own_http_port_and_quits_on_request() {
    // If this fails, another process has the port, which serves as well.
    let _taken = TcpListener::bind(base::config::settings::RPC_LISTEN_ADDRESS.default);
    let dir = tempfile::tempdir().unwrap();
    let port = free_ports(1);
    write(&dir, "prometheus.yml", GLOBAL);
    for _ in 0..2 {
        let flags = ["prometheus", &format!("--web.listen-address=127.0.0.1:{port}"), "--web.enable-quit"];
        let mut node = Node::serving(Server::spawn(flotilla().current_dir(&dir).args(flags)), port);
        assert_eq!(value(port, "absent(missing)"), "1");
        eventually("the node is healthy", || status(&node).contains("\"healthy\"").then_some(()));
        assert!(!status(&node).contains("confirm-original"));
        assert_eq!(request(port, "POST", "/-/quit", "").unwrap().0, 200);
        assert!(node.wait().success());
    }
}

/// Runs a script of `tests/clients` that starts both servers.
fn run_beside_prometheus(command: &mut Command, script: &str) {
    let dir = tempfile::tempdir().unwrap();
    command.arg(format!("{}/tests/clients/{script}", env!("CARGO_MANIFEST_DIR"))).arg(peers::program("prometheus")).arg(FLOTILLA);
    run(command.arg(free_ports(5).to_string()).current_dir(&dir).env("PYTHONDONTWRITEBYTECODE", "1"))
        .unwrap_or_else(|error| panic!("{error}"));
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS"]
fn every_field_of_the_web_configuration_admits_the_clients_that_prometheus_admits() {
    run_beside_prometheus(&mut Command::new(peers::program("python")), "web_config.py");
}

#[test]
#[ignore = "needs FLOTILLA_CLIENTS, user namespaces"]
fn every_listen_address_reaches_the_clients_that_it_reaches_in_prometheus() {
    let mut command = Command::new("unshare");
    run_beside_prometheus(command.args(["--map-root-user", "--mount", "--net"]).arg(peers::program("python")), "listen_addresses.py");
}
