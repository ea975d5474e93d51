//! The properties that hold for the rows of any write request.

use crate::accepted;
use ingest::admit::AdmitLimits;
use ingest::known::KnownSeries;
use ingest::split::{SplitRequest, SplitRules, Splitter};
use model::hash::{fp128, placement_hash};
use model::{Generation, GenerationList, ShardId};
use relabel::Relabel;
use std::fmt::Display;
use std::sync::LazyLock;
use tsdb::record::Item;
use tsdb::rows::{Rows, labels_of};

/// The option that turns on relabeling.
pub(super) const RELABELS: u8 = 2;
pub(super) const HASH_KEY: u64 = 7;

static RELABEL: LazyLock<Relabel> = LazyLock::new(|| {
    let rules = r#"[{"source_labels": ["job"], "regex": "drop.*", "action": "drop"},
        {"source_labels": ["__name__", "job"], "regex": "(.*);x(.*)", "target_label": "__name__", "replacement": "$1$2"},
        {"regex": "tmp_(.*)", "action": "labelmap"}]"#;
    Relabel::new(&serde_json::from_str::<Vec<_>>(rules).unwrap()).unwrap()
});

/// Splits a request with a cold and a warm series cache. Shards must be able to read the rows, and the cache must not change them.
pub(super) fn check<E: Display>(
    options: u8,
    split: impl Fn(&mut Splitter, &SplitRules<'_>) -> Result<SplitRequest, E>,
) -> Option<SplitRequest> {
    let generation = Generation { generation: 1, rev: 1, from_ms: i64::MIN, shards: vec![ShardId(1), ShardId(2)] };
    let (admit, generations, known) = (AdmitLimits::new(1), GenerationList::new(vec![generation]).unwrap(), KnownSeries::new(1 << 16));
    let relabel = if options & RELABELS == 0 { Relabel::NONE } else { &RELABEL };
    let rules = SplitRules { known: Some(&known), relabel, follows_twins: true, ..SplitRules::new(&admit, &generations, HASH_KEY) };
    let mut splitter = Splitter::default();
    let cold = accepted(split(&mut splitter, &rules))?;
    let expected = contents(&cold);
    if !cold.learned.is_empty() {
        known.learn(&cold.learned, &cold.twins);
        let warm = split(&mut splitter, &rules).unwrap_or_else(|error| panic!("rejected only with the series cache: {error}"));
        assert_eq!(contents(&warm), expected);
        assert_eq!((&warm.rejected, warm.dropped, warm.samples), (&cold.rejected, cold.dropped, cold.samples));
    }
    Some(cold)
}

/// Returns the samples and exemplars of a request, each with the hash of its series.
pub(super) fn contents(request: &SplitRequest) -> Vec<(u128, Vec<u8>)> {
    let (mut contents, mut samples) = (Vec::new(), 0);
    for row in request.parts.iter().flat_map(|part| Rows::new(&part.rows)).map(Result::unwrap) {
        if !row.labels.is_empty() {
            let labels = labels_of(row.labels).unwrap();
            assert_eq!((row.fp128, row.placement), (fp128(&labels, HASH_KEY), placement_hash(&labels, HASH_KEY)), "{labels}");
        }
        samples += row.samples().len();
        contents.extend(row.samples().map(|sample| (row.fp128, [sample.timestamp_ms.to_le_bytes(), sample.value.to_le_bytes()].concat())));
        let visit = |item, bytes: &[u8]| {
            samples += usize::from(matches!(item, Item::Sample(_)));
            contents.push((row.fp128, bytes.to_vec()));
        };
        row.records(visit).unwrap();
    }
    assert_eq!(samples, request.samples as usize);
    contents
}
