//! Samples the stacks of this process: on `SIGPROF` for the CPU, and through jemalloc for the heap.

use api::admin::profiles::{CPU_HERTZ, ProfileError, Sampler, StackSample};
use pprof::ProfilerGuardBuilder;
use rustix::process::{Signal, kill_process};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::{Once, OnceLock};
use std::{fs, io};
use tikv_jemalloc_ctl::{Access, AsName};

/// The signal handler calls these libraries, so it skips a thread that it finds inside them.
const NOT_REENTRANT: [&str; 2] = ["libgcc", "ld-linux"];

#[derive(Debug)]
struct ProcessSampler {
    /// Both libraries need files, and only the data directory is known to be writable.
    folder: PathBuf,
    folder_cleared: Once,
    /// The path of the heap dump as a C string, which jemalloc's safe interface borrows forever.
    dump_path: OnceLock<&'static [u8]>,
}

/// Returns the sampler of this binary. It touches no file before the first profile.
pub(crate) fn for_directory(data: &Path) -> Option<Box<dyn Sampler>> {
    Some(Box::new(ProcessSampler { folder: data.join("profiler-tmp"), folder_cleared: Once::new(), dump_path: OnceLock::new() }))
}

impl ProcessSampler {
    fn prepare_folder(&self) -> io::Result<()> {
        self.folder_cleared.call_once(|| {
            // An earlier process has left the file of its CPU profiler.
            let _ = fs::remove_dir_all(&self.folder);
            let _ = tempfile::env::override_temp_dir(&self.folder);
        });
        fs::create_dir_all(&self.folder)?;
        // If the CPU profiler cannot create its file, it never tries again.
        tempfile::NamedTempFile::new().map(drop)
    }
}

/// Makes the unwinder load its tables. It does so in the first signal handler that runs, and would deadlock if that interrupted `malloc`.
fn load_unwinder() -> io::Result<()> {
    // At this frequency, the timer does not fire before the signal below.
    let _profiler = ProfilerGuardBuilder::default().frequency(1).build().map_err(io::Error::other)?;
    // Given the ID of a running thread, Linux delivers the signal to that thread, before the call returns.
    Ok(kill_process(rustix::thread::gettid(), Signal::PROF)?)
}

impl Sampler for ProcessSampler {
    fn cpu(&self, wait: &dyn Fn()) -> Result<Vec<StackSample>, ProfileError> {
        self.prepare_folder()?;
        load_unwinder()?;
        // The handler has `SA_RESTART`. Tokio and the standard library repeat the waits that the kernel does not restart.
        let profiler = ProfilerGuardBuilder::default().frequency(CPU_HERTZ).blocklist(&NOT_REENTRANT).build().map_err(io::Error::other)?;
        wait();
        let report = profiler.report().build_unresolved().map_err(io::Error::other)?;
        drop(profiler);
        let samples = report.data.into_iter().map(|(stack, count)| StackSample {
            // The innermost address is that of an instruction, and a return address lies behind its instruction.
            addresses: stack.frames.iter().enumerate().map(|(depth, frame)| frame.ip + usize::from(depth == 0)).collect(),
            thread: String::from_utf8_lossy(&stack.thread_name[..stack.thread_name_length]).into_owned(),
            count: count as i64,
            amount: count as i64 * 1_000_000_000 / i64::from(CPU_HERTZ),
        });
        Ok(samples.collect())
    }

    fn heap(&self) -> Result<String, ProfileError> {
        let is_on = |option: &str| Access::<bool>::read(option.name()).unwrap_or(false);
        if !is_on("opt.prof\0") || !is_on("prof.active\0") {
            return Err(ProfileError::HeapSamplingOff);
        }
        self.prepare_folder()?;
        let path = self.folder.join("heap");
        let terminated: &'static [u8] = self.dump_path.get_or_init(|| [path.as_os_str().as_bytes(), b"\0"].concat().leak());
        let written = "prof.dump\0".name().write(terminated);
        let dump = fs::read(&path);
        let _ = fs::remove_file(&path);
        written.map_err(|_| io::Error::other(format!("the allocator cannot write {}", path.display())))?;
        Ok(String::from_utf8_lossy(&dump?).into_owned())
    }

    fn functions(&self, addresses: &[usize]) -> Vec<Option<String>> {
        let function = |address: &usize| {
            let mut name = None;
            backtrace::resolve(std::ptr::without_provenance_mut(*address), |symbol| name = symbol.name().map(|name| format!("{name:#}")));
            name
        };
        let names = addresses.iter().map(function).collect();
        // The parsed symbol tables would otherwise stay in memory.
        backtrace::clear_symbol_cache();
        names
    }
}
