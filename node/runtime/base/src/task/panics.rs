//! What a panic does to the process. A node must not look healthy while work that it depends on is dead.

use futures::FutureExt;
use std::future::Future;
use std::panic::{self, AssertUnwindSafe};

/// The names of the threads that write and apply the Raft log begin with this. Nothing replaces such a thread.
const ESSENTIAL_THREAD_PREFIX: &str = "raft-";

/// Counts every panic of this process, and ends the process if the thread is one that the node cannot do without.
pub fn watch_panics() {
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        print(info);
        crate::metrics::count_panic();
        if let Some(name) = std::thread::current().name().filter(|name| name.starts_with(ESSENTIAL_THREAD_PREFIX)) {
            abort(name);
        }
    }));
}

/// Runs `work`, and ends the process if it panics. No checkpoint is written, because the state in memory may be inconsistent.
pub async fn essential<T>(name: &'static str, work: impl Future<Output = T>) -> T {
    match AssertUnwindSafe(work).catch_unwind().await {
        Ok(output) => output,
        // A simulation reports the panic with its seed.
        Err(payload) if model::threads::are_inline() => panic::resume_unwind(payload),
        Err(_) => abort(name),
    }
}

/// Runs `work`, and returns `None` if it panics. The caller must fail the request or restart the work.
pub async fn isolated<T>(name: &'static str, work: impl Future<Output = T>) -> Option<T> {
    let output = AssertUnwindSafe(work).catch_unwind().await.ok();
    if output.is_none() {
        tracing::error!(task = name, "task panicked: a bug");
    }
    output
}

fn abort(name: &str) -> ! {
    tracing::error!(task = name, "task panicked: a bug; stopping the process");
    std::process::abort()
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "the tests have real threads and processes")]
mod tests {
    use super::*;
    use crate::task::Tasks;
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;
    use std::time::Duration;

    const ABORTED: Option<i32> = Some(6);

    fn signal_of(test: &str) -> Option<i32> {
        let mut command = Command::new("sh");
        command.args(["-c", "ulimit -c 0 && exec \"$@\"", "sh"]).arg(std::env::current_exe().unwrap());
        command.args(["--ignored", "--exact", &format!("task::panics::tests::{test}")]).output().unwrap().status.signal()
    }

    #[test]
    fn the_process_ends_if_a_background_task_or_a_raft_thread_panics() {
        assert_eq!([signal_of("task_panics"), signal_of("thread_panics")], [ABORTED; 2]);
    }

    #[tokio::test]
    #[ignore = "the_process_ends_if_a_background_task_or_a_raft_thread_panics runs it in a process of its own"]
    async fn task_panics() {
        Tasks::default().spawn("loop", async { panic!("as asked") });
        tokio::time::sleep(Duration::from_secs(10)).await;
    }

    #[test]
    #[ignore = "the_process_ends_if_a_background_task_or_a_raft_thread_panics runs it in a process of its own"]
    fn thread_panics() {
        watch_panics();
        let _ = std::thread::Builder::new().name("raft-log".to_owned()).spawn(|| panic!("as asked")).unwrap().join();
    }

    #[tokio::test]
    async fn isolated_work_reports_its_panic_to_the_caller() {
        assert_eq!(isolated("request", async { 7 }).await, Some(7));
        assert_eq!(isolated::<u8>("request", async { panic!("as asked") }).await, None);
    }
}
