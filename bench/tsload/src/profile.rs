//! The profile file, which lists the series that one instance exports.

use crate::error::Error;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// Label names with their values.
pub(crate) type Labels = Vec<(String, String)>;

#[derive(Deserialize)]
pub(crate) struct Profile {
    #[serde(default)]
    families: Vec<Family>,
    #[serde(default)]
    recorded: Vec<Recorded>,
}

/// A metric with generated values.
#[derive(Deserialize)]
struct Family {
    name: String,
    kind: Kind,
    /// Label names with their possible values. Every combination is a series.
    #[serde(default)]
    labels: Vec<(String, Vec<String>)>,
    /// The upper bounds of a histogram's buckets.
    #[serde(default)]
    buckets: Vec<String>,
    /// The typical increment of a counter, or the typical value of a gauge.
    #[serde(default = "default_scale")]
    scale: f64,
}

/// A series from a real scrape.
#[derive(Deserialize)]
struct Recorded {
    labels: BTreeMap<String, String>,
    /// One value per step. The file has them as strings, as the query API does.
    #[serde(deserialize_with = "parse_values")]
    values: Arc<[f64]>,
}

#[derive(Deserialize, Clone, Copy, PartialEq)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    /// Integer increments with rare resets.
    Counter,
    /// Increments in hundredths, such as CPU seconds.
    SecondsCounter,
    /// Integers around a level, such as bytes.
    GaugeInt,
    /// A slow random walk with two decimals, such as a temperature.
    GaugeDecimal,
    /// Floats with full precision, such as latencies.
    GaugeFloat,
    /// Always the scale.
    Constant,
    /// The `_bucket`, `_sum` and `_count` series of a classic histogram, each an independent counter.
    Histogram,
}

/// Where the values of a series come from.
#[derive(Clone)]
pub(crate) enum Source {
    Generated {
        kind: Kind,
        scale: f64,
    },
    /// Never empty.
    Recorded(Arc<[f64]>),
}

impl Profile {
    pub(crate) fn read(path: &Path) -> Result<Self, Error> {
        let bytes = std::fs::read(path).map_err(Error::file(path))?;
        serde_json::from_slice(&bytes).map_err(|source| Error::Profile { path: path.to_owned(), source })
    }

    /// Returns the series of one instance, without target labels.
    pub(crate) fn series(&self) -> Vec<(Labels, Source)> {
        let recorded =
            self.recorded.iter().map(|series| (series.labels.clone().into_iter().collect(), Source::Recorded(Arc::clone(&series.values))));
        self.families.iter().flat_map(Family::series).chain(recorded).collect()
    }
}

impl Family {
    fn series(&self) -> Vec<(Labels, Source)> {
        let mut series = Vec::new();
        let mut add = |labels: &Labels, suffix: &str, scale: f64| {
            let labels = with_label(labels, "__name__", &format!("{}{suffix}", self.name));
            series.push((labels, Source::Generated { kind: self.kind, scale }));
        };
        for labels in self.label_sets() {
            if self.kind == Kind::Histogram {
                for (index, bound) in self.buckets.iter().enumerate() {
                    add(&with_label(&labels, "le", bound), "_bucket", self.scale * (index + 1) as f64 / self.buckets.len() as f64);
                }
                add(&labels, "_sum", self.scale);
                add(&labels, "_count", self.scale);
            } else {
                add(&labels, "", self.scale);
            }
        }
        series
    }

    fn label_sets(&self) -> Vec<Labels> {
        self.labels.iter().fold(vec![Labels::new()], |sets, (name, values)| {
            sets.iter().flat_map(|labels| values.iter().map(|value| with_label(labels, name, value))).collect()
        })
    }
}

fn with_label(labels: &Labels, name: &str, value: &str) -> Labels {
    labels.iter().cloned().chain([(name.to_owned(), value.to_owned())]).collect()
}

fn default_scale() -> f64 {
    1.0
}

fn parse_values<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<[f64]>, D::Error> {
    let values = Vec::<String>::deserialize(deserializer)?;
    if values.is_empty() {
        return Err(D::Error::custom("a recorded series needs at least one value"));
    }
    values.iter().map(|value| value.parse().map_err(|_| D::Error::custom(format_args!("{value:?} is not a number")))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_recordings_are_rejected() {
        for (values, reason) in [("[]", "at least one value"), (r#"["1", "one"]"#, r#""one" is not a number"#)] {
            let profile = format!(r#"{{"recorded": [{{"labels": {{}}, "values": {values}}}]}}"#);
            let message = serde_json::from_str::<Profile>(&profile).err().unwrap().to_string();
            assert!(message.contains(reason), "{message}");
        }
    }
}
