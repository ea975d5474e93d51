//! What the clients of the workloads beside the samples have in common: pauses, changes that are asked for until their outcome is known, reads,
//! and a line in the history for each request.

use super::Shared;
use crate::check::{Breach, SeriesPoints};
use crate::client::{Client, QueryAnswer, WriteAnswer};
use crate::util::dice::Dice;
use crate::util::history::{Op, Outcome};
use serde_json::json;
use std::time::Duration;
use tokio::sync::watch::Receiver;
use tokio::time::Instant;

/// How long a change is asked for again while nobody knows what became of it.
const PATIENCE: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(300);

/// Waits for some time between `least` and `most` milliseconds; false once `stop` is true.
pub(crate) async fn pause(dice: &mut Dice, (least, most): (u64, u64), stop: &mut Receiver<bool>) -> bool {
    tokio::select! {
        () = tokio::time::sleep(Duration::from_millis(dice.between(least, most))) => {}
        _ = stop.changed() => return false,
    }
    !*stop.borrow()
}

/// One thing of a workload, and the client that writes, deletes and reads it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Errand<'a> {
    pub(crate) shared: &'a Shared,
    /// The workspace, unless it is the default one.
    pub(crate) workspace: Option<&'a Client>,
    /// The client's number in the history.
    pub(crate) client: u64,
    /// What the history calls such a thing, and its number.
    pub(crate) thing: (&'static str, u64),
    /// Whether others write other values to the same places, so that a refusal may be right.
    pub(crate) is_contested: bool,
}

/// What a node is asked for.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Change<'a> {
    /// To take a remote write 1.0 body.
    Write(&'a [u8]),
    /// To import JSON lines.
    Import(&'a [u8]),
    /// To delete what the series of a selector hold from one timestamp to another, both included.
    Delete(&'a str, (i64, i64)),
}

/// What an answer to a query shows.
#[derive(Debug)]
pub(crate) struct Shown {
    pub(crate) rows: Vec<SeriesPoints>,
    /// Whether it claims to lack nothing.
    pub(crate) is_complete: bool,
    /// Who answered, and when the query began.
    pub(crate) source: String,
}

impl Errand<'_> {
    /// Asks one node once. What is asked for is valid, so a refusal is a finding.
    pub(crate) async fn ask(&self, f: &str, node: usize, change: Change<'_>) -> WriteAnswer {
        let (client, began) = (self.workspace.unwrap_or(&self.shared.client), self.shared.history.now_us());
        let answer = match change {
            Change::Write(body) => client.write(node, body).await,
            Change::Import(body) => client.import(node, body).await,
            Change::Delete(selector, interval_ms) => client.delete_series(node, selector, interval_ms).await,
        };
        self.record(f, node, began, (answer.outcome, answer.code));
        // A node that came back with an old disk may not know the workspace yet.
        let is_unknown = self.workspace.is_some() && answer.code == 404;
        if answer.is_refusal() && !is_unknown && !(self.is_contested && answer.is_duplicate()) {
            let (what, number) = self.thing;
            self.shared.findings.note(Breach::Refused, self.client << 32 | number, 0, || {
                format!("node-{}: {f}, {what} {number}: {} {}", node + 1, answer.code, answer.text)
            });
        }
        answer
    }

    /// Asks one node after another, `node` first, until the outcome is known or patience is spent; the last answer, and how many there were.
    pub(crate) async fn insist(&self, f: &str, mut node: usize, change: Change<'_>) -> (WriteAnswer, u32) {
        let (deadline, mut attempts) = (Instant::now() + PATIENCE, 1);
        loop {
            let answer = self.ask(f, node, change).await;
            if answer.outcome == Outcome::Ok || answer.is_refusal() || Instant::now() >= deadline {
                return (answer, attempts);
            }
            tokio::time::sleep(RETRY_DELAY).await;
            node = (node + 1) % self.shared.client.nodes();
            attempts += 1;
        }
    }

    /// Waits for the answer to a query that `node` is asked; none if it is an error.
    pub(crate) async fn read(&self, f: &str, node: usize, query: impl Future<Output = QueryAnswer>) -> Option<Shown> {
        let began = self.shared.history.now_us();
        let (shown, ended) = match query.await {
            QueryAnswer::Rows { rows, flagged } => {
                let source = format!("node-{} at {}s", node + 1, began / 1_000_000);
                (Some(Shown { rows, is_complete: !flagged, source }), (Outcome::Ok, 200))
            }
            QueryAnswer::Error { code, .. } => (None, (Outcome::Fail, code)),
        };
        self.record(f, node, began, ended);
        shown
    }

    fn record(&self, f: &str, node: usize, began: u64, (outcome, code): (Outcome, u16)) {
        let (t, (what, number)) = ([began, self.shared.history.now_us()], self.thing);
        self.shared.history.record(&Op { t, p: self.client as i64, n: node + 1, f, v: json!({ what: number }), outcome, code });
    }
}
