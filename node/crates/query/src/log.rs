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
}

/// Notes a query that looked at `samples`, for each of its workspaces that wants to know.
pub(super) fn note(
    node: &QueryHandle,
    workspaces: &Federation,
    request: &QueryRequest,
    (samples, downloaded): (u64, Downloaded),
    timings: &Timings,
) {
    for member in workspaces.members() {
        if let Some(logging) = member.workspace.record.service.query_logging.as_ref().filter(|logging| samples > logging.threshold) {
            let mut line = line(member.id(), request, samples, timings, node.clock().now_ms());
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
        let (count, folder, is_full) = (waiting.len() as u64, node.config().node.data.join(FOLDER), node.disk_state().is_full());
        let written = task::blocking(move || if is_full { Err(io::ErrorKind::StorageFull.into()) } else { write(&folder, waiting) }).await;
        if let Ok(Err(error)) = written {
            metrics::count_lost_query_log_lines(count);
            tracing::warn!(%error, "cannot write query logs");
        }
    })
}

fn write(folder: &Path, lines: Vec<(String, String)>) -> io::Result<()> {
    let mut by_file: BTreeMap<String, String> = BTreeMap::new();
    for (file, line) in lines {
        let text = by_file.entry(file).or_default();
        text.push_str(&line);
        text.push('\n');
    }
    by_file.iter().try_for_each(|(file, text)| append(folder, file, text, (FILE_BYTES_MAX, FOLDER_BYTES_MAX)))
}

fn append(folder: &Path, file: &str, text: &str, (file_max, folder_max): (u64, u64)) -> io::Result<()> {
    let path = folder.join(file);
    let size = fs::metadata(&path).map_or(0, |known| known.len());
    let is_full = size > 0 && size + text.len() as u64 > file_max;
    if is_full {
        fs::rename(&path, folder.join(format!("{file}.old")))?;
    }
    if is_full || size == 0 {
        fs::create_dir_all(folder)?;
        make_room(folder, folder_max.saturating_sub(file_max))?;
    }
    OpenOptions::new().create(true).append(true).open(path)?.write_all(text.as_bytes())
}

/// Removes the files that were written last the longest ago, until no more than `bytes_max` are left.
fn make_room(folder: &Path, bytes_max: u64) -> io::Result<()> {
    let mut files: Vec<(std::time::SystemTime, u64, PathBuf)> = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let known = entry.metadata()?;
        files.push((known.modified()?, known.len(), entry.path()));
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
    Ok(())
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

    #[test]
    fn a_full_file_makes_way_and_a_full_folder_loses_the_oldest() {
        let folder = tempfile::tempdir().unwrap();
        let folder = folder.path().join("logs");
        let names = || {
            let mut names: Vec<String> = fs::read_dir(&folder).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap()).collect();
            names.sort();
            names
        };
        for line in ["1234567\n", "1234567\n", "last\n"] {
            append(&folder, "a", line, (16, 64)).unwrap();
        }
        assert_eq!(names(), ["a", "a.old"]);
        assert_eq!(fs::read_to_string(folder.join("a")).unwrap(), "last\n");
        assert_eq!(fs::read_to_string(folder.join("a.old")).unwrap(), "1234567\n1234567\n");
        for name in ["b", "c", "d", "e"] {
            append(&folder, name, "0123456789abcde\n", (16, 64)).unwrap();
        }
        let bytes: u64 = names().iter().map(|name| fs::metadata(folder.join(name)).unwrap().len()).sum();
        assert!(bytes <= 64 && names().contains(&"e".to_owned()) && !names().contains(&"a.old".to_owned()), "{:?}", names());
    }
}
