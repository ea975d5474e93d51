//! The labels that an import adds and removes.

use std::convert::Infallible;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use model::{Labels, LabelsBuilder};

/// The replica labels without `--replica-label`.
const REPLICA_LABELS: [&str; 7] =
    ["replica", "prometheus_replica", "rule_replica", "ruler_replica", "thanos_ruler_replica", RECEIVE_REPLICA, HA_REPLICA];

/// The label of an instance of Thanos Receive.
pub(super) const RECEIVE_REPLICA: &str = "receive_replica";

/// The labels by which a workspace recognizes the series of an HA pair.
pub(super) const HA_REPLICA: &str = "__replica__";
const HA_CLUSTER: &str = "cluster";

#[derive(Debug, Args, Hash)]
pub(super) struct LabelArgs {
    /// Add a label to the series that lack it, as Prometheus adds its external labels. NAME= removes the label. Can be repeated.
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = parse_label)]
    pub(super) changes: Vec<(String, String)>,
    /// Labels of blocks and series that distinguish HA replicas. They are removed, and the replicas are merged. Default, only for Thanos
    /// blocks: prometheus_replica, rule_replica, ruler_replica, thanos_ruler_replica, receive_replica, __replica__, and the external
    /// label replica. If the workspace deduplicates HA pairs, __replica__ always counts on series that have a cluster label.
    #[arg(long = "replica-label", value_name = "A,B,C", value_delimiter = ',', value_parser = parse_name)]
    pub(super) replica_labels: Vec<String>,
    /// Name the server of an HA pair that the series without a replica label come from, as with a snapshot of Prometheus. Their samples
    /// only fill the gaps of those that the workspace has from elsewhere. Use the same name in every import from that server.
    #[arg(long = "ha-replica-name", value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub(super) ha_replica: Option<String>,
    /// Count the HA replica OLD as NEW, if one server has had different replica labels. Can be repeated.
    #[arg(long = "ha-replica-alias", value_name = "OLD=NEW", value_parser = parse_alias)]
    pub(super) replica_aliases: Vec<(String, String)>,
    /// Import only the blocks that have this external label, and do not add it to their series. Can be repeated; a block needs all.
    #[arg(long = "block-label", value_name = "NAME=VALUE", value_parser = parse_label, help_heading = "Blocks")]
    pub(super) block_labels: Vec<(String, String)>,
}

/// Whether a label usually distinguishes HA replicas.
pub(super) fn is_usual_replica(name: &str) -> bool {
    REPLICA_LABELS.contains(&name)
}

#[derive(Debug, thiserror::Error)]
#[error("expected NAME=VALUE, such as cluster=eu, without quotes around the value")]
struct NotALabel;

#[derive(Debug, thiserror::Error)]
#[error("expected OLD=NEW with the names of two replicas, such as prometheus-0=prometheus-k8s-0")]
struct NotAnAlias;

fn parse_alias(text: &str) -> Result<(String, String), NotAnAlias> {
    parse_label(text).ok().filter(|(_, new)| !new.is_empty()).ok_or(NotAnAlias)
}

fn parse_name(text: &str) -> Result<String, Infallible> {
    Ok(text.trim().to_owned())
}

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
        if self.replica_labels.is_empty() { is_usual_replica(name) } else { self.replica_labels.iter().any(|label| label == name) }
    }

    /// Whether a label of a series distinguishes HA replicas.
    ///
    /// Only Thanos merges replicas when it answers a query, so the default names count only in its blocks. Exporters use `replica` for
    /// the replicas of databases, which must stay apart.
    pub(super) fn is_series_replica(&self, name: &str, is_thanos: bool) -> bool {
        self.is_external_replica(name) && (!self.replica_labels.is_empty() || (is_thanos && name != "replica"))
    }

    /// Whether a workspace that deduplicates HA pairs would remove the replica label of this series.
    pub(super) fn is_of_ha_pair(&self, labels: &Labels) -> bool {
        labels.get(HA_REPLICA).is_some() && {
            let sent = self.apply(labels.clone());
            sent.get(HA_REPLICA).is_some() && sent.get(HA_CLUSTER).is_some()
        }
    }

    /// Whether `--block-label` selects a block with these external labels.
    pub(super) fn selects_block(&self, external: &Labels) -> bool {
        self.block_labels.iter().all(|(name, value)| external.get(name).unwrap_or_default() == value.as_str())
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
