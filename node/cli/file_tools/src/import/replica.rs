//! Names the HA replica that samples come from.

use std::cmp::Reverse;

use model::Labels;
use xxhash_rust::xxh3::xxh3_64;

use super::labels::RECEIVE_REPLICA;

/// The length from which a name is replaced by its hash, so that it fits into a URL.
const NAME_BYTES_MAX: usize = 512;

/// An HA replica. Equal names mean the same server.
#[derive(Clone, Debug, Default)]
pub(super) struct Replica {
    /// Empty if neither a label nor an option names it.
    pub(super) name: String,
    /// The replica labels of its series and blocks.
    pub(super) labels: Vec<(String, String)>,
}

impl Replica {
    /// The name consists of the values of the replica labels, in the order of their names, or is `default` if there are none.
    pub(super) fn new(of_series: &Labels, of_block: &Labels, default: Option<&str>) -> Self {
        let mut labels: Vec<_> = of_series.iter().chain(of_block).map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        labels.sort_unstable();
        labels.dedup();
        // Receivers hold copies of what a server sent, so they are named only if the server is not.
        let values: Vec<&str> = labels.iter().filter(|(name, _)| name != RECEIVE_REPLICA).map(|(_, value)| value.as_str()).collect();
        let name = match (labels.first(), default) {
            (Some(_), _) if !values.is_empty() => values.join(","),
            (_, Some(default)) => default.to_owned(),
            (Some((_, receiver)), None) => format!("receiver-{receiver}"),
            (None, None) => String::new(),
        };
        Self { name: if name.len() > NAME_BYTES_MAX { format!("{:016x}", xxh3_64(name.as_bytes())) } else { name }, labels }
    }

    /// Orders replicas. Those that lack a replica label come last, so that they only fill gaps.
    pub(super) fn rank(&self) -> impl Ord + use<> {
        let names_server = self.labels.iter().any(|(name, _)| name != RECEIVE_REPLICA);
        (self.labels.is_empty(), !names_server, Reverse(self.name.split(',').count()), self.name.clone())
    }

    /// Whether a label that both have shows that they are different servers.
    pub(super) fn differs_from(&self, other: &Self) -> bool {
        let has = |replica: &Self, name: &str| replica.labels.iter().any(|(own, _)| own == name);
        let agree = |name: &str| self.labels.iter().any(|label| label.0 == name && other.labels.contains(label));
        self.labels.iter().any(|(name, _)| name != RECEIVE_REPLICA && has(other, name) && !agree(name))
    }
}
