//! What a response means for the samples of its request.

use axum::http::Response;
use bytes::Bytes;
use egress::ConnectError;
use fetch::FetchError;
use fetch::aws::SignError;
use std::time::Duration;

const WRITTEN_HEADERS: [&str; 2] = ["x-prometheus-remote-write-samples-written", "x-prometheus-remote-write-histograms-written"];
/// How Mimir, Cortex, Amazon's service and Flotilla name a limit that refuses only new series.
const SERIES_LIMITS: [&str; 2] = ["series limit", "series memory limit"];

/// Why a request must be sent again.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error("no response within remote_timeout, {timeout:?}")]
    Timeout { timeout: Duration },
    #[error("{message}")]
    Unavailable { message: String, retry_after: Option<Duration> },
    #[error("{message}")]
    Throttled { message: String, retry_after: Option<Duration> },
    #[error("{message} (samples are kept; check the URL, the credentials and protobuf_message)")]
    Misconfigured { message: String },
    #[error("the server does not confirm the samples, so it does not support protocol 2.0 (samples are kept; remove protobuf_message)")]
    NotVersion2,
    #[error(transparent)]
    Signature(SignError),
}

impl From<SignError> for Failure {
    fn from(error: SignError) -> Self {
        match error {
            SignError::Fetch(cause) => Self::Fetch(cause),
            other => Self::Signature(other),
        }
    }
}

impl Failure {
    /// Returns whether it lasts until someone changes a setting.
    pub(crate) fn needs_action(&self) -> bool {
        !matches!(self, Self::Fetch(_) | Self::Timeout { .. } | Self::Unavailable { .. } | Self::Throttled { .. })
    }

    /// Returns whether the destination may have stored the samples.
    pub(crate) fn may_have_arrived(&self) -> bool {
        let is_unconnected = matches!(self, Self::Fetch(FetchError::Connection(ConnectError::Resolve | ConnectError::Connect(_))));
        !is_unconnected && matches!(self, Self::Fetch(_) | Self::Timeout { .. } | Self::Unavailable { .. })
    }

    pub(crate) fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Unavailable { retry_after, .. } | Self::Throttled { retry_after, .. } => *retry_after,
            _ => None,
        }
    }
}

/// A response that may be about the contents of the request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Accepted,
    /// The destination has stored what it can, and refuses the other samples. `written` is 0 if it does not tell.
    Counted {
        written: usize,
        message: String,
    },
    /// It may refuse all samples because of some.
    Refused {
        message: String,
    },
    TooLarge {
        message: String,
    },
    /// Prometheus answers so to samples that it does not support, and also if its storage fails.
    ServerError {
        message: String,
        retry_after: Option<Duration>,
    },
}

/// Classifies the response to a request with `samples`. `describe` returns its status and message.
pub(crate) fn classify(
    response: &Response<Bytes>,
    samples: usize,
    is_version_2: bool,
    now_ms: i64,
    describe: impl FnOnce() -> String,
) -> Result<Verdict, Failure> {
    let count = |name| response.headers().get(name)?.to_str().ok()?.parse::<usize>().ok();
    let written = WRITTEN_HEADERS.into_iter().filter_map(count).reduce(usize::saturating_add).map(|written| written.min(samples));
    let retry_after = || notify::retry_after(response.headers(), &[], now_ms);
    match response.status().as_u16() {
        // A login page or a web UI.
        200..300 if written.is_none() && response.body().trim_ascii_start().starts_with(b"<") => {
            Err(Failure::Misconfigured { message: "the server returned a web page".to_owned() })
        }
        200..300 if is_version_2 && written.is_none() => Err(Failure::NotVersion2),
        // The samples of an HA replica that is not elected.
        202 => Ok(Verdict::Accepted),
        200..300 => match written.filter(|written| is_version_2 && *written < samples) {
            Some(written) => Ok(Verdict::Counted { written, message: describe() }),
            None => Ok(Verdict::Accepted),
        },
        ..200 | 300..=399 | 401 | 403..=405 | 407 | 415 => Err(Failure::Misconfigured { message: describe() }),
        429 => Err(Failure::Throttled { message: describe(), retry_after: retry_after() }),
        408 | 502..=504 => Err(Failure::Unavailable { message: describe(), retry_after: retry_after() }),
        500.. => Ok(Verdict::ServerError { message: describe(), retry_after: retry_after() }),
        413 if samples > 1 => Ok(Verdict::TooLarge { message: describe() }),
        _ => match written.filter(|written| is_version_2 && *written > 0) {
            Some(written) if written == samples => Ok(Verdict::Accepted),
            Some(written) => Ok(Verdict::Counted { written, message: describe() }),
            None => Ok(refusal(describe())),
        },
    }
}

/// A receiver at its series limit has stored the samples of the series that it knows, so a search would only delay later ones.
fn refusal(message: String) -> Verdict {
    let text = message.to_ascii_lowercase();
    if SERIES_LIMITS.iter().any(|limit| text.contains(limit)) {
        Verdict::Counted { written: 0, message: message + " (the samples of its existing series are probably stored)" }
    } else {
        Verdict::Refused { message }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the verdict on ten samples, or whether the failure needs an action.
    fn result(status: u16, written: Option<&str>, body: &'static str, is_version_2: bool) -> Result<Verdict, bool> {
        let response = written.into_iter().fold(Response::builder().status(status), |head, count| head.header(WRITTEN_HEADERS[0], count));
        classify(&response.body(body.into()).unwrap(), 10, is_version_2, 0, String::new).map_err(|failure| failure.needs_action())
    }

    #[test]
    fn only_a_refusal_of_the_samples_gives_them_up() {
        for status in [301, 302, 401, 403, 404, 405, 407, 415] {
            assert_eq!(result(status, None, "", false), Err(true), "{status}");
        }
        for status in [408, 429, 502, 503, 504] {
            assert_eq!(result(status, Some("10"), "", true), Err(false), "{status}");
        }
        assert_eq!(result(200, None, "\n<!doctype html>", false), Err(true));
        assert_eq!(result(204, None, "", true), Err(true));
        assert_eq!(result(204, Some("many"), "", true), Err(true));
        assert_eq!(result(413, None, "", false), Ok(Verdict::TooLarge { message: String::new() }));
        assert_eq!(result(500, Some("10"), "", true), Ok(Verdict::ServerError { message: String::new(), retry_after: None }));
        assert_eq!(result(200, None, "ok", false), Ok(Verdict::Accepted));
        assert_eq!(result(204, Some("99"), "", true), Ok(Verdict::Accepted));
        assert_eq!(result(204, Some("0"), "", true), Ok(Verdict::Counted { written: 0, message: String::new() }));
        assert_eq!(result(400, Some("7"), "", true), Ok(Verdict::Counted { written: 7, message: String::new() }));
        assert_eq!(result(400, None, "", false), Ok(Verdict::Refused { message: String::new() }));
        assert_eq!(result(400, Some("0"), "", true), Ok(Verdict::Refused { message: String::new() }));
    }
}
