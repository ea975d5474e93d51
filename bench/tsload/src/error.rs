//! The reasons for which a command cannot run.

use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{path}")]
    File { path: PathBuf, source: std::io::Error },
    #[error("{path} is not a valid profile")]
    Profile { path: PathBuf, source: serde_json::Error },
    #[error("{path}:{line}: expected {expected}")]
    Syntax { path: PathBuf, line: usize, expected: &'static str },
    #[error(transparent)]
    Http(#[from] reqwest::Error),
    #[error("cannot compress a request")]
    Compress(#[from] snap::Error),
    #[error("a connection's task ended early")]
    Task(#[from] tokio::task::JoinError),
    #[error("cannot write to standard output")]
    Output(#[source] std::io::Error),
}

impl Error {
    /// Returns a function that adds `path` to an I/O error.
    pub(crate) fn file(path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        move |source| Self::File { path: path.to_owned(), source }
    }
}

/// Formats an error followed by its causes.
pub(crate) fn with_causes(error: &dyn std::error::Error) -> String {
    std::iter::successors(Some(error), |error| error.source()).map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
