//! Programs of other projects. Their tests are marked with what they need.

use super::{Server, Up, eventually, free_ports};
use serde_json::json;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tempfile::TempDir;

/// Returns a program that `scripts/clients` has installed.
pub(crate) fn program(name: &str) -> PathBuf {
    PathBuf::from(std::env::var("FLOTILLA_CLIENTS").expect("FLOTILLA_CLIENTS names the Python of scripts/clients")).with_file_name(name)
}

/// Returns the command of the real Alertmanager.
pub(crate) fn real_alertmanager() -> Command {
    // Debian's build needs template files at a fixed path. A mount namespace provides empty ones for this process only.
    let script = r#"mount -t tmpfs none /usr/share && mkdir -p "$0" && touch "$0/default.tmpl" "$0/email.tmpl" && exec "$@""#;
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--mount", "sh", "-c", script, "/usr/share/prometheus/alertmanager"]);
    command.arg(program("prometheus-alertmanager"));
    command
}

/// Runs a script of `tests/clients` with the Python that `scripts/clients` set up, on the cluster's URLs. Scripts bound their own time.
pub(crate) fn run_script(script: &str, up: &Up, env: &[(&str, &str)]) {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients").join(script);
    let mut command = Command::new(program("python"));
    command.arg(script).args(up.urls()).envs(env.iter().copied()).env("PYTHONDONTWRITEBYTECODE", "1");
    for (variable, name) in
        [("AWS_CLI", "aws"), ("AWSCURL", "awscurl"), ("PROMETHEUS", "prometheus"), ("PROMTOOL", "promtool"), ("VMAGENT", "vmagent")]
    {
        command.env(variable, program(name));
    }
    let output = command.output().unwrap();
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{out}\n{err}");
}

/// A Prometheus server, killed at the end of the test.
pub(crate) struct Prometheus {
    _server: Server,
    pub(crate) url: String,
    _dir: TempDir,
}

impl Prometheus {
    pub(crate) fn start(config: &str) -> Self {
        Self::start_program("prometheus", config)
    }

    /// Starts a program of `scripts/clients`: `prometheus`, or `prometheus-2` for version 2.34.
    pub(crate) fn start_program(name: &str, config: &str) -> Self {
        Self::spawn(name, config, &["--enable-feature=native-histograms"])
    }

    /// Starts one that takes no native histograms.
    pub(crate) fn without_features(config: &str) -> Self {
        Self::spawn("prometheus", config, &[])
    }

    fn spawn(name: &str, config: &str, flags: &[&str]) -> Self {
        let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(1));
        fs::write(dir.path().join("prometheus.yml"), config).unwrap();
        let _server = Server::spawn(
            Command::new(program(name))
                .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data", &format!("--web.listen-address=127.0.0.1:{port}")])
                .args(["--web.enable-remote-write-receiver", "--log.level=warn"])
                .args(flags)
                .current_dir(dir.path())
                .env_clear(),
        );
        Self { _server, url: format!("http://127.0.0.1:{port}"), _dir: dir }
    }
}

/// SeaweedFS with all its ports on loopback, and the bucket `backups`.
pub(crate) struct Seaweed {
    _server: Server,
    pub(crate) url: String,
    pub(crate) dir: TempDir,
}

impl Seaweed {
    pub(crate) fn start() -> Self {
        #[allow(clippy::disallowed_methods, reason = "the test runner names the program")]
        let program = std::env::var("SEAWEEDFS_PROGRAM").unwrap();
        let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(8));
        let credentials = json!([{"accessKey": "backup-key", "secretKey": "backup-secret"}]);
        let identities =
            json!({"identities": [{"name": "backup", "credentials": credentials, "actions": ["Admin", "Read", "Write", "List"]}]});
        fs::write(dir.path().join("s3.json"), identities.to_string()).unwrap();
        let ports = ["master", "volume", "filer", "s3"].into_iter().zip((port..).step_by(2));
        let _server = Server::spawn(
            Command::new(program)
                .args(["server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-s3", "-s3.config=s3.json"])
                .args(["-s3.port.iceberg=0", "-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock"])
                .args(["-master.volumeSizeLimitMB=64", "-volume.max=32", "-volume.minFreeSpace=0"])
                .args(ports.flat_map(|(name, port)| [format!("-{name}.port={port}"), format!("-{name}.port.grpc={}", port + 1)]))
                .current_dir(dir.path())
                .stdout(Stdio::null()),
        );
        let server = Self { _server, url: format!("http://127.0.0.1:{}", port + 6), dir };
        eventually("the bucket exists", || server.put("backups", &[]).then_some(()));
        server
    }

    /// Returns whether a signed PUT with further arguments of curl succeeds.
    pub(crate) fn put(&self, path: &str, args: &[&str]) -> bool {
        let signed =
            ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", "backup-key:backup-secret", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"];
        let mut curl = Command::new("curl");
        curl.args(["-sf", "--noproxy", "*", "-m", "20", "-X", "PUT"]).args(signed).args(args).arg(format!("{}/{path}", self.url));
        curl.output().unwrap().status.success()
    }
}
