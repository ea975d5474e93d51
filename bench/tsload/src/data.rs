//! The data set: the series of all instances, and their samples at each step.

use crate::error::Error;
use crate::profile::{Kind, Labels, Profile, Source};
use crate::wire;
use clap::Args;
use std::path::PathBuf;

/// With churn, instances are replaced after this many steps.
const GENERATION_STEPS: u32 = 240;
/// Each instance replays a recording this many steps ahead of the previous instance.
const RECORDING_OFFSET: usize = 37;

/// The flags that determine the data set.
#[derive(Args, Clone)]
pub(crate) struct DataArgs {
    /// Profile file (JSON) with the metrics of one instance
    #[arg(long)]
    profile: PathBuf,
    /// Number of instances that export the profile's metrics
    #[arg(long, default_value_t = 100)]
    instances: u32,
    /// First timestamp, in seconds since the epoch
    #[arg(long)]
    pub(crate) start: i64,
    /// Number of steps (scrapes)
    #[arg(long)]
    pub(crate) steps: u32,
    /// Seconds between steps
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) interval: u32,
    /// Seed of the values and of the timestamp jitter
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Delay each scrape by less than this many milliseconds, equally for all series of an instance
    #[arg(long, default_value_t = 0)]
    jitter_ms: u32,
    /// Replace this fraction of the instances (0 to 1) with new ones every 240 steps
    #[arg(long, default_value_t = 0.0, value_parser = parse_fraction)]
    churn: f64,
}

pub(crate) struct Data {
    pub(crate) args: DataArgs,
    pub(crate) series: Vec<Series>,
}

pub(crate) struct Series {
    /// Sorted by name.
    pub(crate) labels: Labels,
    /// The labels as [`wire::encode_labels`] returns them.
    pub(crate) encoded_labels: Vec<u8>,
    source: Source,
    /// A hash of the seed and the labels.
    key: u64,
    instance: u32,
    /// The only generation in which the series has samples, if its instance is subject to churn.
    generation: Option<u32>,
}

/// The position in one series. A value depends on the previous one, so the steps are generated in order.
#[derive(Clone, Copy, Default)]
pub(crate) struct Cursor {
    step: u32,
    previous: f64,
}

impl Data {
    pub(crate) fn load(args: &DataArgs) -> Result<Self, Error> {
        let exported = Profile::read(&args.profile)?.series();
        let churned = (f64::from(args.instances) * args.churn) as u32;
        let mut series = Vec::new();
        for generation in 0..=args.steps / GENERATION_STEPS {
            for instance in 0..if generation == 0 { args.instances } else { churned } {
                series.extend(exported.iter().map(|(labels, source)| {
                    let labels = with_target_labels(labels.clone(), instance, generation);
                    let bytes = labels.iter().flat_map(|(name, value)| name.bytes().chain(value.bytes()));
                    Series {
                        key: bytes.fold(args.seed, |key, byte| mix(key ^ u64::from(byte))),
                        encoded_labels: wire::encode_labels(&labels),
                        labels,
                        source: source.clone(),
                        instance,
                        generation: (instance < churned).then_some(generation),
                    }
                }));
            }
        }
        Ok(Self { args: args.clone(), series })
    }

    /// Advances `cursor` by one step. Returns the timestamp in milliseconds and the value, if the series has a sample at that step.
    pub(crate) fn next_sample(&self, series: &Series, cursor: &mut Cursor) -> Option<(i64, f64)> {
        let (step, value) = (cursor.step, series.value(self.args.seed, *cursor));
        *cursor = Cursor { step: step + 1, previous: value };
        let is_active = series.generation.is_none_or(|generation| generation == step / GENERATION_STEPS);
        is_active.then(|| (self.timestamp_ms(series.instance, step), value))
    }

    fn timestamp_ms(&self, instance: u32, step: u32) -> i64 {
        let jitter_ms = match self.args.jitter_ms {
            0 => 0,
            bound => mix(self.args.seed ^ (u64::from(instance) << 32 | u64::from(step))) % u64::from(bound),
        };
        (self.args.start + i64::from(step) * i64::from(self.args.interval)) * 1000 + jitter_ms.cast_signed()
    }
}

