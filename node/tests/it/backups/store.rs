//! One node and its store: mistaken deletes, damage, removal, the schedule, and stores that fail.

use super::{BackupCluster, count, day_files, folder_flag, read_all};
use crate::support::{DAY_MS, eventually, files, has_labels, http, key_flag, now_ms};
use axum::http::HeaderMap;
use exchange::chunk::Encoder;
use exchange::frame::write_series;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use std::fs;
use std::net::TcpListener;

fn id(job: &Value) -> &str {
    job["id"].as_str().unwrap()
}

#[tokio::test]
async fn deleted_series_are_restored_beside_their_workspace() {
    let store = tempfile::tempdir().unwrap();
    let site = BackupCluster::start(1, &[folder_flag(&store)]);
    let operator = &site.operator;
    let first_ms = operator.import_history("default").await;
    let (whole, first) = (operator.contents("default").await, operator.job("create --workspace default"));
    assert!(has_labels(store.path()), "the byte search finds labels that are not encrypted");
    operator.succeed(Method::POST, "/api/v1/admin/tsdb/delete_series?match[]=%7Bid%3D~%22narwhal-1.*%22%7D", "").await;
    let (rest, second) = (operator.contents("default").await, operator.job("create"));
    assert_eq!((whole.len(), rest.len()), (12, 9));

    assert!(operator.ctl("backup restore --workspace default").unwrap_err().contains("--as ALIAS"));
    assert!(operator.ctl("backup restore").unwrap_err().contains("has samples from before the backup"));
    assert!(operator.ctl("backup restore nothing").unwrap_err().contains("there is no backup nothing"));
    let restore =
        |args: &str| operator.job(&format!("restore {args} --workspace default --as old"))["workspaces"][0].as_str().unwrap().to_owned();
    let old = restore(id(&first));
    assert_eq!(operator.contents(&old).await, whole);
    let query = format!("query=count(count_over_time(quixotic_metric[9d]))by(__workspace__)&time={}", first_ms / 1000 + 3 * 86_400);
    let both = operator.get(&format!("/workspaces/default%7C{old}/api/v1/query?{query}")).await;
    let mut counts: Vec<&str> = both["data"]["result"].as_array().unwrap().iter().map(|one| one["value"][1].as_str().unwrap()).collect();
    counts.sort_unstable();
    assert_eq!(counts, ["12", "9"]);

    // The second backup has carried out the delete, and needs nothing of the first.
    let before = files(store.path()).len();
    assert!(operator.job(&format!("forget {}", id(&first)))["bytes"].as_u64() > Some(0));
    assert!(files(store.path()).len() < before);
    assert_eq!(operator.contents(&restore("newest")).await, rest);
    let part = restore(&format!("newest --start {} --end {}", first_ms / 1000 + 43_200, first_ms / 1000 + 86_400));
    assert_eq!(count(&operator.contents(&part).await), 9 * 51);

    let third = operator.job(&format!("create --workspace {old}"));
    operator.succeed(Method::DELETE, &format!("/workspaces/{old}"), "").await;
    operator.job(&format!("restore --workspace {old}"));
    assert_eq!(operator.contents(&old).await, whole, "a deleted workspace comes back under its ID");
    for backup in [second, third] {
        operator.job(&format!("forget {}", id(&backup)));
    }
    assert_eq!((operator.ctl("backup list").unwrap(), files(store.path())), (json!([]), Vec::new()));
}

