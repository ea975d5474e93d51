//! The ways around access control: the RPC port, the files of a node, and `/metrics`.

use crate::support::{AS_ROOT, AUTH, Secured, Single, Who, backup_job, ctl_text, eventually, eventually_async, files, flotilla};
use crate::support::{FLOTILLA, Node, free_ports, now_ms, run, series, sum_of};
use reqwest::{Method, StatusCode};
use serde_json::json;
use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

#[test]
fn with_access_control_the_rpc_port_needs_loopback_mutual_tls_or_a_declaration() {
    let files = "--rpc.tls-ca-file=a --rpc.tls-cert-file=b --rpc.tls-key-file=c --rpc.advertise-address=n:1";
    for (host, flags, starts) in [
        ("0.0.0.0", "--rpc.tls=off", false),
        ("", "--rpc.tls=optional", false),
        ("n1.example", "--rpc.trusted-network=false", false),
        ("0.0.0.0", "--rpc.tls=required", true),
        ("0.0.0.0", "--rpc.tls=optional --rpc.trusted-network", true),
        ("0.0.0.0", "--auth=off", true),
        ("127.0.0.1", "--rpc.tls=off", true),
        ("[::1]", "--rpc.tls=off", true),
    ] {
        let flags = format!("serve --config.check {} {} {files} --rpc.listen-address={host}:1 {flags}", AUTH[1], AUTH[2]);
        let checked = run(flotilla().args(flags.split(' ')));
        assert_eq!(checked.is_ok(), starts, "{flags}: {checked:?}");
        assert!(checked.err().is_none_or(|error| error.contains("--rpc.trusted-network")));
    }
    let node = Single::start_with("true", "0.0.0.0", &[&AUTH[..], &["--rpc.trusted-network"]].concat());
    assert!(!ctl_text(&node.url, &[AS_ROOT, "status"]).unwrap().contains("RPC port"));
}

#[test]
fn the_commands_in_the_refusal_of_an_open_rpc_port_start_the_node() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(2));
    let advertised = format!("--rpc.advertise-address=127.0.0.1:{}", port + 1);
    let flags = [&AUTH[..], &["--bootstrap", "--cluster.name=prod", "--node-name=n1", &advertised]].concat();
    let start = |flags: &[&str]| Node::start_with(flotilla().current_dir(&dir), "0.0.0.0", Path::new("data"), port, flags);
    let mut refused = start(&flags);
    assert_eq!((refused.wait().code(), dir.path().join("data").exists()), (Some(2), false));
    let error = refused.kill();
    for command in error.lines().filter_map(|line| line.trim().strip_prefix("flotilla ctl ")) {
        run(flotilla().current_dir(&dir).arg("ctl").args(command.split_whitespace().take_while(|word| *word != "#"))).unwrap();
    }
    let added = error.lines().find_map(|line| line.trim().strip_prefix("flotilla serve ... ")).unwrap();
    let mut node = start(&flags.into_iter().chain(added.split(' ')).collect::<Vec<_>>());
    eventually("the node is ready", || node.is_ready().then_some(()));
    assert_eq!(["certs", "certs/n1.key", "certs/ca.crt"].map(|name| mode(&dir.path().join(name))), [0o700, 0o600, 0o644]);
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).map_or(0, |found| found.permissions().mode() & 0o777)
}

/// Returns the files below `root`, and the directories between them, that have one of the permissions `bits`.
fn with_bits(root: &Path, bits: u32) -> Vec<PathBuf> {
    let files = files(root);
    assert!(!files.is_empty(), "{}", root.display());
    let paths = files.iter().flat_map(|file| file.ancestors().take_while(|path| *path != root));
    paths.filter(|path| mode(path) & bits != 0).map(Path::to_owned).collect()
}

