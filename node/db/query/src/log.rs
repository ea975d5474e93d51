//! Expensive queries, one JSON line each, in files that a workspace's query logging names. The logs of rules and Alertmanager use the
//! same files and limits.
//!
//! A log group is but a name here: `/teams/a` is the file `+teams+a.jsonl` in the folder `query-logs` of the node that was asked. A file that
//! is full takes the place of the one before it, and of a folder that is full the oldest files go: logs never fill a disk. A query does not
//! wait for its line; of a flood some lines are lost, and counted.

use super::federation::Federation;
use super::frontend::{QueryRequest, Timings};
use crate::{QueryHandle, metrics};
use axum::http::header::USER_AGENT;
use axum::http::request::Parts;
use base::task;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use storage::read::downloads::Downloaded;
use tokio::sync::Notify;

const FOLDER: &str = "query-logs";
/// Lines that wait to be written.
const WAITING_MAX: usize = 1000;
/// Bytes of a file; there is another one before it.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// Bytes of all files.
const FOLDER_BYTES_MAX: u64 = 256 << 20;
/// A file takes whole blocks of this size. That also bounds the number of files.
const BLOCK_BYTES: u64 = 4096;
/// Characters of the name of a file, its end not counted.
const NAME_CHARS_MAX: usize = 200;
/// Bytes of what a client says of itself that are kept.
const HEADER_BYTES_MAX: usize = 256;

/// What a client says about itself and about why it asks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Agent {
    /// `User-Agent`.
    pub name: Option<String>,
    /// Grafana's dashboard.
    pub dashboard: Option<String>,
    /// The panel of that dashboard.
    pub panel: Option<String>,
}

impl Agent {
    /// Reads the head of a request.
    #[must_use]
    pub fn of(head: &Parts) -> Self {
        let text = |name: &str| {
            let value = head.headers.get(name).and_then(|value| value.to_str().ok());
            value.filter(|value| value.len() <= HEADER_BYTES_MAX).map(str::to_owned)
        };
        Self { name: text(USER_AGENT.as_str()), dashboard: text("x-dashboard-uid"), panel: text("x-panel-id") }
    }
}

/// The lines of a node that are yet to be written.
#[derive(Debug, Default)]
pub struct QueryLog {
    /// Names of files, and lines for them.
    waiting: Mutex<Vec<(String, String)>>,
    wake: Notify,
    /// At least the bytes of all files, once they have been counted. It is locked while files are written.
    folder_bytes: Arc<Mutex<Option<u64>>>,
}

/// Notes a query that looked at `samples`, for each of its workspaces that wants to know.
pub(super) fn note(
    node: &QueryHandle,
    workspaces: &Federation,
    request: &QueryRequest,
    samples: u64,
    downloaded: Downloaded,
    timings: &Timings,
) {
    for member in workspaces.members() {
        if let Some(logging) = member.workspace.record.service.query_logging.as_ref().filter(|logging| samples > logging.threshold) {
            let mut line = line(member.id(), request, samples, timings, node.cluster().clock().now_ms());
            if !downloaded.is_empty() {
                line["message"]["coldRequests"] = downloaded.requests.to_string().into();
                line["message"]["coldBytes"] = downloaded.bytes.to_string().into();
            }
            record(node, &logging.log_group_arn, &line);
        }
    }
}

/// Queues a line for the file of a log group. Never waits: the line is lost if the queue is full.
pub fn record(node: &QueryHandle, log_group_arn: &str, line: &Value) {
    let Some(file) = file_name(log_group_arn) else { return };
    let mut waiting = node.query_log().waiting.lock();
    if waiting.len() < WAITING_MAX {
        waiting.push((file, line.to_string()));
    } else {
        metrics::count_lost_query_log_lines(1);
    }
    drop(waiting);
    node.query_log().wake.notify_one();
}

