//! Keeps a restore from succeeding without samples because they are past retention.

use super::plan::Target;
use crate::error::{BackupError, Result};
use meta::retention::DAY_MS;
use meta::state::WorkspaceRecord;
use model::time::{format_duration, format_time};
use model::{Timestamp, WorkspaceId};

/// Lengthens the retention to `retention_ms`, and each retention rule by as many days.
pub(super) fn lengthen(record: &mut WorkspaceRecord, retention_ms: i64) {
    let added_ms = retention_ms.saturating_sub(record.limits.retention_ms);
    if added_ms > 0 {
        (record.limits.retention_ms, record.service.is_configured) = (retention_ms, true);
        for one in &mut record.service.retention_rules {
            (one.rule.days, one.deleted_before_ms) = (one.rule.days.saturating_add((added_ms / DAY_MS) as u32), None);
        }
    }
}

/// Refuses a restore that would bring back a workspace without any of its samples.
///
/// Two cases are ordinary as long as another workspace gets samples back: one that was idle when a recent backup was made, and `system`.
pub(super) fn check(targets: &[Target], started_ms: Timestamp, now_ms: Timestamp) -> Result<()> {
    let is_expired = |target: &Target, ms: Timestamp| ms < now_ms.saturating_sub(target.settings.record.limits.retention_ms);
    let counted = targets.iter().filter(|target| targets.len() == 1 || target.id != WorkspaceId::SYSTEM);
    let (expired, kept): (Vec<_>, Vec<_>) =
        counted.filter_map(|target| Some((target, target.range?.1))).partition(|(target, last_ms)| is_expired(target, *last_ms));
    let mut lost: Vec<_> = expired.into_iter().filter(|(target, _)| kept.is_empty() || is_expired(target, started_ms)).collect();
    lost.sort_by_key(|(target, _)| std::cmp::Reverse(sufficient_days(target, started_ms, now_ms)));
    let Some((target, last_ms)) = lost.first() else { return Ok(()) };
    let record = &target.settings.record;
    Err(BackupError::refused(format_args!(
        "all samples of workspace {}{} are past retention: the newest is from {}, and the retention is {}; {}",
        record.id,
        if lost.len() > 1 { format!(" and of {} more", lost.len() - 1) } else { String::new() },
        format_time(*last_ms),
        format_duration(record.limits.retention_ms),
        advice(target, started_ms, now_ms),
    )))
}

/// Names the options for a workspace whose samples have all expired.
pub(super) fn advice(target: &Target, started_ms: Timestamp, now_ms: Timestamp) -> String {
    let days = sufficient_days(target, started_ms, now_ms);
    format!("start a new restore with --retention {days}d to keep them, or with --skip-expired to do without them")
}

/// A retention under which all samples of the backup are kept for at least another day, also by the retention rules.
fn sufficient_days(target: &Target, started_ms: Timestamp, now_ms: Timestamp) -> i64 {
    let oldest_ms = started_ms.saturating_sub(target.settings.record.limits.retention_ms);
    now_ms.saturating_sub(target.range.map_or(oldest_ms, |(first_ms, _)| first_ms.min(oldest_ms))) / DAY_MS + 2
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::documents::Settings;
    use objects::format::envelope::Keys;
    use serde_json::json;

    const NOW_MS: i64 = 1000 * DAY_MS;

    /// A workspace with a rule of 7 days, whose samples are from `days_ago.0` to `days_ago.1` days old.
    fn target(id: &str, retention_days: i64, days_ago: (i64, i64)) -> Target {
        let retention_ms = retention_days * DAY_MS;
        let rule = json!({"rule": {"selector": "{}", "matchers": [], "days": 7}, "set_ms": 0, "deleted_before_ms": 5});
        let record = json!({
            "id": id, "created_ms": 0, "placement_key": 0, "generations": [], "decided_rev": 1, "tags": {},
            "limits": {"version": 1, "out_of_order_window_ms": 0, "late_window_ms": 0, "retention_ms": retention_ms, "exemplars_max": 0},
            "service": {"retention_rules": [rule]},
        });
        let settings =
            Settings { record: serde_json::from_value(record).unwrap(), silences: [].into(), documents: [].into(), attachments: [].into() };
        let range = Some((NOW_MS - days_ago.0 * DAY_MS, NOW_MS - days_ago.1 * DAY_MS));
        Target { id: id.to_owned(), settings, keys: Keys::default(), range, damage: None }
    }

    fn refusal(targets: &[Target], backup_age_days: i64) -> Option<String> {
        check(targets, NOW_MS - backup_age_days * DAY_MS, NOW_MS).err().map(|error| error.to_string())
    }

    #[test]
    fn a_backup_that_is_older_than_the_retention_is_refused_until_that_is_lengthened() {
        let mut targets = [target("long", 400, (70, 40)), target("w", 30, (70, 40))];
        let error = refusal(&targets, 40).unwrap();
        assert!(error.contains("workspace w are past retention") && error.contains("--retention 72d"), "{error}");
        targets.iter_mut().for_each(|target| lengthen(&mut target.settings.record, 72 * DAY_MS));
        assert_eq!(refusal(&targets, 40), None);
        let days = targets
            .map(|target| target.settings.record)
            .map(|one| (one.limits.retention_ms / DAY_MS, one.service.retention_rules[0].rule.days));
        assert_eq!(days, [(400, 7), (72, 49)]);
    }

    #[test]
    fn the_ordinary_expiry_of_samples_is_no_obstacle() {
        assert_eq!(refusal(&[target("w", 30, (35, 5))], 5), None, "only the oldest days have expired");
        assert_eq!(refusal(&[target("w", 30, (35, 5)), target("idle", 30, (34, 33))], 5), None);
        assert_eq!(refusal(&[target("w", 400, (70, 40)), target("system", 30, (70, 40))], 40), None);
        assert!(refusal(&[target("idle", 30, (34, 33)), target("system", 30, (35, 5))], 5).is_some(), "nothing else would come back");
    }
}
