//! The metrics recorder of the process.
//!
//! The Prometheus exporter cannot remove a series, so the series that have a `workspace` label are stored here and removed with their
//! workspace. A metric must have this label on all its series or on none.
//!
//! A caller that may not know the workspaces gets these series summed: see [`Detail`].

use crate::ClusterHandle;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Level, Metadata, Recorder, SharedString, Unit};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder};
use parking_lot::RwLock;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const WORKSPACE_LABEL: &str = "workspace";
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The `workspace` of summed series. It is no valid ID, and rules that select `workspace!=""` keep working.
pub const ALL_WORKSPACES: &str = "(all)";
/// The labels that summed series keep. Their values come from the code, and not from users.
const KEPT_IN_SUMS: [&str; 6] = ["direction", "duty", "integration", "reason", "state", "status"];

/// How much the metrics tell about workspaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// Each workspace has its own series.
    Workspaces,
    /// The series of all workspaces are added up. Of times and ratios, the highest counts.
    Summed,
}

/// Records metrics and renders them in the text format. Clones share the metrics.
#[derive(Clone, Debug)]
pub struct Exposition(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    exporter: PrometheusRecorder,
    descriptions: RwLock<HashMap<String, SharedString>>,
    counters: WorkspaceSeries,
    /// What removed counters add to each sum, which would otherwise fall and look like a reset. Locked before `counters`.
    removed_counts: RwLock<HashMap<Key, u64>>,
    /// The values are the bits of floats.
    gauges: WorkspaceSeries,
}

#[derive(Debug, Default)]
struct WorkspaceSeries(RwLock<HashMap<Key, Arc<AtomicU64>>>);

impl WorkspaceSeries {
    /// Returns the value of a series, or `None` if it has no `workspace` label.
    fn value(&self, key: &Key) -> Option<Arc<AtomicU64>> {
        workspace_of(key)?;
        let known = self.0.read().get(key).cloned();
        known.or_else(|| Some(Arc::clone(self.0.write().entry(key.clone()).or_default())))
    }

    fn snapshot(&self) -> Vec<(Key, u64)> {
        self.0.read().iter().map(|(key, value)| (key.clone(), value.load(Ordering::Relaxed))).collect()
    }
}

fn workspace_of(key: &Key) -> Option<&str> {
    key.labels().find(|label| label.key() == WORKSPACE_LABEL).map(metrics::Label::value)
}

/// Returns the summed series that a series is part of.
fn sum_key(key: &Key) -> Key {
    let kept = key.labels().filter(|label| KEPT_IN_SUMS.contains(&label.key())).cloned();
    Key::from_parts(
        key.name_shared(),
        std::iter::once(metrics::Label::new(WORKSPACE_LABEL, ALL_WORKSPACES)).chain(kept).collect::<Vec<_>>(),
    )
}

impl Exposition {
    /// Creates a recorder that passes the metrics of no workspace to `exporter`.
    #[must_use]
    pub fn new(exporter: PrometheusRecorder) -> Self {
        let (counters, gauges) = Default::default();
        Self(Arc::new(Inner { exporter, descriptions: RwLock::default(), counters, removed_counts: RwLock::default(), gauges }))
    }

