//! Reads jemalloc's heap dumps.
//!
//! ```text
//! heap_v2/<mean bytes between samples>
//! @ 0x<address> 0x<address>
//!   t*: <allocations>: <bytes> [0: 0]
//! MAPPED_LIBRARIES:
//! ```

use super::{ProfileError, StackSample};

/// Returns the stacks with live allocations, scaled to estimates for the whole heap.
pub(super) fn parse(dump: &str) -> Result<Vec<StackSample>, ProfileError> {
    let mut lines = dump.lines().map(str::trim);
    let period = lines.next().and_then(|line| line.strip_prefix("heap_v2/")?.parse::<u64>().ok());
    let period_bytes = period.ok_or(ProfileError::HeapDump { line: 1 })? as f64;
    let mut samples = Vec::new();
    let mut stack = None;
    for (index, line) in lines.enumerate() {
        let malformed = || ProfileError::HeapDump { line: index + 2 };
        if let Some(words) = line.strip_prefix('@') {
            let address = |word: &str| usize::from_str_radix(word.trim_start_matches("0x"), 16).map_err(|_| malformed());
            stack = Some(words.split_whitespace().map(address).collect::<Result<Vec<_>, _>>()?);
        } else if let Some(addresses) = stack.take() {
            let mut words = line.strip_prefix("t*:").ok_or_else(malformed)?.split_whitespace();
            let mut number = || words.next().and_then(|word| word.trim_end_matches(':').parse::<u64>().ok()).ok_or_else(malformed);
            let count = number()? as f64;
            let bytes = number()? as f64;
            if count > 0.0 && bytes > 0.0 {
                let probability = -(-bytes / count / period_bytes).exp_m1();
                let scaled = |sampled: f64| (sampled / probability).round() as i64;
                samples.push(StackSample { addresses, thread: String::new(), count: scaled(count), amount: scaled(bytes) });
            }
        }
    }
    Ok(samples)
}

/// Whether a function at the top of a heap stack only passes an allocation on. The functions of jemalloc are in C, so they have no path.
pub(super) fn is_allocator(function: &str) -> bool {
    let is_c = !function.contains("::") && !function.starts_with("_Z");
    let of_jemalloc = is_c && ["prof_", "alloc", "memalign"].iter().any(|part| function.contains(part));
    let wrappers = ["__rustc::", "tikv_jemallocator::", "alloc::alloc::", "alloc::raw_vec::", "_Znw", "_Zna"];
    of_jemalloc || wrappers.iter().any(|prefix| function.trim_start_matches('<').starts_with(prefix))
}
