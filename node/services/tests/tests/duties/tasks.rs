//! The duty of each background task. A new task has to be listed here.

use db_client::duty::Duty;
use std::collections::BTreeSet;
use std::path::Path;

const WORKERS: &[(Duty, &[&str])] = &[
    (Duty::Rules, &["control group leaders", "control group leader", "rule evaluator", "rule group", "outage monitor"]),
    (Duty::Alerts, &["alertmanager", "notification", "notification recorder", "external Alertmanager", "alert pool"]),
    (Duty::Scrapes, &["scrape scheduler", "scrape", "scrape writer", "scrape backfill", "recent scrapes", "write of subsecond scrapes"]),
    (Duty::Discovery, &["scrape leaders", "scrape leader", "scrape announcements", "scrape lists"]),
    (Duty::Forwarding, &["forwarding", "remote write destination", "remote write sender"]),
    (Duty::Checkpoints, &["checkpoint keeper", "control group checkpoints"]),
    (Duty::Compaction, &["compactor"]),
    (Duty::Expiry, &["shard runner", "retention rules", "removals"]),
    (Duty::Cooling, &["cold tier"]),
    (Duty::Erasure, &["compactor", "cold tier", "keys that are to be gone"]),
    (Duty::KeyRewrites, &["age of keys", "key file", "cold tier"]),
    (Duty::Scrubbing, &["scrubber"]),
    (Duty::Repairs, &["compactor"]),
    (Duty::Moves, &["meta operator", "replica changes", "reconciler"]),
    (Duty::Backups, &["backups"]),
];

/// The tasks that have no duty, by the reason.
const OTHERS: &[&[&str]] = &[
    // It serves one request or event, whose failure reaches the caller.
    &[
        "change",
        "write batch",
        "rest of a place",
        "remote read",
        "workspace key",
        "shard recovery",
        "inspection of lost replicas",
        "comparison of HA elections",
        "search for damage",
        "samples of a deleted workspace",
        "report of refused writes",
        "stale markers of a target",
        "scrape source",
        "reloads on SIGHUP",
    ],
    // It runs once, and the status or the readiness shows that it has not ended.
    &["recovery", "history of Prometheus"],
    // It observes or reports, and leaves no work behind.
    &[
        "duties",
        "health monitor",
        "agreement",
        "progress",
        "link probes",
        "clocks",
        "identity",
        "disk space",
        "loads",
        "key probes",
        "readiness log",
        "alertmanager log",
        "query log",
        "audit log",
        "span export",
        "own metrics",
        "usage",
        "usage of metrics",
        "usage of workspaces",
        "emergency notifications",
        "fallback alerts",
        "routes to receivers",
        "routes to targets",
    ],
    // It manages memory or a cache.
    &["metrics upkeep", "series cache", "series memory", "memory guard", "rule caches", "cold cache", "known targets"],
    // It follows a source, and has no unfinished work that the stored state shows.
    &[
        "meta fetch",
        "definition contents",
        "restrictions of copies",
        "identity sync",
        "issuers",
        "expired tokens",
        "addresses of workspaces",
        "addresses of Kubernetes nodes",
        "AlertmanagerConfig objects",
        "provisioned dashboards",
        "scrape files",
        "built-in alert rules",
        "control groups for scraping",
        "limits of series",
        "cost plans",
        "group recovery",
    ],
    // It stands in for a control group that cannot commit, which the status reports.
    &["alerts of a minority", "handover of alerts"],
    // It improves a state that is already correct.
    &["hibernation", "leadership", "shard maps"],
];

pub(super) fn duties_of(task: &str) -> Vec<Duty> {
    WORKERS.iter().filter(|(_, tasks)| tasks.contains(&task)).map(|(duty, _)| *duty).collect()
}

/// Returns the names of the tasks that the source files under `folder` spawn, other than in tests.
fn spawned_under(folder: &Path) -> BTreeSet<String> {
    let call = regex::Regex::new(r#"\bspawn\(\s*(?:&?[\w.]+(?:\(\))?,\s*)?"([^"]+)""#).unwrap();
    let (mut paths, mut names) = (vec![folder.to_owned()], BTreeSet::new());
    while let Some(path) = paths.pop() {
        if path.is_dir() && !path.ends_with("tests") && !path.ends_with("target") {
            paths.extend(std::fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") && !path.ends_with("tests.rs") {
            let text = std::fs::read_to_string(&path).unwrap();
            let source = text.split("\nmod tests {").next().unwrap();
            names.extend(call.captures_iter(source).map(|found| found[1].to_owned()));
        }
    }
    names
}

#[test]
fn each_background_task_declares_its_duty_or_why_it_has_none() {
    let spawned = spawned_under(Path::new("../.."));
    let lists = WORKERS.iter().map(|(_, tasks)| tasks).chain(OTHERS);
    let declared: BTreeSet<String> = lists.flat_map(|tasks| tasks.iter().map(|task| (*task).to_owned())).collect();
    assert_eq!(spawned.symmetric_difference(&declared).collect::<Vec<_>>(), Vec::<&String>::new());
}