/// A line as AMP writes it, where numbers are texts, and beside it when and how long.
fn line(workspace: &str, request: &QueryRequest, samples: u64, timings: &Timings, now_ms: i64) -> Value {
    let (params, agent) = (&request.params, &request.agent);
    let took = timings.queued + timings.prepared + timings.evaluated;
    let mut message = json!({
        "query": &*request.text,
        "queryType": if params.step_ms == 0 { "instant" } else { "range" },
        "samples": samples.to_string(),
        "durationMs": took.as_millis().to_string(),
    });
    if params.step_ms == 0 {
        message["time"] = params.start_ms.to_string().into();
    } else {
        for (name, ms) in [("start", params.start_ms), ("end", params.end_ms), ("step", params.step_ms)] {
            message[name] = ms.to_string().into();
        }
    }
    for (name, text) in [("userAgent", &agent.name), ("dashboardUid", &agent.dashboard), ("panelId", &agent.panel)] {
        if let Some(text) = text {
            message[name] = text.as_str().into();
        }
    }
    json!({"timestamp": now_ms, "workspaceId": workspace, "message": message, "component": "query-frontend"})
}

/// The file of a log group, by its ARN.
fn file_name(log_group_arn: &str) -> Option<String> {
    let group = log_group_arn.strip_suffix(":*")?.rsplit(':').next()?;
    // No group's name has the characters that stand in for others.
    let name: Vec<char> = group.replace('/', "+").chars().collect();
    if name.len() <= NAME_CHARS_MAX {
        return Some(format!("{}.jsonl", String::from_iter(&name)));
    }
    let (begin, end) = (&name[..NAME_CHARS_MAX / 2], &name[name.len() - NAME_CHARS_MAX / 2..]);
    Some(format!("{}~{}.jsonl", String::from_iter(begin), String::from_iter(end)))
}

/// Writes lines until dropped.
pub fn run(node: Arc<QueryHandle>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        loop {
            node.query_log().wake.notified().await;
            flush(&node).await;
        }
    })
}

/// Writes the lines that wait.
pub fn flush(node: &QueryHandle) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let waiting = std::mem::take(&mut *node.query_log().waiting.lock());
        if waiting.is_empty() {
            return;
        }
        let (count, path, is_full) =
            (waiting.len() as u64, node.cluster().config().node.data.join(FOLDER), node.cluster().disk_state().is_full());
        let bytes = Arc::clone(&node.query_log().folder_bytes);
        let write = move || {
            let mut bytes = bytes.lock();
            let mut folder = Folder { path: &path, bytes: &mut bytes, file_bytes_max: FILE_BYTES_MAX, bytes_max: FOLDER_BYTES_MAX };
            if is_full { Err(io::ErrorKind::StorageFull.into()) } else { folder.write(waiting) }
        };
        let written = task::blocking(write).await;
        if let Ok(Err(error)) = written {
            metrics::count_lost_query_log_lines(count);
            tracing::warn!(%error, "cannot write query logs");
        }
    })
}

/// The folder of the files, with its limits.
struct Folder<'a> {
    path: &'a Path,
    /// See [`QueryLog::folder_bytes`].
    bytes: &'a mut Option<u64>,
    file_bytes_max: u64,
    bytes_max: u64,
}

impl Folder<'_> {
    /// Appends lines to their files. A line that is longer than a file may be is lost.
    fn write(&mut self, lines: Vec<(String, String)>) -> io::Result<()> {
        let mut by_file: BTreeMap<String, String> = BTreeMap::new();
        for (file, line) in lines {
            if line.len() as u64 >= self.file_bytes_max {
                metrics::count_lost_query_log_lines(1);
                continue;
            }
            let text = by_file.entry(file.clone()).or_default();
            if (text.len() + line.len()) as u64 >= self.file_bytes_max {
                self.append(&file, &std::mem::take(text))?;
            }
            text.push_str(&line);
            text.push('\n');
        }
        by_file.iter().try_for_each(|(file, text)| self.append(file, text))
    }

    /// Appends a text of at most the size of a file.
    fn append(&mut self, file: &str, text: &str) -> io::Result<()> {
        fs::create_dir_all(self.path)?;
        // No write adds more than its own blocks. Overestimating only makes the next count come sooner.
        let added = on_disk(text.len() as u64);
        let bytes = match *self.bytes {
            Some(bytes) if bytes + added <= self.bytes_max => bytes,
            // Room for a whole file, so that the folder is not listed for every write.
            _ => make_room(self.path, self.bytes_max.saturating_sub(on_disk(self.file_bytes_max)))?,
        };
        *self.bytes = Some(bytes + added);
        let path = self.path.join(file);
        if fs::metadata(&path).is_ok_and(|known| known.len() + text.len() as u64 > self.file_bytes_max) {
            fs::rename(&path, self.path.join(format!("{file}.old")))?;
        }
        OpenOptions::new().create(true).append(true).open(path)?.write_all(text.as_bytes())
    }
}

