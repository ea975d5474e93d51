//! The labels that an import adds and removes.

use clap::Args;
use model::{Labels, LabelsBuilder};

/// The replica labels without `--replica-label`.
const REPLICA_LABELS: [&str; 7] =
    ["replica", "prometheus_replica", "rule_replica", "ruler_replica", "thanos_ruler_replica", "receive_replica", "__replica__"];

#[derive(Debug, Args, Hash)]
pub(super) struct LabelArgs {
    /// Add a label to the series that lack it, as Prometheus adds its external labels. NAME= removes the label. Can be repeated.
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = parse_label)]
    pub(super) changes: Vec<(String, String)>,
    /// Labels of blocks and series that distinguish HA replicas. They are removed, and the replicas are merged. Default, only for Thanos
    /// blocks: prometheus_replica, rule_replica, ruler_replica, thanos_ruler_replica, receive_replica, __replica__, and the external
    /// label replica.
    #[arg(long = "replica-label", value_name = "A,B,C", value_delimiter = ',')]
    replica_labels: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
#[error("expected NAME=VALUE, such as cluster=eu, without quotes around the value")]
struct NotALabel;

fn parse_label(text: &str) -> Result<(String, String), NotALabel> {
    let pair = text.split_once('=').filter(|(name, value)| !name.is_empty() && !value.starts_with('"'));
    pair.map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or(NotALabel)
}

impl LabelArgs {
    /// Whether the series of a file or a server keep their labels.
    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.replica_labels.is_empty()
    }

    /// Whether an external label of a block distinguishes HA replicas.
    pub(super) fn is_external_replica(&self, name: &str) -> bool {
        if self.replica_labels.is_empty() { REPLICA_LABELS.contains(&name) } else { self.replica_labels.iter().any(|label| label == name) }
    }

    /// Whether a label of a series distinguishes HA replicas.
    ///
    /// Only Thanos merges replicas when it answers a query, so the default names count only in its blocks. Exporters use `replica` for
    /// the replicas of databases, which must stay apart.
    pub(super) fn is_series_replica(&self, name: &str, is_thanos: bool) -> bool {
        self.is_external_replica(name) && (!self.replica_labels.is_empty() || (is_thanos && name != "replica"))
    }

    /// Whether a label of a series is removed.
    pub(super) fn removes(&self, name: &str, is_thanos: bool) -> bool {
        self.is_series_replica(name, is_thanos) || self.changes.iter().any(|(changed, value)| changed == name && value.is_empty())
    }

    /// Applies `--label`.
    pub(super) fn apply(&self, labels: Labels) -> Labels {
        if self.changes.is_empty() {
            return labels;
        }
        let mut builder = LabelsBuilder::from_labels(&labels);
        for (name, value) in &self.changes {
            if value.is_empty() || builder.get(name).is_empty() {
                builder.set(name, value);
            }
        }
        builder.build()
    }
}
