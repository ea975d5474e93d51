//! How Linux schedules the calling thread, as far as no other crate offers it without `unsafe`.

use std::io;
use std::sync::LazyLock;
use std::time::Duration;

/// Makes the calling thread one that others go before.
///
/// `niceness` says how large its share is while others want the core as well: about a quarter less for each step from 0 to 19. `slice` is how
/// long it would like to run at a time. From Linux 6.12 on a thread that wakes up takes the core at once from one with a longer slice than its
/// own; with equal slices it waits for the next tick, 4 ms on many machines (`PREEMPT_SHORT` in the kernel's `sched/features.h`). The default is
/// about 3 ms. Older kernels heed the niceness alone, newer ones hold the slice between 0.1 and 100 ms.
///
/// # Errors
/// The kernel refuses, as where a sandbox forbids the call; nothing has changed then.
pub fn go_behind(niceness: i32, slice: Duration) -> io::Result<()> {
    if is_allowed() { set(&attributes(niceness, slice)) } else { Err(io::ErrorKind::PermissionDenied.into()) }
}

/// Whether no system call filter forbids [`go_behind`].
///
/// A filter may kill the caller, and a process cannot read its own. Under a filter, the first call therefore forks a child that tries.
/// Make that call early, while the process is small.
#[must_use]
pub fn is_allowed() -> bool {
    static IS_ALLOWED: LazyLock<bool> = LazyLock::new(|| {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        status.lines().any(|line| line.strip_prefix("Seccomp:").is_some_and(|mode| mode.trim() == "0")) || succeeds_in_child()
    });
    *IS_ALLOWED
}

#[allow(unsafe_code, reason = "the standard library forks only to run a program")]
fn succeeds_in_child() -> bool {
    let lowest = attributes(19, Duration::ZERO);
    let mut status = 0;
    // SAFETY: the child makes only system calls, and neither allocates nor takes a lock. `status` outlives `waitpid`.
    unsafe {
        let child = libc::fork();
        if child == 0 {
            // A child that the filter kills leaves no core dump.
            libc::prctl(libc::PR_SET_DUMPABLE, 0);
            libc::_exit(i32::from(set(&lowest).is_err()));
        }
        child > 0 && libc::waitpid(child, &raw mut status, 0) == child && status == 0
    }
}

/// How long the calling thread has been ready to run and has had no core, since it began: the second number of its `schedstat`.
///
/// # Errors
/// The kernel keeps no such count, or `/proc` cannot be read.
pub fn waited() -> io::Result<Duration> {
    let counts = std::fs::read_to_string("/proc/thread-self/schedstat")?;
    let nanos = counts.split(' ').nth(1).and_then(|nanos| nanos.parse().ok());
    nanos.map(Duration::from_nanos).ok_or_else(|| io::ErrorKind::InvalidData.into())
}

fn attributes(niceness: i32, slice: Duration) -> libc::sched_attr {
    libc::sched_attr {
        size: size_of::<libc::sched_attr>() as u32,
        sched_policy: libc::SCHED_OTHER as u32,
        sched_flags: 0,
        sched_nice: niceness,
        sched_priority: 0,
        sched_runtime: u64::try_from(slice.as_nanos()).unwrap_or(u64::MAX),
        sched_deadline: 0,
        sched_period: 0,
    }
}

#[allow(unsafe_code, reason = "libc has no wrapper for this call, and no crate a safe one for threads that are not real-time")]
fn set(attributes: &libc::sched_attr) -> io::Result<()> {
    const THIS_THREAD: libc::pid_t = 0;
    const NO_FLAGS: libc::c_uint = 0;
    // SAFETY: the kernel reads `attributes.size` bytes from the reference, which are those of the struct, and keeps nothing.
    let answer = unsafe { libc::syscall(libc::SYS_sched_setattr, THIS_THREAD, std::ptr::from_ref(attributes), NO_FLAGS) };
    if answer == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::process::getpriority_process;

    #[test]
    fn the_probe_succeeds_without_a_filter_and_leaves_the_priority_alone() {
        let before = getpriority_process(None).ok();
        assert!(succeeds_in_child());
        assert_eq!(getpriority_process(None).ok(), before);
    }

    #[test]
    fn a_thread_goes_behind_alone_and_keeps_what_it_had_where_the_kernel_refuses() {
        let before = getpriority_process(None).expect("a thread has a niceness");
        let behind = (before + 3).min(19);
        let of_another = std::thread::scope(|scope| {
            let other = || {
                go_behind(behind, Duration::from_millis(10)).expect("a larger niceness is everybody's to choose");
                let unknown = libc::sched_attr { sched_policy: 1000, ..attributes(before + 5, Duration::ZERO) };
                assert_eq!(set(&unknown).map_err(|error| error.raw_os_error()), Err(Some(libc::EINVAL)));
                getpriority_process(None).expect("a thread has a niceness")
            };
            scope.spawn(other).join().expect("it ends")
        });
        assert_eq!(getpriority_process(None).ok(), Some(before));
        assert_eq!(of_another, behind);
    }
}