#[tokio::test]
async fn damage_is_named_and_the_rest_is_restored_on_request() {
    let (store, keys) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let site = BackupCluster::start(1, &[folder_flag(&store), key_flag(&keys)]);
    let operator = &site.operator;
    let first_ms = operator.import_history("default").await;
    let (whole, backup) = (operator.contents("default").await, operator.job("create"));
    operator.job("verify");
    let segment =
        |day: i64| day_files(store.path(), "default", first_ms + day * DAY_MS).into_iter().find(|path| path.extension().unwrap() == "0");
    let (flipped, removed) = (segment(1).unwrap(), segment(0).unwrap());
    let mut bytes = fs::read(&flipped).unwrap();
    bytes[100] ^= 1;
    fs::write(&flipped, bytes).unwrap();
    fs::remove_file(&removed).unwrap();
    let [flipped, removed] = [flipped, removed].map(|path| path.file_name().unwrap().to_str().unwrap().to_owned());
    let error = operator.ctl("backup verify --wait").unwrap_err();
    assert!(
        error.contains(&format!("{flipped}@0 is damaged: wrong checksum")) && error.contains(&format!("{removed} is missing")),
        "{error}"
    );

    let error = operator.ctl("backup restore --workspace default --as copy --wait").unwrap_err();
    assert!(error.contains(&flipped), "{error}");
    let copy = operator.await_job("the failed restore", |_| true)["workspaces"][0].as_str().unwrap().to_owned();
    let query = |days: i64, more: &str| {
        let time = (first_ms + days * DAY_MS) / 1000 - 1;
        format!("/workspaces/{copy}/api/v1/query?query=count(count_over_time(quixotic_metric[1h]))&time={time}{more}")
    };
    assert_eq!(operator.get(&query(3, "")).await["data"]["result"][0]["value"][1], "12", "the newest day came first");
    let (status, body) = operator.send_once(Method::GET, &query(1, ""), "").await.with_text();
    assert!(status == StatusCode::SERVICE_UNAVAILABLE && body.contains("is being restored"));
    assert!(operator.get(&query(1, "&partial_response=true")).await["warnings"][0].as_str().unwrap().contains("still missing"));

    assert!(operator.get(&format!("/workspaces/{copy}/api/v1/labels")).await["warnings"][0].as_str().unwrap().contains("still missing"));
    operator.send_once(Method::POST, &format!("/workspaces/{copy}/api/v1/read"), read_all()).await.expect(503);

    assert_eq!(operator.job("resume --skip-damaged")["damaged"].as_array().unwrap().len(), 2);
    assert!((1200..3600).contains(&count(&operator.contents(&copy).await)));
    assert!(operator.get(&query(1, "")).await["warnings"][0].as_str().unwrap().contains("skipped damaged objects"));

    // The next backup does not build on the damaged objects.
    assert_ne!(id(&operator.job("create")), id(&backup));
    operator.job("verify");
    let healed = operator.job("restore --workspace default --as healed");
    assert_eq!(operator.contents(healed["workspaces"][0].as_str().unwrap()).await, whole);

    let without_key = BackupCluster::start(1, &[folder_flag(&store)]);
    assert!(without_key.operator.ctl("backup restore").unwrap_err().contains("--storage.encryption-key-file"));
    assert!(without_key.operator.ctl(&format!("backup forget {}", id(&backup))).unwrap_err().contains("belongs to cluster"));
}

#[tokio::test]
async fn skipping_damage_fails_if_it_leaves_no_sample() {
    let store = tempfile::tempdir().unwrap();
    let site = BackupCluster::start(1, &[folder_flag(&store)]);
    let operator = &site.operator;
    let first_ms = operator.import_history("default").await;
    operator.job("create");
    let remove =
        |day: i64| day_files(store.path(), "default", first_ms + day * DAY_MS).iter().for_each(|path| fs::remove_file(path).unwrap());
    let restore = "restore --workspace default --as copy --skip-damaged";
    [1, 2, 3].into_iter().for_each(remove);
    let copy = operator.job(restore)["workspaces"][0].as_str().unwrap().to_owned();
    assert!(count(&operator.contents(&copy).await) > 0, "the oldest day is left");

    remove(0);
    operator.failure("restore --workspace default --as copy");
    let failure = operator.failure("resume --skip-damaged");
    assert!(failure.contains("damage has left no sample of workspace"), "{failure}");
    assert!(operator.failure("resume").contains("end it with `flotilla ctl backup cancel`"));
    operator.ctl("backup cancel").unwrap();
    let failure = operator.failure(restore);
    assert!(failure.contains("damage has left no sample of workspace"), "{failure}");
}