    /// Returns all metrics in the text format.
    #[must_use]
    pub fn render(&self, detail: Detail) -> String {
        let (formatter, metadata) = (PrometheusBuilder::new().build_recorder(), Metadata::new(module_path!(), Level::INFO, None));
        let descriptions = self.0.descriptions.read();
        let description = |key: &Key| descriptions.get(key.name()).cloned().unwrap_or_default();
        let shown = |key: Key| if detail == Detail::Summed { sum_key(&key) } else { key };
        let counters = {
            let removed = self.0.removed_counts.read();
            let mut counters = self.0.counters.snapshot();
            counters.extend(removed.iter().filter(|_| detail == Detail::Summed).map(|(key, count)| (key.clone(), *count)));
            counters
        };
        for (key, value) in counters {
            formatter.describe_counter(key.name_shared(), None, description(&key));
            formatter.register_counter(&shown(key), &metadata).increment(value);
        }
        let mut gauges = HashMap::<Key, f64>::new();
        for (key, bits) in self.0.gauges.snapshot() {
            let (value, is_additive) = (f64::from_bits(bits), !key.name().ends_with("_seconds") && !key.name().ends_with("_ratio"));
            gauges.entry(shown(key)).and_modify(|all| *all = if is_additive { *all + value } else { all.max(value) }).or_insert(value);
        }
        for (key, value) in gauges {
            formatter.describe_gauge(key.name_shared(), None, description(&key));
            formatter.register_gauge(&key, &metadata).set(value);
        }
        self.0.exporter.handle().render() + &formatter.handle().render()
    }

    /// Returns the sum of a counter in each workspace in which it is above 0.
    pub(crate) fn counts(&self, name: &str) -> BTreeMap<String, u64> {
        let mut counts = BTreeMap::new();
        for (key, value) in self.0.counters.0.read().iter().filter(|(key, _)| key.name() == name) {
            if let (Some(workspace), count @ 1..) = (workspace_of(key), value.load(Ordering::Relaxed)) {
                *counts.entry(workspace.to_owned()).or_default() += count;
            }
        }
        counts
    }

    /// Removes one series of a gauge of a workspace.
    pub(crate) fn remove_gauge(&self, key: &Key) {
        self.0.gauges.0.write().remove(key);
    }

    /// Removes the series of a workspace that have all of these labels. O(series of all workspaces).
    pub fn remove(&self, labels: &[metrics::Label]) {
        self.remove_if(|key| labels.iter().all(|label| key.labels().any(|own| own == label)));
    }

    fn remove_if(&self, is_removed: impl Fn(&Key) -> bool) {
        self.0.gauges.0.write().retain(|key, _| !is_removed(key));
        let mut removed = self.0.removed_counts.write();
        for (key, count) in self.0.counters.0.write().extract_if(|key, _| is_removed(key)) {
            *removed.entry(sum_key(&key)).or_default() += count.load(Ordering::Relaxed);
        }
    }

    /// Removes the series of workspaces that do not exist, and adds the recorded observations of histograms to their buckets.
    fn upkeep(&self, exists: impl Fn(&str) -> bool) {
        self.remove_if(|key| !workspace_of(key).is_some_and(&exists));
        self.0.exporter.handle().run_upkeep();
    }
}

impl Recorder for Exposition {
    fn describe_counter(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.descriptions.write().insert(name.as_str().to_owned(), description.clone());
        self.0.exporter.describe_counter(name, unit, description);
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.descriptions.write().insert(name.as_str().to_owned(), description.clone());
        self.0.exporter.describe_gauge(name, unit, description);
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, description: SharedString) {
        self.0.exporter.describe_histogram(name, unit, description);
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        self.0.counters.value(key).map_or_else(|| self.0.exporter.register_counter(key, metadata), Counter::from_arc)
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        self.0.gauges.value(key).map_or_else(|| self.0.exporter.register_gauge(key, metadata), Gauge::from_arc)
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        self.0.exporter.register_histogram(key, metadata)
    }
}

/// Returns the metrics that `collect` records, in the text format. They are not kept, so a series ends with what it describes.
pub fn render_once(collect: impl FnOnce()) -> String {
    let recorder = PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, collect);
    recorder.handle().render()
}

/// Returns the `process_*` metrics.
pub(crate) fn of_process() -> String {
    // The counters of the library are integers, so the CPU time is recorded as a gauge.
    render_once(|| metrics_process::Collector::default().collect()).replace("cpu_seconds_total gauge", "cpu_seconds_total counter")
}

