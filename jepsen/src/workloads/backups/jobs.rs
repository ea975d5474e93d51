//! Starts backup jobs and follows them, through whichever node answers.

use super::CLIENT;
use crate::client::admin::Asked;
use crate::client::backups::{Job, JobState};
use crate::util::history::{Op, Outcome};
use crate::workloads::load::Shared;
use reqwest::Method;
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The alias of every restored workspace.
pub(super) const COPY: &str = "jepsen-copy";

const TIMEOUT: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(100);

/// Why a step of the operator has no result.
#[derive(Debug, thiserror::Error)]
pub(super) enum StepError {
    #[error("{request} returned {code}: {text}")]
    Refused { request: String, code: u16, text: String },
    #[error("no {what} within {TIMEOUT:?}")]
    Timeout { what: String },
    #[error("the job did not succeed: {0:?}")]
    Unsuccessful(Box<Job>),
    #[error("cannot move a file of the backup store: {0}")]
    Store(#[from] std::io::Error),
}

/// A job that a node has accepted.
#[derive(Debug)]
pub(super) struct Started {
    pub(super) id: String,
    /// When the request that started it was sent.
    pub(super) began_us: u64,
}

#[derive(Debug)]
pub(super) struct Jobs(pub(super) Arc<Shared>);

impl Jobs {
    /// Calls `attempt` with each node in turn until it returns something.
    pub(super) async fn poll<T, F>(&self, what: &str, attempt: impl Fn(usize) -> F) -> Result<T, StepError>
    where
        F: Future<Output = Option<T>>,
    {
        let deadline = Instant::now() + TIMEOUT;
        // Any number that varies spreads the first attempts over the nodes.
        let mut node = self.0.history.now_us() as usize;
        while Instant::now() < deadline {
            node = (node + 1) % self.0.client.nodes();
            if let Some(result) = attempt(node).await {
                return Ok(result);
            }
            tokio::time::sleep(POLL).await;
        }
        Err(StepError::Timeout { what: what.to_string() })
    }

    /// Starts a job. An attempt without an answer may have started one too, which is waited for and otherwise ignored.
    pub(super) async fn start(&self, method: &Method, path: &str) -> Result<Started, StepError> {
        let request = &format!("{method} {path}");
        let attempt = |node| async move {
            let began_us = self.0.history.now_us();
            let (code, answer) = self.0.client.call(node, method.clone(), path, None).await.ok()?;
            let text = answer["error"].as_str().unwrap_or_default().to_string();
            match code {
                200 => Some(Ok(Started { id: answer["data"]["id"].as_str()?.to_string(), began_us })),
                400 if text.contains("is running") => None,
                400..=499 => Some(Err(StepError::Refused { request: request.clone(), code, text })),
                _ => None,
            }
        };
        self.poll(&format!("answer to {request}"), attempt).await?
    }

    /// Waits until some node shows the job as `is_wanted`.
    pub(super) async fn until(&self, id: &str, is_wanted: impl Fn(&Job) -> bool) -> Result<Job, StepError> {
        let is_wanted = &is_wanted;
        let attempt = |node| async move { self.0.client.jobs(node).await?.into_iter().find(|job| job.id == id && is_wanted(job)) };
        self.poll(&format!("progress of job {id}"), attempt).await
    }

    /// Waits for the end of a job, and records it in the history.
    pub(super) async fn end(&self, started: &Started) -> Result<Job, StepError> {
        let job = self.until(&started.id, |job| job.state != JobState::Running).await?;
        let outcome = if job.state == JobState::Succeeded { Outcome::Ok } else { Outcome::Fail };
        let (t, v) = ([started.began_us, self.0.history.now_us()], json!({"job": job.id, "error": job.error}));
        self.0.history.record(&Op { t, p: CLIENT as i64 + 1, n: 0, f: &format!("backup {}", job.kind), v, outcome, code: 200 });
        Ok(job)
    }

    /// Sends a request until a node accepts or refuses it. A refusal is no error, because an earlier attempt may have been accepted.
    pub(super) async fn send(&self, method: &Method, path: &str) -> Result<(), StepError> {
        let attempt = |_| async move { (self.0.client.ask(method.clone(), path, None).await != Asked::Unanswered).then_some(()) };
        self.poll(&format!("answer to {method} {path}"), attempt).await
    }

    /// Cancels the running job, or else the failed restore.
    pub(super) async fn cancel(&self) -> Result<(), StepError> {
        self.send(&Method::POST, "/cluster/backup-jobs/cancel").await
    }

    /// Cancels a job that was left behind, and deletes all restored workspaces.
    pub(super) async fn clean_up(&self) -> Result<(), StepError> {
        let is_open = |job: &Job| job.state == JobState::Running || job.state == JobState::Failed && job.kind == "restore";
        if self.poll("list of jobs", |node| self.0.client.jobs(node)).await?.iter().any(is_open) {
            self.cancel().await?;
        }
        let workspaces = self.poll("list of workspaces", |node| self.0.client.workspaces(node)).await?;
        for copy in workspaces.iter().filter(|workspace| workspace.alias.as_deref() == Some(COPY)) {
            self.send(&Method::DELETE, &format!("/workspaces/{}", copy.id)).await?;
            self.send(&Method::DELETE, &format!("/cluster/workspaces/{}/undo/1", copy.id)).await?;
        }
        Ok(())
    }
}

/// Turns a job that did not succeed into an error.
pub(super) fn succeeded(job: Job) -> Result<Job, StepError> {
    if job.state == JobState::Succeeded { Ok(job) } else { Err(StepError::Unsuccessful(Box::new(job))) }
}
