//! Runs the `credential_process` of a profile.

use super::fetch::{Fetched, RESPONSE_BYTES_MAX};
use super::{Credentials, CredentialsError};
use serde::Deserialize;
use std::io;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::process::Command;

const ISSUER: &str = "credential_process";
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long credentials without an expiration time are kept.
const LIFETIME_MS: i64 = 3_600_000;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct PrintedCredentials {
    access_key_id: String,
    secret_access_key: String,
    session_token: Option<String>,
    expiration: Option<String>,
}

/// Returns the credentials that a shell command prints. Dropping the future kills the shell.
pub(super) async fn credentials(command: &str, now_ms: i64) -> Fetched {
    let output = tokio::time::timeout(TIMEOUT, run(command)).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
    let output = output.map_err(|error| CredentialsError::Unreachable { issuer: ISSUER, reason: error.to_string() })?;
    let parsed = serde_json::from_slice(&output).ok().and_then(|printed: PrintedCredentials| {
        let token = printed.session_token.as_deref().filter(|token| !token.is_empty());
        let expires_ms = printed.expiration.as_deref().map_or(Some(now_ms + LIFETIME_MS), |at| model::time::parse_time(at).ok())?;
        Some((Credentials::checked(&printed.access_key_id, &printed.secret_access_key, token)?, Some(expires_ms)))
    });
    parsed.ok_or(CredentialsError::Malformed { issuer: ISSUER })
}

async fn run(command: &str) -> io::Result<Vec<u8>> {
    let mut child = Command::new("sh").args(["-c", command]).stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut output = Vec::new();
    if let Some(stdout) = child.stdout.take() {
        stdout.take(RESPONSE_BYTES_MAX as u64).read_to_end(&mut output).await?;
    }
    let status = child.wait().await?;
    if status.success() { Ok(output) } else { Err(io::Error::other(status.to_string())) }
}
