//! Writes stacks in the pprof format, with the names of their functions, so that a reader needs no binary.

use super::{CPU_HERTZ, ProfileKind, Sampler, StackSample, heap};
use flate2::Compression;
use flate2::write::GzEncoder;
use model::Timestamp;
use prost::Message;
use proto::profile::{Function, Label, Line, Location, Mapping, Profile, Sample, ValueType};
use std::collections::{BTreeSet, HashMap};
use std::io::{self, Write};

const MAPPING_ID: u64 = 1;

pub(super) fn profile(kind: ProfileKind, now_ms: Timestamp, samples: &[StackSample], sampler: &dyn Sampler) -> Profile {
    let mut strings = Vec::new();
    let mut indexes = HashMap::new();
    let mut intern = |text: &str| {
        *indexes.entry(text.to_owned()).or_insert_with(|| {
            strings.push(text.to_owned());
            strings.len() as i64 - 1
        })
    };
    // The format requires the empty string first.
    intern("");
    let mut profile = Profile { time_nanos: now_ms.saturating_mul(1_000_000), ..Profile::default() };
    let mut value_type = |name, unit| ValueType { name: intern(name), unit: intern(unit) };
    if let ProfileKind::Cpu(duration) = kind {
        profile.sample_type = vec![value_type("samples", "count"), value_type("cpu", "nanoseconds")];
        profile.period_type = Some(value_type("cpu", "nanoseconds"));
        profile.period = 1_000_000_000 / i64::from(CPU_HERTZ);
        profile.duration_nanos = duration.as_nanos() as i64;
    } else {
        profile.sample_type = vec![value_type("inuse_objects", "count"), value_type("inuse_space", "bytes")];
        profile.period_type = Some(value_type("space", "bytes"));
    }
    profile.mapping = vec![Mapping { id: MAPPING_ID, memory_limit: 1 << 62, filename: intern("flotilla"), has_functions: true }];

    let addresses: BTreeSet<usize> = samples.iter().flat_map(|sample| &sample.addresses).copied().collect();
    let addresses = Vec::from_iter(addresses);
    let functions = sampler.functions(&addresses);
    let mut function_ids = HashMap::new();
    for (address, function) in addresses.iter().zip(&functions) {
        let function = function.as_deref().unwrap_or("[unknown]");
        let name = intern(function);
        let function_id = *function_ids.entry(name).or_insert_with(|| {
            let id = profile.function.len() as u64 + 1;
            // pprof demangles a name that equals its system name. That suits C++, and would cut the types out of Rust's names.
            profile.function.push(Function { id, name, system_name: if function.starts_with("_Z") { name } else { 0 } });
            id
        });
        let id = profile.location.len() as u64 + 1;
        profile.location.push(Location { id, mapping_id: MAPPING_ID, address: *address as u64, line: vec![Line { function_id }] });
    }

    let is_hidden = |index: &usize| kind == ProfileKind::Heap && functions[*index].as_deref().is_some_and(heap::is_allocator);
    for sample in samples {
        let frames = sample.addresses.iter().filter_map(|address| addresses.binary_search(address).ok());
        let location_id = frames.skip_while(is_hidden).map(|index| index as u64 + 1).collect();
        let thread = (!sample.thread.is_empty()).then(|| Label { key: intern("thread"), text: intern(&sample.thread) });
        profile.sample.push(Sample { location_id, value: vec![sample.count, sample.amount], label: Vec::from_iter(thread) });
    }
    Profile { string_table: strings, ..profile }
}

pub(super) fn gzip(profile: &Profile) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(&profile.encode_to_vec())?;
    encoder.finish()
}
