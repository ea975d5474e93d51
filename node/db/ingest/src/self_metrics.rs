//! Writes the node's own metrics into the `system` workspace, through the same path as everybody's samples.

pub(crate) mod health;

use crate::IngestHandle;
use crate::write::{OwnSample, Source};
use base::scope::Scope;
use base::task;
use cluster::ClusterHandle;
use cluster::exposition::Detail;
use cluster::view::Workspace;
use exchange::text::{Entry, Format, Parser};
use futures::future::BoxFuture;
use model::sample::stale_nan;
use model::{Labels, LabelsBuilder, Sample, Timestamp, WorkspaceId};
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::MissedTickBehavior;

/// How soon to look again while the workspace is not yet there.
const FOUNDING: Duration = Duration::from_millis(500);

/// Returns the body of `/metrics`; none if another recorder takes the metrics.
#[must_use]
pub fn text(node: &ClusterHandle, detail: Detail) -> Option<String> {
    let mut text = node.metrics_text(detail)?;
    health::append(&mut text, node, detail);
    Some(text)
}

/// Writes the own metrics every `interval` until dropped. A write that fails is not repeated: the next one tells more.
pub fn run(node: Arc<IngestHandle>, interval: Duration) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut rounds = tokio::time::interval(interval);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            rounds.tick().await;
            if node.cluster().exposition().is_none() {
                return;
            }
            let Some(workspace) = node.cluster().meta().workspace(WorkspaceId::SYSTEM) else {
                rounds.reset_after(FOUNDING);
                continue;
            };
            // The estimate is right even if this node's clock is not, so the node can still report its offset.
            let estimate = node.cluster().time().estimate();
            let collecting = Arc::clone(&node);
            let Ok(own) = task::blocking(move || collect(&collecting, estimate.unwrap_or_default())).await else { continue };
            let is_stored = estimate.is_ok() && write(&node, &workspace, own).await;
            node.set_scrape_stored(is_stored);
        }
    })
}

/// Records the current metrics as the last scrape. Returns them with a stale marker for each series that has ended.
fn collect(node: &IngestHandle, now_ms: Timestamp) -> Vec<OwnSample> {
    // As if somebody had scraped this node.
    let mut own = read_exposition(
        &format!("up 1\n{}", text(node.cluster(), Detail::Workspaces).unwrap_or_default()),
        &node.cluster().config().node.name,
        now_ms,
    );
    let before = node.replace_scrape(own.as_slice().into());
    own.extend(stale_markers(&before, &own, now_ms));
    own
}

fn stale_markers(before: &[OwnSample], current: &[OwnSample], timestamp_ms: Timestamp) -> Vec<OwnSample> {
    let current: HashSet<&Labels> = current.iter().map(|own| &own.labels).collect();
    let ended = before.iter().filter(|own| !current.contains(&own.labels));
    ended.map(|own| OwnSample { labels: own.labels.clone(), sample: Sample { timestamp_ms, value: stale_nan() } }).collect()
}

/// Writes samples of the cluster's own into a workspace, and returns whether all are stored. The others are not repeated.
pub async fn write(node: &IngestHandle, workspace: &Arc<Workspace>, own: Vec<OwnSample>) -> bool {
    let result = crate::write(node, workspace, &Scope::default(), Source::Internal(own)).await.result;
    result.inspect_err(|error| tracing::debug!(%error, "own metrics not written")).is_ok()
}

/// Reads back the text that our own exporter rendered: `name{label="value",…} number`, comments and blank lines between.
///
/// Lines that are not of this form are left out; the exporter writes none.
#[must_use]
pub fn read_exposition(text: &str, instance: &str, now_ms: Timestamp) -> Vec<OwnSample> {
    let mut parser = Parser::strict(Format::Prometheus);
    // After a `# TYPE` line the parser would turn `le="1"` into `le="1.0"`, which is another series than the one already stored.
    text.lines()
        .filter(|line| !line.starts_with('#'))
        .filter_map(|line| {
            let Ok(Some(Entry::Sample(read))) = parser.parse_line(line.as_bytes()) else { return None };
            let mut labels = LabelsBuilder::from_labels(&read.labels);
            labels.set("job", "flotilla").set("instance", instance);
            Some(OwnSample { labels: labels.build(), sample: Sample { timestamp_ms: now_ms, value: read.value } })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_series_that_ends_gets_one_stale_marker() {
        let [before, current] = ["a 1\nb{x=\"1\"} 1", "b{x=\"2\"} 1\na 2"].map(|text| read_exposition(text, "n", 1));
        let [marker] = &stale_markers(&before, &current, 7)[..] else { panic!("not one marker") };
        assert_eq!(marker.labels, before[1].labels);
        assert_eq!((marker.sample.timestamp_ms, marker.sample.value.to_bits()), (7, stale_nan().to_bits()));
    }

    #[test]
    fn bucket_bounds_keep_their_text_and_infinities_are_read() {
        let text = "# TYPE h histogram\nh_bucket{le=\"1\"} inf\nnot a sample\nh_bucket{le=\"0.00001\"} -inf\n";
        let read = read_exposition(text, "n", 7);
        let read: Vec<_> = read.iter().map(|own| (own.labels.get("le"), own.sample.value)).collect();
        assert_eq!(read, [(Some("1"), f64::INFINITY), (Some("0.00001"), f64::NEG_INFINITY)]);
    }

    #[test]
    fn own_exposition_reads_back() {
        let text = "# TYPE a counter\na{x=\"1\\\"\\n\\\\\",y=\"\"} 5\n\nb 1.5\nh_bucket{le=\"+Inf\"} 3\nn NaN\n";
        let read = read_exposition(text, "n:1", 7);
        let shown: Vec<String> = read.iter().map(|s| format!("{} {}", s.labels, s.sample.value)).collect();
        assert_eq!(
            shown,
            [
                r#"{__name__="a", instance="n:1", job="flotilla", x="1\"\n\\"} 5"#,
                r#"{__name__="b", instance="n:1", job="flotilla"} 1.5"#,
                r#"{__name__="h_bucket", instance="n:1", job="flotilla", le="+Inf"} 3"#,
                r#"{__name__="n", instance="n:1", job="flotilla"} NaN"#,
            ]
        );
    }
}
