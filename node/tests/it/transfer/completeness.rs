//! An import mixes no series, and exits with 0 only if it has left nothing behind.

use super::*;
use crate::support::{MINUTE_MS, Shared, http};
use model::time::format_time;
use serde_json::json;

/// Writes a block from OpenMetrics into a directory, and returns the block's directory.
type MakeBlock = fn(&Tool, &str, &str) -> PathBuf;

pub(super) fn own_block(tool: &Tool, directory: &str, text: &str) -> PathBuf {
    let mut series = BTreeMap::<Labels, Samples>::new();
    for line in text.lines() {
        if let Some(exchange::text::Entry::Sample(found)) = exchange::text::Parser::lenient(None).parse_line(line.as_bytes()).unwrap() {
            series.entry(found.labels).or_default().floats.push(Sample { timestamp_ms: found.timestamp_ms.unwrap(), value: found.value });
        }
    }
    write_block(&tool.path(directory), &series.into_iter().collect::<Vec<_>>())
}

fn promtool_block(tool: &Tool, directory: &str, text: &str) -> PathBuf {
    fs::write(tool.path("block.om"), format!("{text}# EOF\n")).unwrap();
    peers::promtool(tool, &["create-blocks-from", "openmetrics", "block.om", "new"]);
    let made =
        fs::read_dir(tool.path("new")).unwrap().map(Result::unwrap).find(|entry| is_ulid(entry.file_name().to_str().unwrap())).unwrap();
    let block = tool.path(directory).join(made.file_name());
    fs::create_dir_all(tool.path(directory)).unwrap();
    fs::rename(made.path(), &block).unwrap();
    block
}

/// One sample of `series` in each of these minutes.
fn lines(series: &str, start_ms: i64, minutes: impl IntoIterator<Item = i64>) -> String {
    minutes.into_iter().map(|minute| format!("{series} 1 {}\n", start_ms / 1000 + minute * 60)).collect()
}

fn edit_meta(block: &Path, edit: impl FnOnce(&mut Value)) {
    let mut meta: Value = serde_json::from_slice(&fs::read(block.join("meta.json")).unwrap()).unwrap();
    edit(&mut meta);
    fs::write(block.join("meta.json"), meta.to_string()).unwrap();
}

pub(super) fn thanos(block: PathBuf, labels: Value, resolution: i64) -> PathBuf {
    edit_meta(&block, |meta| meta["thanos"] = json!({"labels": labels, "downsample": {"resolution": resolution}}));
    block
}

/// The stored series of a metric, without its name, each with its number of samples.
fn stored(tool: &Tool, metric: &str) -> Vec<String> {
    let mut counts = BTreeMap::<String, usize>::new();
    tool.stored(metric).into_keys().for_each(|(labels, _)| *counts.entry(labels).or_default() += 1);
    let short = |labels: String| labels.replace(&format!("__name__=\"{metric}\""), "").replace("{, ", "{").replace('"', "");
    counts.into_iter().map(|(labels, count)| format!("{} {count}", short(labels))).collect()
}

#[tokio::test]
async fn series_stay_apart_and_what_is_left_behind_is_named() {
    let shared = Shared::node().await;
    let tool = Tool::of(&shared);
    replica_labels_count_on_series(&tool, own_block);
    series_labels_that_collide_with_external_labels_stay(&tool, own_block);
    skipped_blocks_are_named_unless_others_cover_them(&tool, own_block);
    logs_and_deeper_blocks_are_named(&tool, own_block);
    changed_labels_mix_no_series(&tool);
}