/// Keeps the memory of the metrics bounded, also if nothing reads them. Runs until dropped.
pub async fn run(node: Arc<ClusterHandle>) {
    loop {
        tokio::time::sleep(UPKEEP_INTERVAL).await;
        node.publish_traffic();
        if let Some(exposition) = node.exposition() {
            exposition.upkeep(|id| id == model::WorkspaceId::SYSTEM || node.meta().workspace(id).is_some());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metrics::{counter, describe_counter, gauge, with_local_recorder};

    #[test]
    fn cpu_time_is_a_counter_with_fractions_of_seconds() {
        let seconds =
            || of_process().lines().find_map(|line| line.strip_prefix("process_cpu_seconds_total ")?.parse::<f64>().ok()).unwrap();
        let first = seconds();
        assert!(std::iter::repeat_with(seconds).take_while(|later| *later < first + 2.0).any(|later| later.fract() > 0.0));
        assert!(of_process().contains("# TYPE process_cpu_seconds_total counter\n"));
    }

    #[test]
    fn sums_name_nothing_of_a_workspace_and_counters_do_not_fall_when_one_is_deleted() {
        let exposition = Exposition::new(PrometheusBuilder::new().build_recorder());
        with_local_recorder(&exposition, || {
            for (name, value) in [("private-a", 2_u32), ("private-b", 5)] {
                counter!("dropped_total", "workspace" => name, "remote_name" => name, "reason" => "age").increment(value.into());
                for metric in ["series", "lag_seconds", "used_ratio"] {
                    gauge!(metric, "workspace" => name).set(value);
                }
            }
        });
        for (series, highest) in [(7, 5), (2, 2)] {
            let text = exposition.render(Detail::Summed).replace("workspace=\"(all)\"", "");
            let mut lines: Vec<&str> = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
            lines.sort_unstable();
            let expected =
                format!("dropped_total{{,reason=\"age\"}} 7;lag_seconds{{}} {highest};series{{}} {series};used_ratio{{}} {highest}");
            assert_eq!(lines.join(";"), expected);
            exposition.upkeep(|id| id == "private-a");
        }
    }

    #[test]
    fn removing_a_gauge_leaves_the_series_with_further_labels() {
        let exposition = Exposition::new(PrometheusBuilder::new().build_recorder());
        let labels = vec![metrics::Label::new("workspace", "a")];
        with_local_recorder(&exposition, || {
            gauge!("overdue", labels.clone()).set(1);
            gauge!("overdue", "workspace" => "a", "remote_name" => "b").set(2);
        });
        exposition.remove_gauge(&Key::from_parts("overdue", labels));
        let text = exposition.render(Detail::Workspaces);
        assert_eq!(
            Vec::from_iter(text.lines().filter(|line| line.starts_with("overdue"))),
            [r#"overdue{workspace="a",remote_name="b"} 2"#]
        );
    }

    #[test]
    fn the_series_of_a_deleted_workspace_are_removed_and_the_others_keep_their_values() {
        let exposition = Exposition::new(PrometheusBuilder::new().build_recorder());
        with_local_recorder(&exposition, || {
            describe_counter!("samples_total", "Samples.");
            counter!("requests_total").increment(1);
            for workspace in ["kept", "deleted", "kept"] {
                counter!("samples_total", "workspace" => workspace).increment(2);
                gauge!("series", "state" => "active", "workspace" => workspace).set(0.5);
            }
        });
        assert!(exposition.render(Detail::Workspaces).contains("samples_total{workspace=\"deleted\"} 2\n"));
        exposition.upkeep(|id| id == "kept");
        let text = exposition.render(Detail::Workspaces);
        let samples = "# HELP samples_total Samples.\n# TYPE samples_total counter\nsamples_total{workspace=\"kept\"} 4\n";
        for expected in [samples, "series{state=\"active\",workspace=\"kept\"} 0.5\n", "requests_total 1\n"] {
            assert!(text.contains(expected), "{text}");
        }
        assert!(!text.contains("deleted"), "{text}");
    }
}
