//! This crate's metrics: their names, their help texts, and typed functions that update them.

use crate::health;
use meta::backup::BackupState;
use metrics::{counter, describe_counter, describe_gauge, gauge};

const AGE: &str = "flotilla_backup_age_seconds";
const SIZE: &str = "flotilla_backup_size_bytes";
const FAILURES: &str = "flotilla_backup_failures_total";
const LOST: &str = "flotilla_backup_last_good_lost";
const DAMAGED: &str = "flotilla_backup_damaged";
const LEFT_OUT: &str = "flotilla_backup_left_out_workspaces";
const JOB_FAILURES: &str = "flotilla_backup_job_failures_total";
const LAST_JOB_FAILED: &str = "flotilla_backup_last_job_failed";
const UPLOADED: &str = "flotilla_backup_uploaded_bytes_total";

/// Registers the help texts with the recorder.
pub fn describe() {
    describe_gauge!(
        AGE,
        "Time since the start of the last good backup of the whole cluster. Absent before the first, +Inf if none is left."
    );
    describe_gauge!(SIZE, "Size of the last good backup in bytes, including the objects that it shares with others.");
    describe_counter!(FAILURES, "Backups of the cluster that have failed. The same on all nodes.");
    describe_gauge!(LOST, "1 if the cluster had a good backup and all of them are now forgotten or damaged.");
    describe_gauge!(DAMAGED, "Backups of this cluster in the store that are known to be damaged.");
    describe_gauge!(LEFT_OUT, "Workspaces that the newest backup of the whole cluster lacks, entirely or in part.");
    describe_counter!(JOB_FAILURES, "Jobs that have failed, by kind: verify, or forget, which includes expiry. The same on all nodes.");
    describe_gauge!(LAST_JOB_FAILED, "1 if the last job of a kind failed, except for the verification of a damaged or incomplete backup.");
    describe_counter!(UPLOADED, "Bytes that this node has written to the backup store.");
}

pub(crate) fn publish(state: &BackupState, now_ms: i64) {
    let catalog = &state.catalog;
    counter!(FAILURES).absolute(state.failures);
    if let Some((started_ms, bytes)) = state.last_good {
        gauge!(AGE).set(now_ms.saturating_sub(started_ms).max(0) as f64 / 1000.0);
        gauge!(SIZE).set(bytes as f64);
    } else if catalog.is_last_good_lost {
        gauge!(AGE).set(f64::INFINITY);
        gauge!(SIZE).set(0);
    }
    gauge!(LOST).set(u8::from(catalog.is_last_good_lost));
    gauge!(DAMAGED).set(health::damaged(catalog).count() as f64);
    gauge!(LEFT_OUT).set(health::incomplete(catalog, now_ms).map_or(0, |(_, backup)| backup.left_out) as f64);
    for (kind, failures) in health::failures(catalog) {
        counter!(JOB_FAILURES, "kind" => kind).absolute(failures.count);
        gauge!(LAST_JOB_FAILED, "kind" => kind).set(u8::from(failures.last_error.is_some()));
    }
}

pub(crate) fn count_uploaded(bytes: u64) {
    counter!(UPLOADED).increment(bytes);
}