#[tokio::test]
async fn the_replicas_of_an_ha_pair_are_never_interleaved() {
    let shared = Shared::node().await;
    let (tool, t) = (Tool::of(&shared), midnight(3));
    let of = |metric: &str, replica: &str, start_ms| lines(&format!(r#"{metric}{{cluster="c",__replica__="{replica}"}}"#), start_ms, 0..2);
    let pair = |metric: &str| [of(metric, "a", t), of(metric, "b", t + 9000)].concat();
    fs::write(tool.path("file"), [lines("before", t, 0..2), pair("file"), lines("later", t, 0..2)].concat() + "# EOF\n").unwrap();
    assert_eq!(tool.import(&["file"]).expect(0, &["Removing the replica label __replica__"]).counts(), [6, 0, 0]);
    own_block(&tool, "block", &pair("block"));
    tool.import(&["block"]).expect(0, &[]);
    for (replica, offset_ms) in [("a", 0), ("b", 9000)] {
        thanos(own_block(&tool, "external", &lines("external", t + offset_ms, 0..2)), json!({"cluster": "c", "__replica__": replica}), 0);
    }
    tool.import(&["external", "--replica-label=other"]).expect(0, &[]);

    let line = |replica: &str, start_ms: i64| {
        let metric = json!({"__name__": "posted", "cluster": "c", "__replica__": replica});
        format!("{}\n", json!({"metric": metric, "values": [1, 2], "timestamps": [start_ms, start_ms + MINUTE_MS]}))
    };
    for (body, deduplicated) in [([line("a", t), line("b", t + 9000)].concat(), "2"), (line("b", t + 9000), "2"), (line("a", t), "0")] {
        let response = http::client().post(format!("{}/api/v1/import", shared.workspace_url())).body(body).send().await.unwrap();
        assert_eq!(
            (response.status().as_u16(), response.headers()["x-flotilla-samples-deduplicated"].to_str().unwrap()),
            (204, deduplicated)
        );
    }
    for metric in ["file", "block", "external", "posted"] {
        assert_eq!(stored(&tool, metric), ["{cluster=c} 2"], "{metric}");
    }
    // Without a cluster, the workspace keeps the label.
    fs::write(tool.path("lone"), pair("lone").replace(r#"cluster="c","#, "") + "# EOF\n").unwrap();
    assert_eq!(tool.import(&["lone"]).expect(0, &["keep the label __replica__"]).counts(), [4, 0, 0]);
}

#[tokio::test]
async fn tenants_and_servers_stay_apart_and_unused_replica_labels_are_named() {
    let shared = Shared::node().await;
    let (tool, t) = (Tool::of(&shared), midnight(3));
    let block = |directory: &str, series: &[&str], labels: Value, resolution| {
        let text: String = series.iter().map(|series| lines(series, t, 0..3)).collect();
        thanos(own_block(&tool, directory, &text), labels, resolution);
    };
    let own = [r#"api{tenant_id="c1"}"#, r#"api{tenant_id="c2"}"#, r#"up{prometheus_replica="0"}"#, r#"up{prometheus_replica="1"}"#];
    block("own", &own, json!({"tenant_id": "a"}), 0);
    block("own", &[r#"secret{tenant_id="a"}"#], json!({"tenant_id": "b"}), 0);
    block("own", &["old"], json!({"tenant_id": "c"}), 300_000);
    assert_eq!(tool.import(&["own", "--block-label=tenant_id=a"]).expect(0, &[]).counts(), [9, 0, 0]);
    assert_eq!(stored(&tool, "api"), ["{tenant_id=c1} 3", "{tenant_id=c2} 3"]);
    assert_eq!(stored(&tool, "up"), ["{} 3"]);
    tool.import(&["own", "--block-label=tenant_id=x"]).expect(0, &["--block-label selects no block of own"]);

    for (server, offset_ms) in [("eu", 0), ("us", 5000)] {
        own_block(&tool, server, &lines(r#"pg_up{cluster="orders"}"#, t + offset_ms, 0..3));
        let run = tool.import(&[server, &format!("--label=cluster={server}"), &format!("--label=server={server}")]);
        run.expect(0, &["keep their own value of cluster", &format!("--label external_cluster={server}")]);
    }
    assert_eq!(stored(&tool, "pg_up"), ["{cluster=orders, server=eu} 3", "{cluster=orders, server=us} 3"]);

    for replica in ["0", "1"] {
        block("receive", &["twice"], json!({"receive_replica": replica}), 0);
    }
    let misspelled = ["receive", "--replica-label=recieve_replica"];
    tool.import(&misspelled).expect(0, &["--replica-label recieve_replica matches no label", "the source has receive_replica"]);
    tool.run("import", &[&misspelled[..], &["--dry-run"]].concat()).expect(0, &["lacks the external label receive_replica"]);
    let run = tool.import(&["receive", "--replica-label=receive_replica"]).expect(0, &[]);
    assert!(!run.stderr.contains("warning"), "{run:#?}");
}

#[tokio::test]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn the_same_holds_for_blocks_of_promtool() {
    let shared = Shared::node().await;
    let tool = Tool::of(&shared);
    replica_labels_count_on_series(&tool, promtool_block);
    series_labels_that_collide_with_external_labels_stay(&tool, promtool_block);
    skipped_blocks_are_named_unless_others_cover_them(&tool, promtool_block);
}

fn replica_labels_count_on_series(tool: &Tool, block: MakeBlock) {
    let t = midnight(3);
    let text = [
        lines(r#"up{prometheus_replica="p0"}"#, t, (0..5).chain(10..15)),
        lines(r#"up{prometheus_replica="p0",zone="z"}"#, t, 0..15),
        lines(r#"up{prometheus_replica="p1"}"#, t + 5000, 0..15),
        lines(r#"lag{replica="db1"}"#, t, 0..3),
        lines(r#"lag{replica="db2"}"#, t, 0..3),
    ];
    for replica in ["r0", "r1"] {
        thanos(block(tool, "receive", &text.concat()), json!({"receive_replica": replica, "tenant_id": "a"}), 0);
    }
    let run = tool.import(&["receive", "--replica-label=receive_replica,prometheus_replica"]);
    let run = run.expect(0, &["Removing the replica label prometheus_replica"]);
    assert_eq!((run.counts(), &run.summary()["deduplicated"]), ([36, 0, 0], &json!(46 + 10)));
    assert_eq!(tool.import(&["receive"]).expect(0, &["keep the label replica"]).counts(), [0, 36, 0]);
    assert_eq!(stored(tool, "up"), ["{tenant_id=a, zone=z} 15", "{tenant_id=a} 15"]);
    assert_eq!(stored(tool, "lag"), ["{replica=db1, tenant_id=a} 3", "{replica=db2, tenant_id=a} 3"]);
}

fn series_labels_that_collide_with_external_labels_stay(tool: &Tool, block: MakeBlock) {
    let t = midnight(3);
    let text = |metric: &str| ["orders", "users"].map(|own| lines(&format!("{metric}{{cluster=\"{own}\"}}"), t, 0..3)).concat();
    thanos(block(tool, "one", &text("pg_up")), json!({"cluster": "eu"}), 0);
    tool.import(&["one"]).expect(0, &["keep their own value of the external label cluster"]);
    assert_eq!(stored(tool, "pg_up"), ["{cluster=orders} 3", "{cluster=users} 3"]);

    for cluster in ["eu", "us"] {
        thanos(block(tool, "two", &text("pg")), json!({"cluster": cluster}), 0);
    }
    tool.import(&["two", "--match=pg{cluster='users'}"]).expect(0, &["get the external one as external_cluster"]);
    assert_eq!(stored(tool, "pg"), ["{cluster=users, external_cluster=eu} 3", "{cluster=users, external_cluster=us} 3"]);

    for (cluster, offset_ms) in [("eu", 0), ("us", 5000)] {
        thanos(block(tool, "plain", &lines("plain", t + offset_ms, 0..3)), json!({"cluster": cluster}), 0);
    }
    for flag in ["--no-external-labels", "--label=cluster="] {
        let run = tool.import(&["plain", flag]).expect(3, &[r#"of the blocks {cluster="us"} both become {__name__="plain"}"#]);
        assert_eq!((&run.summary()["refused"], stored(tool, "plain")), (&json!({"label_collision": 3}), vec!["{} 3".to_owned()]));
    }

    thanos(
        block(tool, "same", &[lines("same", t, 0..3), lines(r#"same{cluster="eu"}"#, t + 5000, 0..3)].concat()),
        json!({"cluster": "eu"}),
        0,
    );
    assert_eq!(tool.import(&["same"]).expect(3, &["both become"]).summary()["refused"], json!({"label_collision": 3}));
}

fn skipped_blocks_are_named_unless_others_cover_them(tool: &Tool, block: MakeBlock) {
    let make =
        |days_ago, resolution| thanos(block(tool, "bucket", &lines("old", midnight(days_ago), 0..3)), json!({"site": "a"}), resolution);
    let mark = |block: PathBuf| fs::write(block.join("deletion-mark.json"), "{}").unwrap();
    let raw = [make(5, 0), make(4, 0)].map(|block| block.file_name().unwrap().to_str().unwrap().to_owned());
    make(4, 300_000);
    mark(make(4, 0));
    // A compacted block also spans the time between its sources.
    edit_meta(&make(5, 3_600_000), |meta| (meta["maxTime"], meta["compaction"]["sources"]) = (json!(midnight(3)), json!(raw)));
    assert_eq!(tool.import(&["bucket"]).expect(0, &["it is downsampled"]).counts(), [6, 0, 0]);

    make(7, 300_000);
    make(7, 3_600_000);
    mark(make(6, 0));
    let range = |days_ago| [0, 2 * MINUTE_MS].map(|offset_ms| format_time(midnight(days_ago) + offset_ms));
    let entry =
        |days_ago, cause| json!({"source": r#"bucket {site="a"}"#, "cause": cause, "start": range(days_ago)[0], "end": range(days_ago)[1]});
    let message = format!("samples from {} to {} exist only downsampled", range(7)[0], range(7)[1]);
    let run = tool.import(&["bucket"]).expect(3, &[&message]);
    assert_eq!(run.summary()["leftBehind"], json!([entry(7, "downsampled"), entry(6, "marked_for_deletion")]));
    assert!(tool.run("import", &["bucket"]).stdout.contains(&message));
    tool.import(&["bucket", "--start", &range(5)[0]]).expect(0, &[]);
    tool.import(&["bucket", "--match={site='b'}"]).expect(0, &["selects no series"]);
}

fn logs_and_deeper_blocks_are_named(tool: &Tool, block: MakeBlock) {
    let t = midnight(3);
    let write = |directory: &str| {
        fs::create_dir_all(tool.path(directory)).unwrap();
        fs::write(tool.path(directory).join("000000"), "more than a header").unwrap();
    };
    let end = format_time(t + 2 * MINUTE_MS);
    for (log, code_up_to_end) in [("wal", 0), ("chunks_head", 0), ("wbl", 1)] {
        block(tool, &format!("with-{log}/data"), &lines("w", t, 0..3));
        write(&format!("with-{log}/data/{log}"));
        tool.import(&[&format!("with-{log}")]).expect(1, &[&format!("data/{log}/000000: the record at byte 0 is malformed")]);
        assert_eq!(tool.import(&[&format!("with-{log}"), "--skip-damaged"]).expect(3, &[]).summary()["damagedParts"], 1);
        tool.import(&[&format!("with-{log}"), "--end", &end]).expect(code_up_to_end, &[]);
    }
    block(tool, "snapshotted/snapshots/first", &lines("w", t, 0..3));
    write("snapshotted/wal");
    tool.import(&["snapshotted"]).expect(1, &["snapshotted/wal/000000: the record at byte 0 is malformed"]);
    ["young/a/wal", "young/b/wal"].into_iter().for_each(write);
    tool.import(&["young"]).expect(3, &["young/a: samples are below the imported directory", "young/b: samples"]);
    edit_meta(&block(tool, "receiver", &lines("w", t, 0..3)), |meta| meta["thanos"] = json!({"labels": {"site": "a"}}));
    write("receiver/wal");
    let run = tool.import(&["receiver"]).expect(3, &["lacks the external labels of the blocks"]);
    assert_eq!(run.summary()["leftBehind"][0]["start"], format_time(t + 2 * MINUTE_MS + 1));

    block(tool, "nested", &lines("n", t, 0..3));
    block(tool, "nested/team-b", &lines("n", t + 5000, 0..3));
    tool.import(&["nested"]).expect(3, &["nested/team-b: samples from", "name this directory"]);
    tool.import(&["nested", "nested/team-b", "--dry-run"]).expect(0, &["cover the same time"]);
}

fn changed_labels_mix_no_series(tool: &Tool) {
    let t = midnight(2);
    let write = |name: &str, parts: &[String]| fs::write(tool.path(name), parts.concat() + "# EOF\n").unwrap();
    write("pods", &[lines(r#"pods{pod="a"}"#, t, 0..3), lines(r#"pods{pod="b"}"#, t + 5000, 0..3)]);
    let run = tool.import(&["pods", "--label=pod="]).expect(3, &[r#"pod="b"} both become {__name__="pods"}"#, "--replica-label"]);
    assert_eq!((run.counts(), &run.summary()["refused"]), ([3, 0, 0], &json!({"label_collision": 3})));
    assert_eq!(tool.import(&["pods", "--replica-label=pod"]).expect(0, &[]).counts(), [0, 3, 0]);

    write("moved", &[lines(r#"moved{pod="a"}"#, t, 0..3), lines(r#"moved{pod="b"}"#, t, 3..6)]);
    assert_eq!(tool.import(&["moved", "--label=pod="]).expect(0, &["are joined"]).counts(), [6, 0, 0]);

    // The two series come from sources of different kinds.
    own_block(tool, "added", &lines("added", t, 0..3));
    write("added.om", &[lines(r#"added{site="eu"}"#, t + 5000, 0..3)]);
    assert_eq!(tool.import(&["added", "added.om", "--label=site=eu"]).expect(3, &["both become"]).counts(), [3, 0, 0]);
}
