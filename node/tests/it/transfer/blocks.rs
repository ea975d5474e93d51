//! Directories of blocks as a source.

use super::*;
use crate::support::{HOUR_MS, MINUTE_MS, Shared};
use serde_json::json;

fn named(name: &str) -> Labels {
    Labels::from_pairs([("__name__", name)])
}

fn minutes(start_ms: i64, minutes: impl IntoIterator<Item = i64>) -> Vec<i64> {
    minutes.into_iter().map(|minute| start_ms + minute * MINUTE_MS).collect()
}

fn write_thanos_block(parent: &Path, name: &str, times: &[i64], thanos: Value) -> PathBuf {
    let block = write_block(parent, &[(named(name), floats(times.iter().copied()))]);
    let mut meta: Value = serde_json::from_slice(&fs::read(block.join("meta.json")).unwrap()).unwrap();
    meta["thanos"] = thanos;
    fs::write(block.join("meta.json"), meta.to_string()).unwrap();
    block
}

#[tokio::test]
async fn blocks_of_prometheus_thanos_and_mimir_are_imported() {
    let shared = Shared::node().await;
    let tool = Tool::of(&shared);
    data_directory_with_overlap_expired_blocks_and_a_wal(&tool);
    thanos_bucket_with_ha_replicas(&tool);
    mimir_bucket_with_two_tenants(&tool);
    damaged_chunk_and_index(&tool);
}

fn data_directory_with_overlap_expired_blocks_and_a_wal(tool: &Tool) {
    let (data, start_ms) = (tool.path("data"), midnight(5) + HOUR_MS);
    // The chunks of this block cross midnight.
    let hours = minutes(start_ms, (0..60).map(|hour| hour * 60));
    write_block(&data, &[(named("a"), floats(hours.clone())), (named("b"), floats(hours.clone()))]);
    let overlap = minutes(start_ms, [0, 1, 60]);
    write_block(&data, &[(named("a"), floats(overlap.clone()))]);
    write_block(&data, &[(named("a"), floats(minutes(midnight(400), 0..7)))]);
    fs::create_dir_all(data.join("wal")).unwrap();
    // A crash has cut the only record.
    fs::write(data.join("wal/00000000"), [1, 0]).unwrap();

    let warnings = ["in 1 of its blocks, samples from before", "retention of 150d"];
    assert_eq!(tool.run("import", &["data", "--dry-run"]).expect(0, &warnings).stdout, "");
    let plan = tool.import(&["data", "--dry-run"]).expect(0, &warnings).summary();
    assert!(
        plan["stored"] == 0 && plan["dryRun"][0]["kind"] == "blocks" && plan["dryRun"][0]["estimatedSamples"].as_u64() > Some(0),
        "{plan}"
    );
    let second_day = model::time::format_time(midnight(4));
    let one_day = tool.import(&["data", "--match=b", "--start", &second_day[..10], "--end", &second_day[..10]]);
    assert_eq!(one_day.expect(0, &[]).counts(), [24, 0, 0]);
    let run = tool.import(&["data"]).expect(3, &warnings);
    assert_eq!((run.counts(), &run.summary()["refused"]), ([97, 26, 0], &json!({"greater_than_max_sample_age": 7})));
    assert_eq!(tool.stored("a"), content_of(&named("a"), &floats([hours, overlap].concat())));

    let again = tool.run("import", &["data"]).expect(3, &[]).stdout;
    let rows: Vec<String> = again.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).take(5).collect();
    assert_eq!(
        rows,
        ["Samples stored 0", "Already present 123", "Conflicting (stored value kept) 0", "Refused 7", "greater_than_max_sample_age 7"]
    );
}

fn thanos_bucket_with_ha_replicas(tool: &Tool) {
    let (bucket, start_ms) = (tool.path("thanos"), midnight(3));
    let thanos = |cluster, replica, resolution| json!({"labels": {"cluster": cluster, "replica": replica}, "downsample": {"resolution": resolution}});
    // The first replica was down for ten minutes. The second scrapes 20 seconds later.
    let (first, second) = (minutes(start_ms, (0..10).chain(20..30)), minutes(start_ms + 20_000, 0..30));
    write_thanos_block(&bucket, "ha", &first, thanos("eu", "0", 0));
    write_thanos_block(&bucket, "ha", &second, thanos("eu", "1", 0));
    write_thanos_block(&bucket, "ha", &second, thanos("us", "1", 0));
    write_thanos_block(&bucket, "ha", &first, thanos("downsampled", "0", 300_000));
    fs::write(write_thanos_block(&bucket, "ha", &first, thanos("deleted", "0", 0)).join("deletion-mark.json"), "{}").unwrap();

    let run = tool.import(&["thanos"]).expect(3, &["it is downsampled", "it is marked for deletion", "Merging 2 HA replicas"]);
    assert_eq!((run.counts(), &run.summary()["deduplicated"]), ([59, 0, 0], &json!(21)));
    let of = |cluster, times: Vec<i64>| content_of(&Labels::from_pairs([("__name__", "ha"), ("cluster", cluster)]), &floats(times));
    let want = of("eu", [&first, &second[10..19]].concat()).into_iter().chain(of("us", second));
    assert_eq!(tool.stored("ha"), want.collect());
}

fn mimir_bucket_with_two_tenants(tool: &Tool) {
    let times = minutes(midnight(3), 0..5);
    for (tenant, name) in [("a", "m1"), ("a", "m2"), ("b", "m3")] {
        let thanos = json!({"labels": {"__org_id__": tenant, "__compactor_shard_id__": name}});
        write_thanos_block(&tool.path("mimir").join(tenant), name, &times, thanos);
    }
    tool.import(&["mimir"]).expect(1, &["mimir/a and mimir/b both contain blocks"]);
    assert_eq!(tool.import(&["mimir/a"]).expect(0, &[]).counts(), [10, 0, 0]);
    assert_eq!(tool.stored("m2"), content_of(&named("m2"), &floats(times)));
    fs::create_dir(tool.path("empty")).unwrap();
    tool.import(&["empty"]).expect(1, &["empty: the directory contains no TSDB blocks"]);
}

fn damaged_chunk_and_index(tool: &Tool) {
    let flip = |path: PathBuf, offset: usize| {
        let mut bytes = fs::read(&path).unwrap();
        bytes[offset] ^= 1;
        fs::write(path, bytes).unwrap();
    };
    let block = |day| write_block(&tool.path("damaged"), &[(named("d"), floats(minutes(midnight(day), 0..130)))]);
    flip(block(3).join("chunks/000001"), 20);
    flip(block(2).join("index"), 15);
    let chunk = "chunks/000001: the chunk at byte 8 does not match its checksum";
    tool.import(&["damaged"]).expect(1, &[chunk, "--skip-damaged"]);
    let run = tool.import(&["damaged", "--skip-damaged"]).expect(3, &[chunk, "index: the symbol table at byte 5 does not match"]);
    assert_eq!((run.counts(), &run.summary()["damagedParts"]), ([10, 0, 0], &json!(2)));
}
