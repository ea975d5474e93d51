//! Installs and configures jemalloc.

use std::os::unix::process::CommandExt;
use std::process::Command;

use base::config::{ALLOCATOR_VARIABLE, Machine, is_allocator_told};
use tikv_jemalloc_ctl::{Access, AsName};

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The largest freed block that a thread keeps in its own cache.
const THREAD_CACHED_BYTES_MAX: usize = 4096;
/// The heap profile records one stack for every 2 to the power of this many allocated bytes.
const HEAP_SAMPLE_BYTES_LOG2: u32 = 21;
/// A smaller node cannot afford that each arena keeps the memory of a large request for [`DECAY_MS`].
const ONE_ARENA_BELOW_BYTES: u64 = 2 << 30;
/// By default, small blocks do not reuse a free range of over 64 times their size. Two large requests in a row then add up.
const REUSED_RANGE_RATIO_LOG2: u32 = 30;
/// How long freed memory stays with the process.
const DECAY_MS: isize = 1000;

/// Executes this program again with the options that jemalloc reads only at start, unless the environment already has options.
///
/// Call it first, while there is one thread and nothing is open. After an error, the program can continue with jemalloc's defaults.
pub(crate) fn restart_with_options() -> std::io::Result<()> {
    if is_allocator_told() {
        return Ok(());
    }
    // One arena per processor instead of four, because free memory in one arena cannot serve another.
    let arenas = if Machine::read().memory_bytes < ONE_ARENA_BELOW_BYTES { 1 } else { base::compute::cores().max(2) };
    // Without `cache_oblivious`, a large block gets no extra page.
    let options = format!(
        "narenas:{arenas},tcache_max:{THREAD_CACHED_BYTES_MAX},cache_oblivious:false,prof:true,lg_prof_sample:{HEAP_SAMPLE_BYTES_LOG2},\
         lg_extent_max_active_fit:{REUSED_RANGE_RATIO_LOG2}"
    );
    let program = std::env::current_exe()?;
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_else(|| program.clone().into_os_string());
    Err(Command::new(&program).arg0(name).args(arguments).env(ALLOCATOR_VARIABLE, options).exec())
}

/// Starts jemalloc's background thread, which returns the memory of a burst to the system.
pub(crate) fn return_freed_memory() {
    let background = "background_thread\0".name().write(true);
    let of_new_arenas = "arenas.dirty_decay_ms\0".name().write(DECAY_MS);
    if let Err(error) = background.and(of_new_arenas) {
        tracing::warn!(%error, "cannot configure when the allocator releases freed memory");
    }
    // The arena of the main thread exists already.
    let _ = "arena.0.dirty_decay_ms\0".name().write(DECAY_MS);
}
