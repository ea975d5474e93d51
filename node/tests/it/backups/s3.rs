//! Backups in a real S3 server.

use super::BackupCluster;
use super::clouds::round_trip;
use super::disaster::drill;
use crate::support::peers::Seaweed;
use crate::support::{has_labels, key_flag};
use std::fs;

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
    let site = BackupCluster::start(1, &with_secret("backup-secret"));
    site.operator.job("verify");
    let own = site.operator.job("create");
    assert!(site.operator.job(&format!("forget {}", own["id"].as_str().unwrap()))["bytes"].as_u64() > Some(0));
    assert_eq!(site.operator.ctl("backup list").unwrap().as_array().unwrap().len(), 2);
    let error = BackupCluster::start(1, &with_secret("wrong-secret")).operator.ctl("backup list").unwrap_err();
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
    round_trip(&BackupCluster::start(1, &flags)).await;
}
