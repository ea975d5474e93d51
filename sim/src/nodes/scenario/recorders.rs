//! Gives each simulated node its own metrics. A process has one recorder, so it forwards to the node whose runtime is current.

use cluster::exposition::Exposition;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use std::cell::RefCell;
use tokio::runtime::{Handle, Id};

thread_local! {
    /// One entry for each start of a node.
    static RECORDERS: RefCell<Vec<(Id, Exposition)>> = const { RefCell::new(Vec::new()) };
}

/// Installs the recorder of the process. Call it on a thread that has the real clocks.
pub(super) fn install() {
    // The first recorder calibrates a timer against the monotonic clock, which does not advance within a simulated tick.
    drop(node::metrics::recorder());
    let _ = metrics::set_global_recorder(ByRuntime);
}

/// Creates the recorder of the current runtime.
pub(super) fn create() -> Option<Exposition> {
    let recorder = node::metrics::recorder()?;
    RECORDERS.with_borrow_mut(|recorders| recorders.push((Handle::current().id(), recorder.clone())));
    Some(recorder)
}

/// Returns the recorder for a metric. The metrics of the real process have none, because they differ between runs.
fn recorder_for(key: &Key) -> Option<Exposition> {
    let runtime = Handle::try_current().ok().filter(|_| !key.name().starts_with("process_"))?.id();
    RECORDERS.with_borrow(|recorders| recorders.iter().rfind(|(id, _)| *id == runtime).map(|(_, recorder)| recorder.clone()))
}

struct ByRuntime;

impl Recorder for ByRuntime {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        recorder_for(key).map_or_else(Counter::noop, |recorder| recorder.register_counter(key, metadata))
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        recorder_for(key).map_or_else(Gauge::noop, |recorder| recorder.register_gauge(key, metadata))
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        recorder_for(key).map_or_else(Histogram::noop, |recorder| recorder.register_histogram(key, metadata))
    }
}
