//! Decoding and encoding of XOR chunks, per sample.

use std::hint::black_box;

use criterion::{Criterion, Throughput};
use exchange::chunk::Samples;
use model::Sample;

const SAMPLES: u64 = 5760;

/// A day of scrapes, of which some are a few milliseconds late.
fn day(value: fn(u64, u64) -> f64) -> Samples {
    let sample = |step: u64| {
        let noise = (step * step).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40;
        let delay_ms = if noise.is_multiple_of(8) { noise % 7 } else { 0 };
        Sample { timestamp_ms: (1_760_000_000_000 + step * 15_000 + delay_ms) as i64, value: value(step, noise) }
    };
    Samples { floats: (0..SAMPLES).map(sample).collect(), ..Samples::default() }
}

fn main() {
    let mut criterion = Criterion::default().configure_from_args();
    let mut group = criterion.benchmark_group("xor");
    group.throughput(Throughput::Elements(SAMPLES));
    let constant = day(|_, _| 1.0);
    let counter = day(|step, noise| (step * 100 + noise % 100) as f64);
    let gauge = day(|_, noise| noise as f64 / 1000.0);
    for (name, samples) in [("constant", constant), ("counter", counter), ("gauge", gauge)] {
        let (chunks, mut decoded) = (samples.encode(), Samples::default());
        group.bench_function(format!("decode/{name}"), |bencher| {
            bencher.iter(|| {
                decoded.clear();
                black_box(&chunks).iter().try_for_each(|chunk| chunk.decode(&mut decoded))
            });
        });
        group.bench_function(format!("encode/{name}"), |bencher| bencher.iter(|| black_box(&samples).encode()));
    }
    group.finish();
    criterion.final_summary();
}