fn on_disk(bytes: u64) -> u64 {
    bytes.max(1).next_multiple_of(BLOCK_BYTES)
}

/// Removes the files that were written last the longest ago, until no more than `bytes_max` are left. Returns the bytes that are left.
fn make_room(folder: &Path, bytes_max: u64) -> io::Result<u64> {
    let mut files: Vec<(std::time::SystemTime, u64, PathBuf)> = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let known = entry.metadata()?;
        files.push((known.modified()?, on_disk(known.len()), entry.path()));
    }
    files.sort();
    let mut bytes: u64 = files.iter().map(|(_, size, _)| size).sum();
    for (_, size, path) in files {
        if bytes <= bytes_max {
            break;
        }
        fs::remove_file(path)?;
        bytes -= size;
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_groups_have_files_of_their_own_that_stay_in_their_folder() {
        let of = |group: &str| file_name(&format!("arn:aws:logs:eu-west-1:000000000000:log-group:{group}:*")).unwrap();
        assert_eq!(of("/aws/vendedlogs/q-1"), "+aws+vendedlogs+q-1.jsonl");
        assert_eq!([of(".."), of("../../x")], ["...jsonl", "..+..+x.jsonl"]);
        assert_ne!(of("a/b"), of("a#b"));
        assert!(of(&"x/".repeat(256)).len() < 255);
        assert_eq!(file_name("nonsense"), None);
    }

    /// Writes lines into a folder of 16 blocks, whose files take up to 4. Returns the names and sizes of its files.
    fn write(path: &Path, bytes: &mut Option<u64>, lines: &[(&str, usize)]) -> BTreeMap<String, u64> {
        let lines = lines.iter().map(|(file, length)| ((*file).to_owned(), "x".repeat(length - 1))).collect();
        Folder { path, bytes, file_bytes_max: 4 * BLOCK_BYTES, bytes_max: 16 * BLOCK_BYTES }.write(lines).unwrap();
        let entries = fs::read_dir(path).unwrap().map(Result::unwrap);
        let files: BTreeMap<_, _> = entries.map(|e| (e.file_name().into_string().unwrap(), e.metadata().unwrap().len())).collect();
        assert!(files.values().all(|size| *size <= 4 * BLOCK_BYTES), "{files:?}");
        assert!(files.values().copied().map(on_disk).sum::<u64>() <= 16 * BLOCK_BYTES, "{files:?}");
        files
    }

    #[test]
    fn a_full_file_is_rotated_and_a_line_that_fits_no_file_is_lost() {
        let folder = tempfile::tempdir().unwrap();
        let files = write(&folder.path().join("logs"), &mut None, &[("a", 8192), ("a", 8192), ("a", 16_385), ("a", 5)]);
        assert_eq!(files, BTreeMap::from([("a".to_owned(), 5), ("a.old".to_owned(), 16_384)]));
    }

    #[test]
    fn the_folder_keeps_its_limit_with_many_log_groups() {
        let (folder, mut bytes) = (tempfile::tempdir().unwrap(), None);
        let names: Vec<String> = (0..40).map(|group| format!("{group:02}")).collect();
        // Ten files that exist already all grow, also after a restart.
        for round in 0..8 {
            let lines: Vec<_> = names[..10].iter().map(|name| (name.as_str(), 3000)).collect();
            assert!(write(folder.path(), &mut bytes, &lines).contains_key("09"));
            bytes = bytes.filter(|_| round != 3);
        }
        assert!(write(folder.path(), &mut bytes, &[("00", 4000); 100]).contains_key("00"));
        let lines: Vec<_> = names.iter().map(|name| (name.as_str(), 2)).collect();
        assert!(write(folder.path(), &mut bytes, &lines).contains_key("39"));
    }
}