impl Series {
    fn value(&self, seed: u64, Cursor { step, previous }: Cursor) -> f64 {
        let (kind, scale) = match &self.source {
            Source::Generated { kind, scale } => (*kind, *scale),
            Source::Recorded(values) => return values[(step as usize + self.instance as usize * RECORDING_OFFSET) % values.len()],
        };
        let random = mix(self.key ^ mix(seed ^ u64::from(step)));
        let noise = unit_interval(mix(random));
        let hundredths = |value: f64| (value * 100.0).round() / 100.0;
        match kind {
            Kind::Constant => scale,
            Kind::Counter | Kind::Histogram if random.is_multiple_of(40_000) => 0.0,
            Kind::Counter | Kind::Histogram => previous + (noise * 2.0 * scale).floor(),
            Kind::SecondsCounter => hundredths(previous + noise * scale),
            Kind::GaugeInt if step == 0 || random.is_multiple_of(16) => (scale * (0.5 + noise)).floor(),
            Kind::GaugeInt if random.is_multiple_of(2) => previous,
            Kind::GaugeInt => (previous + (noise - 0.5) * scale * 0.01).floor().max(0.0),
            Kind::GaugeDecimal => {
                let base = if step == 0 { scale * (0.5 + unit_interval(self.key)) } else { previous };
                hundredths(base + (noise - 0.5) * scale * 0.02)
            }
            Kind::GaugeFloat => scale * (0.1 + noise) * (1.0 + 0.3 * (f64::from(step) / 240.0).sin()),
        }
    }
}

/// Sets `instance` and `cluster`, adds `job` if it is missing, and sorts the labels.
fn with_target_labels(mut labels: Labels, instance: u32, generation: u32) -> Labels {
    labels.retain(|(name, _)| name != "instance" && name != "cluster");
    labels.push(("instance".into(), format!("node-{instance:05}-{generation}.example:9100")));
    labels.push(("cluster".into(), format!("eu-west-{}", instance % 3)));
    if !labels.iter().any(|(name, _)| name == "job") {
        labels.push(("job".into(), "node".into()));
    }
    labels.sort();
    labels
}

/// The SplitMix64 hash. A library's generator could change its output between versions, and with it the data set.
fn mix(mut x: u64) -> u64 {
    x = x.wrapping_add(0x9e37_79b9_7f4a_7c15);
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

/// Maps random bits to `[0, 1)`.
fn unit_interval(bits: u64) -> f64 {
    (bits >> 11) as f64 / (1u64 << 53) as f64
}

fn parse_fraction(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|fraction| (0.0..=1.0).contains(fraction)).ok_or("expected a number from 0 to 1")
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Two instances of the benchmark profile, with jitter.
    pub(crate) fn data(steps: u32, churn: f64) -> Data {
        let profile = concat!(env!("CARGO_MANIFEST_DIR"), "/../node.json").into();
        Data::load(&DataArgs { profile, instances: 2, start: 1_700_000_000, steps, interval: 15, seed: 1, jitter_ms: 5, churn }).unwrap()
    }

    pub(crate) fn samples(data: &Data, series: &Series) -> Vec<(i64, f64)> {
        let mut cursor = Cursor::default();
        (0..data.args.steps).filter_map(|_| data.next_sample(series, &mut cursor)).collect()
    }

    /// Published figures are comparable only while the data set stays the same.
    #[test]
    fn the_benchmark_data_does_not_change() {
        let data = data(250, 0.5);
        let mut digest = 0;
        for series in &data.series {
            let samples = samples(&data, series).into_iter().flat_map(|(time, value)| [time.cast_unsigned(), value.to_bits()]);
            let labels = series.encoded_labels.iter().copied().map(u64::from);
            digest = labels.chain(samples).fold(digest, |digest, word| mix(digest ^ word));
        }
        assert_eq!((data.series.len(), digest), (3 * 613, 6_495_071_265_395_971_657));
    }

    #[test]
    fn churn_replaces_an_instance_without_gap_or_overlap() {
        let data = data(250, 0.5);
        let up = data.series.iter().filter(|series| series.labels[0].1 == "up");
        let spans: Vec<_> = up
            .map(|series| {
                let samples = samples(&data, series);
                (series.labels[2].1.as_str(), (samples[0].0 / 1000 - data.args.start) / 15, samples.len())
            })
            .collect();
        let expected =
            [("node-00000-0.example:9100", 0, 240), ("node-00001-0.example:9100", 0, 250), ("node-00000-1.example:9100", 240, 10)];
        assert_eq!(spans, expected);
    }
}
