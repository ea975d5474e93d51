//! A node's real state machines, with the watcher told what they do.

use crate::disk::LogDisk;
use crate::watch::{Event, Watch};
use bytes::Bytes;
use model::{LogPoint, ReplicaId};
use raft::{AppliedEntry, Durable, LogEngine, MachineTap, SnapshotSink, SnapshotSource, Staged, StateMachine, StateMachineError};
use std::sync::Arc;

/// Has every replica watched that is opened on `log`.
pub(super) fn tap(log: Arc<LogDisk>) -> MachineTap {
    MachineTap::new(move |spec, inner| {
        let watch = &log.watch;
        watch.with(|watcher| watcher.world.register(spec.replica, spec.shard, log.store));
        // Its checkpoint is rightly gone, and the group will refuse it.
        if log.is_destroyed(spec.replica).unwrap_or(false) {
            return inner;
        }
        let machine = Watched { replica: spec.replica, watch: watch.clone(), inner };
        let durable = machine.durable().map(|durable| durable.point);
        watch.see(&Event::Opened { replica: spec.replica, durable });
        Arc::new(machine)
    })
}

#[derive(Debug)]
struct Watched {
    replica: ReplicaId,
    watch: Watch,
    inner: Arc<dyn StateMachine>,
}

impl StateMachine for Watched {
    /// A node writes checkpoints past its groups, so each is seen when a group first asks: before any purge, and at the next start at the latest.
    fn durable(&self) -> Option<Durable> {
        let durable = self.inner.durable()?;
        let known = self.watch.with(|watcher| watcher.world.replica(self.replica).and_then(|seen| seen.checkpoint));
        if known != Some(durable.point) {
            self.watch.see(&Event::Checkpointed { replica: self.replica, point: durable.point });
        }
        Some(durable)
    }

    fn apply(&self, batch: Vec<AppliedEntry>) -> Result<Vec<Bytes>, StateMachineError> {
        for entry in &batch {
            self.watch.see(&Event::applied(self.replica, entry));
        }
        self.inner.apply(batch)
    }

    fn snapshot(&self) -> Result<Option<Box<dyn SnapshotSource>>, StateMachineError> {
        self.inner.snapshot()
    }

    fn stage(&self, meta: Durable) -> Result<Box<dyn SnapshotSink>, StateMachineError> {
        let (replica, watch, point) = (self.replica, self.watch.clone(), meta.point);
        Ok(Box::new(Incoming { replica, watch, point, inner: self.inner.stage(meta)? }))
    }
}

/// Another replica's checkpoint, while it is written and once it is complete.
struct Incoming<T> {
    replica: ReplicaId,
    watch: Watch,
    point: LogPoint,
    inner: T,
}

impl SnapshotSink for Incoming<Box<dyn SnapshotSink>> {
    fn write(&mut self, block: Bytes) -> Result<(), StateMachineError> {
        self.inner.write(block)
    }

    fn finish(self: Box<Self>) -> Result<Box<dyn Staged>, StateMachineError> {
        let Self { replica, watch, point, inner } = *self;
        Ok(Box::new(Incoming { replica, watch, point, inner: inner.finish()? }))
    }
}

impl Staged for Incoming<Box<dyn Staged>> {
    fn install(self: Box<Self>) -> Result<(), StateMachineError> {
        self.watch.see(&Event::Installed { replica: self.replica, point: self.point });
        self.inner.install()
    }
}
