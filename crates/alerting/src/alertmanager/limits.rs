//! The limits of one workspace's Alertmanager. Those that `apply` reads are part of the log format.

const HOUR_MS: i64 = 3_600_000;

/// How errors name the memory that the alerts of all workspaces share.
pub const POOL_NAME: &str = "the memory for alerts, which follows --storage.memory and --query.memory of the smallest node";

/// Stored alerts. Alerts from rules may use twice as much, so that posted alerts cannot displace them.
pub const ALERTS_MAX: usize = 50_000;
/// Total size of the stored alerts. Alerts from rules may use twice as much.
pub const ALERTS_BYTES_MAX: usize = 64 << 20;
/// Size of one alert.
pub const ALERT_BYTES_MAX: usize = 64 << 10;
/// How long a resolved alert is kept while a receiver does not accept its notification.
pub const RESOLVED_RETENTION_MS: i64 = 6 * HOUR_MS;
/// How long repeated posts of a resolved alert are ignored. Prometheus repeats them for 15 minutes.
pub const TOMBSTONE_RETENTION_MS: i64 = 20 * 60_000;

/// Notification groups.
pub const GROUPS_MAX: usize = 50_000;
/// Pairs of an alert and an integration that is notified about it.
pub const SUBSCRIPTIONS_MAX: usize = 1_000_000;

/// Groups of one receiver that have a delivery in progress. The flushes of further groups wait for their turn.
pub const DELIVERING_GROUPS_MAX: usize = 2048;

/// Silences, including expired ones. The oldest expired silence is removed to store a new one.
pub const SILENCES_MAX: usize = 5_000;
/// Size of one silence.
pub const SILENCE_BYTES_MAX: usize = 64 << 10;
/// Memory of the compiled regular expressions of one silence, and how much more they may take for each byte of their text.
pub const SILENCE_REGEX_BYTES_MAX: usize = 128 << 10;
/// See [`SILENCE_REGEX_BYTES_MAX`]. A list of names, such as `a.example|b.example`, always fits.
pub const SILENCE_REGEX_BYTES_PER_BYTE: usize = 128;
/// Memory of a silence, with its compiled regular expressions, above which [`SILENCES_MEMORY_BYTES_MAX`] applies to it.
pub const LARGE_SILENCE_MEMORY_BYTES: usize = 144 << 10;
/// Size above which a silence is large as well.
pub const LARGE_SILENCE_BYTES: usize = 16 << 10;
/// Memory of all silences at which large ones are refused.
pub const SILENCES_MEMORY_BYTES_MAX: usize = 128 << 20;
/// How long an expired silence is kept.
pub const SILENCE_RETENTION_MS: i64 = 120 * HOUR_MS;

/// Events in the history.
pub const HISTORY_EVENTS_MAX: usize = 100_000;
/// Total size of the history.
pub const HISTORY_BYTES_MAX: usize = 32 << 20;
/// How long an event is kept.
pub const HISTORY_RETENTION_MS: i64 = 30 * 24 * HOUR_MS;

/// Routes of a configuration.
pub const ROUTES_MAX: usize = 10_000;
/// Memory of the matchers and route keys of a configuration.
pub const CONFIG_MATCHER_BYTES_MAX: usize = 32 << 20;

/// Size of a batch or a page. JSON escapes can make it six times as large, which still fits into a log entry.
pub const BATCH_BYTES: usize = 512 << 10;

/// Splits `items` into batches of at most [`BATCH_BYTES`]. A larger item gets a batch of its own.
pub fn batches<T>(items: impl IntoIterator<Item = T>, size: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let (mut batches, mut bytes) = (Vec::<Vec<T>>::new(), 0);
    for item in items {
        let item_bytes = size(&item);
        match batches.last_mut() {
            Some(batch) if bytes + item_bytes <= BATCH_BYTES => {
                bytes += item_bytes;
                batch.push(item);
            }
            _ => {
                bytes = item_bytes;
                batches.push(vec![item]);
            }
        }
    }
    batches
}
