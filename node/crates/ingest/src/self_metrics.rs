//! Writes the node's own metrics into the `system` workspace, through the same path as everybody's samples.

use crate::IngestHandle;
use crate::write::{OwnSample, Source};
use base::scope::Scope;
use cluster::view::Workspace;
use model::{LabelsBuilder, Sample, Timestamp, WorkspaceId};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::MissedTickBehavior;

/// How soon to look again while the workspace is not yet there.
const FOUNDING: Duration = Duration::from_millis(500);

/// Writes the own metrics every `interval` until dropped. A write that fails is not repeated: the next one tells more.
pub async fn run(node: Arc<IngestHandle>, interval: Duration) {
    let mut rounds = tokio::time::interval(interval);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        if node.exposition().is_none() {
            return;
        }
        let Some(workspace) = node.meta().workspace(WorkspaceId::SYSTEM) else {
            rounds.reset_after(FOUNDING);
            continue;
        };
        let Ok(now_ms) = node.time().now() else { continue };
        // As if somebody had scraped this node.
        let text = format!("up 1\n{}", node.metrics_text().unwrap_or_default());
        let own = read_exposition(&text, &node.config().node.name, now_ms);
        write(&node, &workspace, own).await;
    }
}

/// Writes samples of the cluster's own into a workspace; those that are not taken are not repeated.
pub async fn write(node: &IngestHandle, workspace: &Arc<Workspace>, own: Vec<OwnSample>) {
    if let (_, Err(error)) = crate::write(node, workspace, &Scope::default(), Source::Internal(own)).await {
        tracing::debug!(%error, "own metrics not written");
    }
}

/// Reads back the text that our own exporter rendered: `name{label="value",…} number`, comments and blank lines between.
///
/// Lines that are not of this form are left out; the exporter writes none.
#[must_use]
pub fn read_exposition(text: &str, instance: &str, now_ms: Timestamp) -> Vec<OwnSample> {
    text.lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .filter_map(|line| {
            let (mut labels, value) = read_line(line)?;
            labels.set("job", "flotilla").set("instance", instance);
            Some(OwnSample { labels: labels.build(), sample: Sample { timestamp_ms: now_ms, value } })
        })
        .collect()
}

fn read_line(line: &str) -> Option<(LabelsBuilder, f64)> {
    let name_end = line.find(['{', ' '])?;
    let mut labels = LabelsBuilder::default();
    labels.set(model::labels::METRIC_NAME, &line[..name_end]);
    let mut rest = &line[name_end..];
    if let Some(inside) = rest.strip_prefix('{') {
        rest = inside;
        while !rest.starts_with('}') {
            let (name, after) = rest.split_once("=\"")?;
            let (value, after) = read_quoted(after)?;
            labels.set(name.trim_start_matches(','), &value);
            rest = after;
        }
        rest = &rest[1..];
    }
    let value = match rest.trim() {
        "+Inf" => f64::INFINITY,
        "-Inf" => f64::NEG_INFINITY,
        other => other.parse().ok()?,
    };
    Some((labels, value))
}

/// Reads up to the closing quote; answers the text and what follows the quote.
fn read_quoted(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '"' => return Some((value, &text[at + 1..])),
            '\\' => match chars.next()?.1 {
                'n' => value.push('\n'),
                other => value.push(other),
            },
            c => value.push(c),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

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