#[tokio::test]
async fn only_the_owner_can_read_what_is_created_except_for_blocks_in_a_directory_of_prometheus() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(2));
    let [own, backups, cold, prometheus] = ["own", "own-backups", "own-cold", "prometheus"].map(|name| dir.path().join(name));
    for folder in [&own, &backups, &cold, &prometheus] {
        fs::create_dir(folder).and_then(|()| fs::set_permissions(folder, Permissions::from_mode(0o755))).unwrap();
    }
    let without_umask = || {
        let mut shell = Command::new("sh");
        shell.current_dir(&own).args(["-c", "umask 0 && exec \"$@\"", "sh", FLOTILLA]);
        shell
    };
    let stores = [format!("--backup.url=file://{}", backups.display()), format!("--cold.url=file://{}", cold.display())];
    let mut node = Node::start_with(&mut without_umask(), "127.0.0.1", Path::new("a/data"), port, &["--bootstrap", &stores[0], &stores[1]]);
    eventually("the node is ready", || node.is_ready().then_some(()));
    crate::support::Caller::unpooled(&node.url).store(0, vec![series(&[("__name__", "m")], &[(now_ms() - 1000, 1.0)])]).await;
    backup_job(&node.url, "create");
    eventually("the cold store has its ID", || files(&cold).pop());
    let start = format!("--start={}", now_ms() / 1000 - 600);
    for (format, output) in [("openmetrics", Path::new("m.txt")), ("blocks", Path::new("blocks")), ("blocks", &prometheus)] {
        run(without_umask().args(["tool", "export", "--url", &node.url, &start, "--format", format, "--output"]).arg(output)).unwrap();
    }
    node.stop();
    for root in [&own, &backups, &cold] {
        assert_eq!((with_bits(root, 0o077), mode(root)), (Vec::new(), 0o755));
    }
    assert_eq!(with_bits(&prometheus, 0o004), with_bits(&prometheus, 0o400));

    // Earlier releases left everything open.
    run(Command::new("chmod").args(["-R", "go+rX"]).args([&own, &backups, &cold])).unwrap();
    let data = own.join("a/data");
    let _node = Node::start(&data, port, &[&stores[0], &stores[1]]);
    let folders = [&backups, &cold].map(|root| fs::read_dir(root).unwrap().next().unwrap().unwrap().path());
    for closed in folders.into_iter().chain(["raftdb", "chunkdb"].map(|name| data.join(name))) {
        eventually("the folder is closed", || (mode(&closed) == 0o700).then_some(()));
    }
}

#[tokio::test]
async fn metrics_show_no_secret_and_workspaces_only_to_those_who_may_read_the_cluster() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("token"), "for-metrics\n").unwrap();
    let token_file = format!("--auth.metrics-token-file={}/token", dir.path().display());
    let node = Secured::start(&[&token_file, "--egress.allow=127.0.0.0/8", "--self-metrics.interval=0"]).await;
    let world = &node.world;
    let id = world.workspace("team").await;
    let receiver = crate::support::http::serve(axum::Router::new().fallback(async || StatusCode::NO_CONTENT)).await;
    let destination = format!("remote_write: [{{name: private-name, url: '{receiver}/hunter2/write?key=hunter2'}}]");
    node.owner.succeed(Method::PUT, &format!("/workspaces/{id}/forwarding"), destination).await;
    for workspace in [id.as_str(), "default"] {
        let samples = vec![series(&[("__name__", "m")], &[(now_ms(), 1.0)])];
        assert!(node.owner.write(0, &format!("/workspaces/{workspace}/api/v1/remote_write"), samples).await.0.is_success());
    }
    let scrape = async |who: &Who| world.ask(who, Method::GET, "/metrics").await;
    eventually_async("the destination is shown", async || scrape(&Who::Root).await.2.contains("private-name").then_some(())).await;

    let token = |token: &str| Who::Token { token: token.to_owned(), actions: &[], is_everywhere: false };
    let callers = [
        (Who::Nobody, false),
        (Who::WrongSecret, false),
        (token("for-metric"), false),
        (world.user("tenant", &["aps:*"], json!("*")).await, false),
        (world.user("operator", &["flotilla:ReadCluster"], json!("*")).await, true),
        (token("for-metrics"), true),
        (Who::Root, true),
    ];
    for (number, (who, sees_all)) in callers.iter().enumerate() {
        let (status, _, text) = scrape(who).await;
        assert_eq!((status, sum_of(&text, "flotilla_ingest_samples_total{", &[])), (StatusCode::OK, 2.0), "{number}");
        assert_eq!([&id, "private-name", &receiver].map(|part| text.contains(part)), [*sees_all; 3], "{number}");
        assert!(!text.contains("hunter2") && text.contains("flotilla_forward_lag_seconds{workspace="), "{number}");
    }
    assert_eq!(world.ask(&token("for-metrics"), Method::GET, "/cluster/status").await.0, StatusCode::FORBIDDEN);
}
