//! The workload of imports, backups and restores (I25 to I28).
//!
//! One client keeps changing a workspace: it writes live samples, imports into old days, and deletes. An [`Operator`] backs it up,
//! verifies and forgets backups, and restores them beside it. Every read is compared with a model.

mod jobs;
mod operator;
mod restore;

pub use operator::Operator;

use crate::check::history::DAYS;
use crate::workloads::history::Writer;
use crate::workloads::load::Shared;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::watch::Receiver;

/// The client's number in the history.
pub(super) const CLIENT: u64 = 70_000;

/// What the operator has checked.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct BackupFigures {
    /// Backups that reported success.
    pub backups: u64,
    /// Changes of the number of shards that were accepted as a backup began.
    pub reshards: u64,
    /// Restores that reported success and were compared.
    pub restores: u64,
    /// Failed restores whose workspace was read.
    pub failed: u64,
    /// Cancelled restores whose workspace was read.
    pub cancelled: u64,
    /// Backups that were forgotten.
    pub forgotten: u64,
    /// Verifications of a backup after another one was forgotten.
    pub verified: u64,
}

/// Imports every old day into the empty workspace `id`. The returned future runs the workload until `stop` is true.
///
/// `store` is the folder of the nodes' backup store.
pub async fn prepare(shared: &Arc<Shared>, id: String, store: PathBuf, stop: Receiver<bool>) -> impl Future<Output = Operator> + use<> {
    shared.source.open(&shared.client, &id);
    let mut writer = Writer::new(shared, &shared.source, 9000);
    for age in 1..=DAYS {
        writer.add(age).await;
    }
    let mut operator = Operator::new(Arc::clone(shared), id, store);
    async move {
        tokio::join!(change(writer, stop.clone()), operator.run(stop));
        operator
    }
}

async fn change(mut writer: Writer, mut stop: Receiver<bool>) {
    // The first batches stay, so that all backups share the objects of the oldest day.
    writer.keep_all();
    while let Some(percent) = writer.next(&mut stop).await {
        match percent {
            0..25 => writer.add(0).await,
            25..45 => writer.add(1).await,
            45..53 => writer.add(2).await,
            53..56 => writer.add(3).await,
            56..80 => writer.delete().await,
            _ => writer.read().await,
        }
    }
}

/// Makes the shards of the workspace apply a log entry, and so the cluster's time, without changing a sample.
pub(crate) async fn touch(shared: &Shared) {
    if let Some(client) = shared.source.client() {
        let day_ms = shared.source.model.lock().day_ms(1);
        client.delete_series(0, "jepsen_absent", (day_ms, day_ms)).await;
    }
}
