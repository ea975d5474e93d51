//! Backups in a real S3 server.

use super::clouds::round_trip;
use super::disaster::drill;
use super::{Site, has_labels, key_flag};
use crate::local::{eventually, free_ports};
use serde_json::json;
use std::fs;
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

/// SeaweedFS with all its ports on loopback, and the bucket `backups`.
pub(crate) struct Seaweed {
    child: Child,
    pub(crate) url: String,
    dir: TempDir,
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
        let child = Command::new(program)
            .args(["server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-s3", "-s3.config=s3.json"])
            .args(["-s3.port.iceberg=0", "-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock"])
            .args(["-master.volumeSizeLimitMB=64", "-volume.max=32", "-volume.minFreeSpace=0"])
            .args(ports.flat_map(|(name, port)| [format!("-{name}.port={port}"), format!("-{name}.port.grpc={}", port + 1)]))
            .current_dir(dir.path())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let server = Self { child, url: format!("http://127.0.0.1:{}", port + 6), dir };
        eventually("the bucket exists", || server.put("backups", &[]).then_some(()));
        server
    }

    /// Returns whether a signed PUT with further arguments of curl succeeds.
    fn put(&self, path: &str, args: &[&str]) -> bool {
        let signed =
            ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", "backup-key:backup-secret", "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"];
        let mut curl = Command::new("curl");
        curl.args(["-sf", "--noproxy", "*", "-m", "20", "-X", "PUT"]).args(signed).args(args).arg(format!("{}/{path}", self.url));
        curl.output().unwrap().status.success()
    }
}

impl Drop for Seaweed {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SeaweedFS"]
async fn three_nodes_are_restored_from_a_bucket_into_five() {
    let (server, keys) = (Seaweed::start(), tempfile::tempdir().unwrap());
    let credentials = keys.path().join("credentials");
    fs::write(&credentials, "[default]\naws_access_key_id = backup-key\naws_secret_access_key = backup-secret\n").unwrap();
    let store = ["--backup.url=s3://backups/some/prefix".to_owned(), format!("--backup.endpoint={}", server.url), key_flag(&keys)];
    drill(&[&store[..], &[format!("--backup.credentials-file={}", credentials.display())]].concat(), None, &[5]).await;
    assert!(!has_labels(server.dir.path()));

    let with_secret =
        |secret: &str| [&store[..], &["--backup.access-key=backup-key".into(), format!("--backup.secret-key={secret}")]].concat();
    let site = Site::start(1, &with_secret("backup-secret"));
    site.operator.job("verify");
    let own = site.operator.job("create");
    assert!(site.operator.job(&format!("forget {}", own["id"].as_str().unwrap()))["bytes"].as_u64() > Some(0));
    assert_eq!(site.operator.ctl("backup list").unwrap().as_array().unwrap().len(), 2);
    let error = Site::start(1, &with_secret("wrong-secret")).operator.ctl("backup list").unwrap_err();
    assert!(error.contains("SignatureDoesNotMatch"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SeaweedFS"]
async fn a_workspace_is_restored_from_a_bucket_with_object_lock() {
    let server = Seaweed::start();
    assert!(server.put("locked", &["-H", "x-amz-bucket-object-lock-enabled: true"]));
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
                <Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule></ObjectLockConfiguration>";
    assert!(server.put("locked?object-lock=", &["-H", "content-type: application/xml", "--data-binary", lock]));
    let file = server.dir.path().join("credentials");
    fs::write(&file, "[profile ops]\naws_access_key_id = backup-key\naws_secret_access_key = backup-secret\n").unwrap();
    let flags = [
        "--backup.url=s3://locked".to_owned(),
        format!("--backup.endpoint={}", server.url),
        "--aws.credentials=profile".to_owned(),
        "--aws.profile=ops".to_owned(),
        format!("--aws.credentials-file={}", file.display()),
    ];
    round_trip(&Site::start(1, &flags)).await;
}
