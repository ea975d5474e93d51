//! Reads that merge shards, generations and workspaces.

use super::*;
use crate::support::{Joined, Shared, Up, eventually_async, http, now_ms, scale};
use serde_json::Value;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn c8_reads_are_sorted_and_exact_across_shards_generations_and_workspaces_on_any_node() {
    let dir = tempfile::tempdir().unwrap();
    let up = Up::ready(1, &dir, &["--cluster.scale-lead=2s"]);
    let (client, url) = (http::client(), up.urls()[0].clone());
    let from_ms = scale(&url, 3);
    // Two nodes keep a single replica, so the second reads by RPC.
    let other = Joined::start("other", &dir, up.port + 1);
    let times: Vec<i64> = (-128..=2).map(|n| from_ms + n * 1000).collect();
    let mut written = varied(&times);
    let custom = |timestamp| Histogram {
        count: Some(Count::CountInt(3)),
        sum: Some(2.0),
        schema: -53,
        positive_spans: vec![BucketSpan { offset: 0, length: 2 }],
        positive_deltas: vec![1, 1],
        custom_values: vec![0.5],
        timestamp,
        ..Histogram::default()
    };
    let mixed = floats(&[("__name__", "mixed")], [(times[0], 1.0)]);
    written.push(TimeSeries { histograms: vec![custom(times[1]), custom(times[129])], ..mixed });
    let stale = Histogram { count: Some(Count::CountInt(0)), sum: Some(stale_nan()), timestamp: times[130], ..Histogram::default() };
    written.push(TimeSeries { histograms: vec![custom(times[4]), stale], ..floats(&[("__name__", "ended"), ("type", "histogram")], []) });
    write(&client, &url, &written).await;
    eventually_async("the second node answers", || async {
        client.get(format!("{}/api/v1/labels", other.url)).send().await.ok()?.status().is_success().then_some(())
    })
    .await;

    let ranges = [(i64::MIN, i64::MAX), (times[3], times[128]), (times[3] + 1, times[128] - 1), (times[5], times[4])];
    let queries = ranges.map(|(start_ms, end_ms)| query(".+", start_ms, end_ms));
    let bases = [url.clone(), format!("{}/prometheus", other.url)];
    for (base, response_type) in bases.iter().flat_map(|base| [(base, SAMPLES), (base, STREAMED)]) {
        for (found, (start_ms, end_ms)) in read(&client, base, &queries, response_type).await.iter().zip(ranges) {
            assert_same(found, &expected(&written, start_ms, end_ms));
        }
    }

    let (status, _, text) = federate(&client, &bases[1], &["{__name__=~\"mixed|ended|z\"}", "z", "m{i=\"8\"}"], "").await;
    assert_eq!(status, StatusCode::OK, "{text}");
    let (last, before) = (times[130], times[129]);
    let lines = [
        format!("m{{i=\"8\",instance=\"\"}} 130 {last}"),
        format!("mixed_bucket{{instance=\"\",le=\"0.5\"}} 1 {before}"),
        format!("mixed_bucket{{instance=\"\",le=\"+Inf\"}} 3 {before}"),
        format!("mixed_sum{{instance=\"\"}} 2 {before}"),
        format!("mixed_count{{instance=\"\"}} 3 {before}"),
        format!("z{{Upper=\"x\",instance=\"\"}} 1 {last}"),
    ];
    assert_eq!(text.lines().filter(|line| !line.starts_with('#')).collect::<Vec<_>>(), lines);
    several_workspaces(&client, &url, &other.url).await;
}

/// The added label `__workspace__` reverses the order of these two series.
async fn several_workspaces(client: &Client, url: &str, other_url: &str) {
    let created: Value = client.post(format!("{url}/workspaces")).body("{}").send().await.unwrap().json().await.unwrap();
    let (id, t) = (created["workspaceId"].as_str().unwrap(), now_ms());
    let pair = |added: &[(&str, &str)]| {
        [&[][..], &[("__unit__", "s")]].map(|unit| floats(&[&[("__name__", "pair")], unit, added].concat(), [(t, 1.0)]))
    };
    for workspace in ["default", id] {
        write(client, &format!("{url}/workspaces/{workspace}"), &pair(&[])).await;
    }
    let both = [pair(&[("__workspace__", "default")]), pair(&[("__workspace__", id)])].concat();
    let found = read(client, &format!("{other_url}/workspaces/default%7C{id}"), &[query("pair", t, t)], STREAMED).await;
    assert_same(&found[0], &expected(&both, t, t));
}

#[tokio::test]
async fn a_series_larger_than_any_page_is_streamed_whole_and_in_order() {
    const BUCKETS: usize = 2000;
    let shared = Shared::node().await;
    let (client, t) = (shared.caller.client.clone(), now_ms());
    // 2,400 histograms of 16 KB each exceed the largest page.
    let times: Vec<i64> = (t - 2400..t).collect();
    let wide = |timestamp: &i64| Histogram {
        count: Some(Count::CountInt(BUCKETS as u64)),
        schema: 8,
        positive_spans: vec![BucketSpan { offset: 0, length: BUCKETS as u32 }],
        positive_deltas: (0..BUCKETS).map(|bucket| i64::from(bucket == 0)).collect(),
        timestamp: *timestamp,
        ..Histogram::default()
    };
    let small = |name| floats(&[("__name__", name)], [(t, 1.0)]);
    for times in times.chunks(400) {
        let large = TimeSeries { histograms: times.iter().map(wide).collect(), ..floats(&[("__name__", "b")], []) };
        write(&client, shared.caller.url(), &[small("a"), large, small("c")]).await;
    }
    let body = begin_read(&client, shared.caller.url(), &[query(".+", 0, t)], STREAMED).await.bytes().await.unwrap();
    let (mut names, mut next_ms) = (Vec::new(), times[0]);
    for series in exchange::frame::frames(&body).flat_map(|frame| frame.unwrap().series()).map(Result::unwrap) {
        names.push(series.labels[0].1);
        for chunk in series.chunks.iter().filter(|chunk| !chunk.encoding.is_float()) {
            assert_eq!((chunk.min_time_ms, chunk.max_time_ms), (next_ms, next_ms + chunk.sample_count() as i64 - 1));
            next_ms = chunk.max_time_ms + 1;
        }
    }
    names.dedup();
    assert_eq!((names, next_ms), (vec!["a", "b", "c"], t));
}
