//! Is everything that clients changed in the cluster's audit log, once (I20)?
//!
//! The answer to a change names its request, and so does its record. A change that was answered with 2xx must have its record: the node waits
//! for that before it answers. One that was answered otherwise may have one; there may be no more others than requests without an answer.

use crate::check::Breach;
use crate::client::Client;
use crate::client::requests::Told;
use crate::workloads::load::Shared;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const LOG: &str = "/api/v1/audit?format=jsonl";
const ANSWER_MAX: Duration = Duration::from_secs(15);
const PATIENCE: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(300);
const SHOWN_MAX: usize = 10;
/// How the names of actions begin that change nothing; the log tells of those too, but not of each.
const READS: [&str; 9] = ["Describe", "Format", "Get", "List", "Parse", "Preview", "Query", "Read", "RemoteRead"];

/// What is compared of a line of the log.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    request_id: String,
    action: String,
    status: u16,
}

impl Told {
    fn owed(&self) -> u64 {
        self.named.values().filter(|(code, _)| (200..300).contains(code)).count() as u64
    }

    /// In words, what the log lacks and what it should not tell.
    fn compare(&self, log: &[Record]) -> Vec<String> {
        let is_change = |record: &&Record| {
            let operation = record.action.split_once(':').map_or(record.action.as_str(), |(_, operation)| operation);
            !READS.iter().any(|begin| operation.starts_with(begin))
        };
        let mut records: BTreeMap<&str, Vec<&Record>> = BTreeMap::new();
        for record in log.iter().filter(is_change) {
            records.entry(&record.request_id).or_default().push(record);
        }
        let mut breaches: Vec<String> =
            self.unnamed.iter().map(|what| format!("{what} was done, and its answer names no record")).collect();
        for (name, (code, what)) in &self.named {
            match records.get(name.as_str()).map(Vec::as_slice) {
                None if (200..300).contains(code) => breaches.push(format!("{what} was answered with {code} and has no record {name}")),
                // A node that loses its disk before the meta group has the outcome leaves the status 0.
                Some([record]) if record.status != *code && record.status != 0 => {
                    breaches.push(format!("{what} was answered with {code}, its record {name} says {}", record.status));
                }
                Some([_, _, ..]) => breaches.push(format!("{what} has more than one record {name}")),
                None | Some(_) => {}
            }
        }
        let others: Vec<&&str> = records.keys().filter(|name| !self.named.contains_key(**name)).collect();
        if others.len() as u64 > self.unanswered {
            let (count, asked) = (others.len(), self.unanswered);
            breaches.push(format!("{count} records of changes that nobody was told of, {asked} requests had no answer: {others:?}"));
        }
        breaches
    }
}

/// Compares the audit log with what clients were told; how many changes it had to tell, 0 if the nodes keep none.
pub async fn check(shared: &Shared) -> u64 {
    let Some(log) = read(shared).await else { return 0 };
    let told = shared.client.requests().told();
    for (place, text) in (0..).zip(told.compare(&log)).take(SHOWN_MAX) {
        shared.findings.note(Breach::Audit, place, 0, || text);
    }
    told.owed()
}

/// The whole log from the first node that gives it; none if there is none.
async fn read(shared: &Shared) -> Option<Vec<Record>> {
    let deadline = Instant::now() + PATIENCE;
    let nodes = shared.client.nodes();
    for node in (0..nodes).cycle() {
        let last = match lines(&shared.client, node).await {
            Ok(log) => return log,
            Err(error) => error,
        };
        if Instant::now() >= deadline {
            shared.findings.note(Breach::NotRecovered, node as u64, 4, || format!("no audit log within {PATIENCE:?}: {last}"));
            return None;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    None
}

async fn lines(client: &Client, node: usize) -> Result<Option<Vec<Record>>, String> {
    match client.text(node, LOG, ANSWER_MAX).await? {
        (200, text) => {
            let lines: Result<Vec<Record>, _> = text.lines().map(serde_json::from_str).collect();
            lines.map(Some).map_err(|error| error.to_string())
        }
        (404, _) => Ok(None),
        (code, text) => Err(format!("{code} {text}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::requests::Requests;

    fn record(name: &str, action: &str, status: u16) -> Record {
        Record { request_id: name.into(), action: action.into(), status }
    }

    #[test]
    fn i20_a_change_without_a_record_and_a_record_without_a_change_are_found() {
        let requests = Requests::default();
        let answer = |code, name: &str| Some((code, Some(name.to_string())));
        requests.note("POST /a", answer(202, "a"));
        requests.note("POST /b", answer(503, "b"));
        requests.note("POST /c", None);
        let told = requests.told();
        let log = |others: &[&str]| {
            let mut log = vec![record("a", "aps:CreateWorkspace", 202), record("r", "aps:DescribeWorkspace", 200)];
            log.extend(others.iter().map(|name| record(name, "flotilla:ChangeCluster", 200)));
            log
        };
        assert_eq!((told.owed(), told.compare(&log(&[]))), (1, Vec::new()));
        assert_eq!(told.compare(&log(&["x"])), Vec::<String>::new(), "the request without an answer");
        assert!(told.compare(&log(&["x", "y"]))[0].starts_with("2 records of changes that nobody was told of"));
        assert!(told.compare(&log(&["a"]))[0].contains("more than one record"));
        assert!(told.compare(&log(&["b"]))[0].contains("answered with 503, its record b says 200"));
        assert!(told.compare(&log(&[])[1..])[0].contains("has no record a"));
        requests.note("POST /d", Some((204, None)));
        assert!(requests.told().compare(&log(&[]))[0].contains("names no record"));
    }

    #[test]
    fn a_line_of_the_log_is_read() {
        let line = r#"{"time":"2026-12-18T10:00:00.000Z","requestId":"00000000-0000-0000-0000-000000000001","who":{},"action":"aps:DeleteSeries",
            "decision":{"isAllowed":true},"status":204,"usage":{"bytes":0,"samples":0,"querySamplesProcessed":0},"number":7,"node":"node-1"}"#;
        let record: Record = serde_json::from_str(line).unwrap();
        assert_eq!((record.action.as_str(), record.status), ("aps:DeleteSeries", 204));
    }
}
