//! `flotilla ctl ingest-rules`: shows, sets and tries the relabel and drop rules of a workspace.

use super::alerts::show::escaped;
use super::answer::{checked, decode, field};
use super::cost::report::describe;
use super::show::lines;
use super::versioned::Tag;
use super::{Caller, CtlError};
use crate::args::IngestRulesArgs;
use api_types::workspace::{IngestStatus, TriedIngestRules};
use axum::http::{Method, Request, header};
use base::client::Credentials;
use bytes::Bytes;
use serde_json::{Value, json};
use std::fmt::Write;
use std::path::Path;

/// The readers that the question before a change lists.
const READERS_MAX: usize = 20;

pub(super) async fn ask(caller: &Caller, args: &IngestRulesArgs, tag: &Tag) -> Result<Value, CtlError> {
    let data = caller.send_tagged(request(&caller.url, args, "", &caller.credentials)?, tag).await?;
    if args.status {
        return checked::<IngestStatus>(data);
    }
    if args.set.is_none() && args.dry_run.is_some() {
        return checked::<TriedIngestRules>(data);
    }
    field::<Vec<Value>>(&data, "write_relabel_configs").map(|_| data)
}

/// The request for the server at `root`; reads the file that is named. `query` is the query string of a dry run.
fn request(root: &str, args: &IngestRulesArgs, query: &str, credentials: &Credentials) -> Result<Request<Bytes>, CtlError> {
    let read = |path: &Path| std::fs::read(path).map_err(|e| CtlError::Refused(format!("{}: {e}", path.display())));
    let url = format!("{root}/workspaces/{}/ingest-rules", args.workspace);
    let (method, url, body) = match (&args.set, &args.dry_run) {
        (Some(path), _) => (Method::PUT, url, read(path)?),
        (None, Some(path)) => (Method::POST, format!("{url}/dry-run{query}"), read(path)?),
        (None, None) if args.status => (Method::GET, format!("{url}/status"), Vec::new()),
        (None, None) => (Method::GET, url, Vec::new()),
    };
    let mut request = Request::builder().method(method).uri(url).header(header::CONTENT_TYPE, "application/yaml");
    if let Some(value) = credentials.header() {
        request = request.header(header::AUTHORIZATION, value);
    }
    Ok(request.body(Bytes::from(body)).map_err(base::client::ClientError::from)?)
}

/// Describes the series that HA deduplication drops, and the remedies.
pub(super) fn show_status(status: &IngestStatus) -> String {
    if status.ha_unmatched_series == 0 {
        return "No series is dropped for coming only from a standby HA replica.".to_owned();
    }
    let mut out = format!("{} series dropped for coming only from a standby HA replica, for example", status.ha_unmatched_series);
    for one in &status.ha_unmatched_examples {
        let _ = write!(out, "\n  {}\n    from {}, while {} is elected", escaped(&one.series), escaped(&one.replica), escaped(&one.elected));
    }
    out + "\nIf a label names each replica of a pair, remove it with a `labeldrop` ingest rule. \
           Until then, a target that only the standby scrapes is lost.\n\
           Give unrelated senders different values of `cluster`. If the ingest rules have `ha_keep_unmatched: false`, remove that setting."
}

/// Rules as a file that can be set again, or what a dry run found.
pub(super) fn show(args: &IngestRulesArgs, data: &Value) -> String {
    if args.set.is_some() || args.dry_run.is_none() {
        return serde_json::to_string_pretty(data).unwrap_or_default();
    }
    let mut counts = data.clone();
    let examples = counts.as_object_mut().and_then(|counts| counts.remove("examples")).unwrap_or_default();
    let mut out = lines(&counts);
    let shown = |examples: &Value| examples.as_array().is_some_and(|examples| !examples.is_empty());
    for (kind, examples) in examples.as_object().into_iter().flatten().filter(|(_, examples)| shown(examples)) {
        let _ = write!(out, "\n\n{kind}, for example");
        for example in examples.as_array().into_iter().flatten() {
            let text = |name: &str| example[name].as_str().unwrap_or_default();
            let _ = match (example, &example["from"]) {
                (Value::String(series), _) => write!(out, "\n  {series}"),
                (_, Value::String(from)) => write!(out, "\n  {from}\n    -> {}", text("to")),
                (_, Value::Array(from)) => {
                    let from: Vec<&str> = from.iter().filter_map(Value::as_str).collect();
                    write!(out, "\n  {}\n    -> {}", from.join("\n  "), text("into"))
                }
                _ => write!(out, "\n  {}\n    {}", text("series"), text("error")),
            };
        }
    }
    out
}

/// Describes the existing series whose new samples the given rules would drop, merge or refuse.
pub(super) async fn loss(caller: &Caller, args: &IngestRulesArgs) -> Result<Option<String>, CtlError> {
    let Some(file) = &args.set else { return Ok(None) };
    let dry_run = IngestRulesArgs { workspace: args.workspace.clone(), set: None, dry_run: Some(file.clone()), status: false };
    let data = super::read(&caller.client.send(request(&caller.url, &dry_run, "?readers=true", &caller.credentials)?).await?)?;
    let mut tried: TriedIngestRules = decode(&data)?;
    let (readers, result) = (tried.readers.take(), &tried.result);
    let mut text = format!("These rules will discard new samples of existing series:\n{}", show(&dry_run, &json!(tried)));
    if let Some(readers) = readers.filter(|readers| !readers.is_empty()) {
        let _ = write!(text, "\n\n{} reader(s) of the affected metrics, for example", readers.len());
        text.extend(readers.iter().take(READERS_MAX).map(|reader| format!("\n  {}", escaped(&describe(reader)))));
    }
    Ok((result.dropped + result.merged + result.refused > 0).then_some(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_names_each_example_with_its_sender() {
        let example = json!({"series": "{a=\"1\"}", "cluster": "eu", "replica": "b", "elected": "a"});
        let shown = show_status(&decode(&json!({"ha_unmatched_series": 7, "ha_unmatched_examples": [example]})).unwrap());
        assert!(shown.starts_with("7 series dropped") && shown.contains("\n  {a=\"1\"}\n    from b, while a is elected\n"), "{shown}");
    }

    #[test]
    fn a_dry_run_is_shown_with_its_examples_and_rules_as_they_can_be_set() {
        let args =
            |dry_run: Option<&str>| IngestRulesArgs { workspace: "w".into(), set: None, dry_run: dry_run.map(Into::into), status: false };
        let data = json!({
            "examined": 3, "merged": 2,
            "examples": {
                "dropped": ["{a=\"1\"}"], "changed": [], "refused": [{"series": "{b=\"1\"}", "error": "no name"}],
                "merged": [{"from": ["{c=\"1\"}", "{c=\"2\"}"], "into": "{}"}],
            },
        });
        let shown = show(&args(Some("file")), &data);
        let expected = [
            "examined  3",
            "merged    2",
            "",
            "dropped, for example",
            "  {a=\"1\"}",
            "",
            "merged, for example",
            "  {c=\"1\"}",
            "  {c=\"2\"}",
            "    -> {}",
            "",
            "refused, for example",
            "  {b=\"1\"}",
            "    no name",
        ];
        assert_eq!(shown.lines().collect::<Vec<_>>(), expected);
        let rules = json!({"ha_deduplication": true, "write_relabel_configs": [{"regex": "a", "action": "labeldrop"}]});
        let shown = show(&args(None), &rules);
        assert_eq!(yaml::from_slice::<Value>(shown.as_bytes()).unwrap(), rules);
    }
}