#[tokio::test]
async fn the_backup_must_be_named_if_a_deleted_workspace_has_a_successor() {
    let store = tempfile::tempdir().unwrap();
    let site = BackupCluster::start(1, &[folder_flag(&store)]);
    let operator = &site.operator;
    for command in ["restore", "restore --workspace s", "verify"] {
        assert!(operator.failure(command).contains("there is no backup: the store is empty; if it is a mount point"), "{command}");
    }
    operator.succeed(Method::PUT, "/cluster/workspaces/s", "{}").await;
    operator.import_history("s").await;
    let (whole, first) = (operator.contents("s").await, operator.job("create"));
    operator.succeed(Method::DELETE, "/workspaces/s", "").await;
    operator.succeed(Method::PUT, "/cluster/workspaces/s", "{}").await;
    operator.job("create");
    let failure = operator.failure("restore --workspace s --as old");
    assert!(failure.contains(&format!("{} (the last before the deletion", id(&first))), "{failure}");
    let job = operator.job(&format!("restore {} --workspace s --as old", id(&first)));
    assert_eq!(operator.contents(job["workspaces"][0].as_str().unwrap()).await, whole);
}

#[tokio::test]
async fn an_empty_mount_point_is_unreachable_until_its_volume_is_back_or_given_up() {
    let (store, volume) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let site = BackupCluster::start(1, &[folder_flag(&store)]);
    let operator = &site.operator;
    operator.import_history("default").await;
    let (whole, backup) = (operator.contents("default").await, operator.job("create"));
    let cluster = operator.listed(id(&backup))["cluster"].as_str().unwrap().to_owned();
    let (mounted, away) = (store.path().join(&cluster), volume.path().join(&cluster));
    fs::rename(&mounted, &away).unwrap();
    let restore = "restore --workspace default --as copy --skip-damaged";
    for command in ["verify", "create", &format!("forget {}", id(&backup)), restore] {
        let failure = operator.failure(command);
        assert!(failure.contains("mount its volume"), "{command}: {failure}");
    }
    assert!(operator.ctl("backup list").unwrap_err().contains("mount its volume"));
    assert!(!operator.warnings().contains("no complete and undamaged backup"));
    assert_eq!(fs::read_dir(store.path()).unwrap().count(), 0);

    fs::rename(&away, &mounted).unwrap();
    operator.job("verify");
    assert_eq!(operator.contents(operator.job(restore)["workspaces"][0].as_str().unwrap()).await, whole);

    fs::rename(&mounted, &away).unwrap();
    fs::create_dir(store.path().join("new")).unwrap();
    operator.job("create");
    operator.job("verify");
}

#[tokio::test]
async fn the_schedule_keeps_the_newest_backups() {
    let store = tempfile::tempdir().unwrap();
    let site = BackupCluster::start(1, &[folder_flag(&store), "--backup.interval=2s".into(), "--backup.keep=2".into()]);
    let ids = || Some(site.operator.ctl("backup list").ok()?.as_array()?.iter().map(|backup| id(backup).to_owned()).collect::<Vec<_>>());
    let first = eventually("a backup is made", || ids()?.into_iter().next());
    eventually("it is replaced by two newer ones", || ids().filter(|ids| ids.len() == 2 && !ids.contains(&first)));
    let metrics = site.operator.metrics(0).await;
    assert!(["age_seconds ", "size_bytes ", "failures_total 0"].iter().all(|name| metrics.contains(&format!("\nflotilla_backup_{name}"))));
}

