//! The Prometheus text format 0.0.4, with quoted names where the client allows UTF-8.

use super::format::Escaping;
use super::{Kind, Newest, Value, cumulative_buckets};
use exchange::text::{write_series, write_type};
use model::number::DisplayGeneral;

/// Appends one family. `name` is already escaped. Histograms must have custom buckets, and become classic histograms.
pub(super) fn write_family(out: &mut Vec<u8>, name: &str, kind: Kind, family: &[Newest], escaping: Escaping) {
    write_type(out, name, if kind == Kind::Untyped { "untyped" } else { "histogram" });
    for newest in family {
        let labels: Vec<_> = newest.exposed_labels().map(|(name, value)| (escaping.label_name(name), value)).collect();
        let mut line = |name: &str, bound: Option<&str>, value: f64| {
            write_series(out, name, labels.iter().map(|(name, value)| (&**name, *value)).chain(bound.map(|bound| ("le", bound))));
            out.extend_from_slice(format!(" {} {}\n", DisplayGeneral(value), newest.timestamp_ms).as_bytes());
        };
        match &newest.value {
            Value::Float(value) => line(name, None, *value),
            Value::Histogram(histogram) => {
                let bucket_name = format!("{name}_bucket");
                for (bound, count) in cumulative_buckets(histogram).into_iter().chain([(f64::INFINITY, histogram.count)]) {
                    line(&bucket_name, Some(&DisplayGeneral(bound).to_string()), count);
                }
                line(&format!("{name}_sum"), None, histogram.sum);
                line(&format!("{name}_count"), None, histogram.count);
            }
        }
    }
}
