//! The write-ahead log and the head chunks of a real Prometheus.

use super::peers::{Peer, program, write_request};
use super::*;
use crate::support::{HOUR_MS, MINUTE_MS, eventually, files};

async fn start(tool: &Tool, compression: &str) -> Peer {
    let mut command = program("prometheus", tool);
    command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data", "--log.level=error", "--enable-feature=native-histograms"]);
    command.args(["--web.enable-remote-write-receiver", "--web.enable-admin-api", "--web.enable-lifecycle"]);
    command.arg(match compression {
        "none" => "--no-storage.tsdb.wal-compression".to_owned(),
        name => format!("--storage.tsdb.wal-compression-type={name}"),
    });
    Peer::start(&mut command, "--web.listen-address").await
}

/// In a chunk, Prometheus gives a histogram the buckets that later ones have gained. Its log has each as it arrived.
fn stored_without_empty_buckets(tool: &Tool) -> Content {
    let output = tempfile::tempdir().unwrap();
    tool.export(&["--output", output.path().to_str().unwrap()]).expect(0, &[]);
    read_blocks_with(output.path(), |samples| samples.histograms.iter_mut().for_each(|(_, histogram)| histogram.compact(0)))
}

#[tokio::test]
#[ignore = "needs FLOTILLA_CLIENTS"]
async fn a_data_directory_gives_the_samples_that_prometheus_has_after_a_restart() {
    let workspaces = [Shared::node().await, Shared::node().await, Shared::node().await];
    let [tool, by_url, damaged] = workspaces.each_ref().map(Tool::of);
    fs::write(tool.path("prometheus.yml"), "storage: {tsdb: {out_of_order_time_window: 1d}}").unwrap();
    // The first block ends here.
    let border_ms = (now_ms() - 4 * HOUR_MS) / (2 * HOUR_MS) * (2 * HOUR_MS);
    let write = async |peer: &Peer, minute: i64| peer.post("/api/v1/write", write_request(border_ms + minute * MINUTE_MS)).await;
    let delete = async |peer: &Peer, minute: i64| {
        let start = border_ms / 1000 + minute * 60;
        peer.post(&format!("/api/v1/admin/tsdb/delete_series?match[]=f&match[]=gauge&start={start}&end={}", start + 19), Vec::new()).await
    };

    // Each start begins a segment. The checkpoint will replace the first two.
    for (compression, minutes) in [("snappy", &[-10, 10][..]), ("snappy", &[20, 15]), ("zstd", &[30])] {
        let prometheus = start(&tool, compression).await;
        for minute in minutes {
            write(&prometheus, *minute).await;
        }
        delete(&prometheus, minutes[0]).await;
    }
    let prometheus = start(&tool, "snappy").await;
    write(&prometheus, 40).await;
    write(&prometheus, 172).await;
    let blocks = || fs::read_dir(tool.path("data")).unwrap().filter(|entry| is_ulid(entry.as_ref().unwrap().file_name().to_str().unwrap()));
    eventually("there are blocks of in-order and out-of-order samples", || (blocks().count() == 2).then_some(()));
    assert!(tool.path("data/wal/checkpoint.00000001").exists());
    drop(prometheus);
    let prometheus = start(&tool, "none").await;
    for minute in [177, 100, -20] {
        write(&prometheus, minute).await;
    }
    drop(prometheus);

    let read_all = || files(&tool.path("data")).into_iter().map(|path| (fs::read(&path).unwrap(), path)).collect::<Vec<_>>();
    let originals = read_all();
    let stored = tool.import(&["data"]).expect(0, &["a write-ahead log with"]).counts()[0];
    assert_eq!((stored, tool.import(&["data"]).expect(0, &[]).counts()[0]), (10 * 600 - 3 * 40, 0));
    assert!(originals == read_all());

    let prometheus = start(&tool, "snappy").await;
    by_url.import(&[&prometheus.url, "--start=1d"]).expect(0, &[]);
    prometheus.quit().await;
    let want = stored_without_empty_buckets(&by_url);
    let assert_complete = |tool: &Tool| {
        let found = stored_without_empty_buckets(tool);
        found.iter().zip(&want).for_each(|(found, want)| assert_eq!(found, want));
        assert_eq!(found.len(), want.len());
    };
    assert_complete(&tool);

    // The head chunks have the samples of this segment.
    fs::remove_file(tool.path("data/wal/00000003")).unwrap();
    let data = tool.path("data").display().to_string();
    damaged.import(&[&data]).expect(1, &["the segments from 3 to 3 are missing", "--skip-damaged"]);
    damaged.import(&[&data, "--skip-damaged"]).expect(3, &[]);
    assert_complete(&damaged);
}