#[tokio::test]
async fn a_store_that_does_not_answer_fails_the_backup_and_not_the_writes() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("--backup.endpoint=http://{}", silent.local_addr().unwrap());
    let flags =
        ["--backup.url=s3://bucket", &endpoint, "--backup.access-key=key", "--backup.secret-key=long-secret", "--backup.timeout=2s"];
    let site = BackupCluster::start(1, &flags.map(str::to_owned));
    let operator = &site.operator;
    eventually("the backup starts", || operator.ctl("backup create").ok());
    operator.import_history("default").await;
    let job = operator.await_job("the backup fails", |job| job["state"] == "failed");
    assert!(job["error"].as_str().unwrap().contains("backup store: cannot list days/"), "{job}");
    drop(silent);
    let error = operator.ctl("backup create --wait").unwrap_err();
    assert!(error.contains("refused"), "{error}");
}

/// STS and a bucket that is empty and full, and that accepts only the credentials of that STS.
async fn full_bucket(method: Method, headers: HeaderMap, body: axum::body::Bytes) -> (StatusCode, &'static str) {
    let credentials = "<R><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>temporary</AccessKeyId><SecretAccessKey>s</SecretAccessKey>\
        <SessionToken>session</SessionToken><Expiration>2999-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult></R>";
    match method {
        Method::POST if body.ends_with(b"WebIdentityToken=the-token") => (StatusCode::OK, credentials),
        _ if headers.get("x-amz-security-token").is_none_or(|token| token != "session") => (StatusCode::FORBIDDEN, "no session"),
        Method::GET => (StatusCode::OK, "<ListBucketResult></ListBucketResult>"),
        _ => (StatusCode::INSUFFICIENT_STORAGE, "<Error><Code>StorageFull</Code></Error>"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_bucket_behind_a_web_identity_fails_the_backup_with_its_cause() {
    let (dir, url) = (tempfile::tempdir().unwrap(), http::serve(axum::Router::new().fallback(full_bucket)).await);
    let token = dir.path().join("token");
    fs::write(&token, "the-token").unwrap();
    let flags = [
        "--backup.url=s3://bucket".to_owned(),
        format!("--backup.endpoint={url}"),
        format!("--backup.sts-endpoint={url}"),
        format!("--backup.web-identity-token-file={}", token.display()),
        "--backup.role-arn=arn:aws:iam::000000000000:role/backup".to_owned(),
    ];
    let site = BackupCluster::start(1, &flags);
    eventually("the backup starts", || site.operator.ctl("backup create").ok());
    let job = site.operator.await_job("the backup ends", |job| job["state"] != "running");
    assert!(job["error"].as_str().unwrap().contains("StorageFull"), "{job}");
    assert_eq!(site.operator.ctl("backup list").unwrap(), json!([]));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_day_of_several_steps_and_segments_is_restored() {
    let store = tempfile::tempdir().unwrap();
    let site = BackupCluster::start(1, &[folder_flag(&store)]);
    let (operator, first_ms, mut body) = (&site.operator, (now_ms() / DAY_MS - 2) * DAY_MS, Vec::new());
    for series in 0..1100u64 {
        let mut chunks = Encoder::default();
        for step in 0..1150u64 {
            // Values that no codec can compress.
            let bits = ((series << 32) | step).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            chunks.push_float(
                first_ms + step.cast_signed() * 1000,
                f64::from_bits((bits ^ (bits >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9)),
            );
        }
        let (name, id) = (format!("m{}", series % 7), series.to_string());
        write_series(&mut body, 0, [("__name__", name.as_str()), ("id", id.as_str())].into_iter(), &chunks.finish());
    }
    operator.succeed(Method::POST, "/api/v1/import/chunks", body).await;
    operator.job("create");
    assert!(day_files(store.path(), "default", first_ms).iter().any(|path| path.extension().unwrap() == "1"));
    let copy = operator.job("restore --workspace default --as copy");
    let restored = operator.contents(copy["workspaces"][0].as_str().unwrap()).await;
    assert!(count(&restored) == 1100 * 1150 && restored == operator.contents("default").await);
}
