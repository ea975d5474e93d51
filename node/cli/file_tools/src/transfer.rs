//! What `import`, `export` and `compare` share.
//!
//! They read and write files on the main thread, and wait there for requests that run on a runtime with one worker.

mod access;
mod client;
mod connection;
#[cfg(test)]
pub(crate) mod mock;
mod progress;
mod read;
mod selection;
mod series;
mod sigv4;

pub use connection::{TrustArgs, credentials, with_scheme};

pub(crate) use access::{Access, FirstAccessArgs, SecondAccessArgs, SourceAccessArgs};
pub(crate) use client::{Reply, RequestError, Server};
pub(crate) use connection::{ConnectionArgs, parse_server, parse_url};
pub(crate) use progress::Progress;
pub(crate) use read::{DoubtReason, Found, MetricPieces, Piece, Protocol, Reader, escaped};
pub(crate) use selection::{
    DAY_MS, HISTORY_MS, Selection, SelectionArgs, TimeArgument, TimeRange, day_name, day_of, parse_time_argument, slices_back,
};
pub(crate) use series::{FrameSeries, Merge, Series, labels_of};

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use exchange::block::BlockError;
use exchange::chunk::ChunkError;
use exchange::frame::FrameError;
use exchange::json_lines::JsonLineError;
use exchange::lines::LineTooLong;
use exchange::text::TextError;
use model::Labels;
use tokio::runtime::Runtime;

/// Exit code of a run that reached the end but could not transfer everything.
pub const EXIT_INCOMPLETE: u8 = 3;

/// Why an import or export stopped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransferError {
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("cannot start the runtime: {0}")]
    Runtime(io::Error),
    #[error("a request was aborted: {0}")]
    Aborted(#[from] tokio::task::JoinError),
    #[error(transparent)]
    Tls(#[from] base::client::ClientError),
    #[error("the credentials contain a character that an HTTP header cannot hold")]
    Credentials,
    #[error(
        "there are no AWS keys in the environment or in ~/.aws/credentials; for a role or single sign-on, run \
         eval \"$(aws configure export-credentials --format env)\" first"
    )]
    NoAwsKeys,
    #[error(
        "{url}: {source}; the server seems to have no remote read, so check the URL (Cortex and Mimir need /prometheus), or read its \
         samples with --query-api"
    )]
    NoRemoteRead { url: String, source: RequestError },
    #[error("{url}: {source}; name the tenant with --source-header 'X-Scope-OrgID: TENANT'")]
    NoTenant { url: String, source: RequestError },
    #[error("{url}: the server has returned no samples; check the URL, and any tenant in --source-header")]
    EmptyServer { url: String },
    #[error(
        "{url}: {source}; the server refuses even the instant {} of {selector:.500}, so raise its limit, or leave that out with --match",
        model::time::format_time(*time_ms)
    )]
    Indivisible { url: String, selector: String, time_ms: i64, source: Box<RequestError> },
    #[error("the server's metric names do not fit into a selector: {0}")]
    Pattern(#[from] model::regex::RegexError),
    #[error("{url}: {source}")]
    Request { url: String, source: RequestError },
    #[error("the source is not a valid URL: {0}")]
    SourceUrl(#[from] connection::UrlError),
    #[error("{text}: there is no such file; if this is a server, write http://{text}")]
    NoScheme { text: String },
    #[error("{url}: the server has no remote read and looks like VictoriaMetrics; import the JSON lines of its api/v1/export instead")]
    VictoriaMetrics { url: String },
    #[error("{origin}: {source}")]
    Frame { origin: String, source: FrameError },
    #[error("the series {labels} has more than {limit} bytes of chunks; select a shorter time range")]
    SeriesTooLarge { labels: Labels, limit: usize },
    #[error("the series {labels}: {source}")]
    Chunk { labels: Labels, source: ChunkError },
    #[error(transparent)]
    Block(#[from] BlockError),
    #[error(transparent)]
    Head(#[from] prometheus_wal::HeadError),
    #[error("{}: meta.json has the impossible time range from {min_time} to {max_time}", path.display())]
    BlockRange { path: PathBuf, min_time: i64, max_time: i64 },
    #[error("{}: the directory contains no TSDB blocks; {advice}", path.display())]
    NoBlocks { path: PathBuf, advice: &'static str },
    #[error("{} and {} both contain blocks, which may belong to different tenants; name the directories to import", first.display(), second.display())]
    SeveralDirectories { first: PathBuf, second: PathBuf },
    #[error("{}: the file is neither text nor text compressed with gzip; unpack it, convert it to UTF-8, or name the directory of a block", path.display())]
    NotText { path: PathBuf },
    #[error("{}: the file has no samples; check the command that wrote it", path.display())]
    EmptyFile { path: PathBuf },
    #[error("{}: the file is cut off: its gzip stream ends after line {line}", path.display())]
    GzipCut { path: PathBuf, line: u64 },
    #[error("{}: {source}", path.display())]
    LineTooLong { path: PathBuf, source: LineTooLong },
    #[error("{}: line {line}: {source}{}", path.display(), mistake.map(|mistake| format!("; {mistake}")).unwrap_or_default())]
    Line { path: PathBuf, line: u64, source: LineError, mistake: Option<Mistake> },
    #[error(transparent)]
    StoreSettings(#[from] base::config::ConfigError),
    #[error(transparent)]
    Object(#[from] objects::ObjectError),
    #[error(
        "object {object} is encrypted with a key that workspace {workspace} does not have in {place}; name its workspace with \
         --source-workspace, and with --source-backup a backup of its cluster from after the last key rotation"
    )]
    ObjectKey { object: String, workspace: String, place: String },
    #[error("{url} has no objects of cold days")]
    NoColdDays { url: String },
    #[error("{url} has more than {limit} objects; name the folders of single shards")]
    TooManyObjects { url: String, limit: usize },
    #[error("{url} has the folders of several clusters; name one of them: {}", folders.join(", "))]
    SeveralClusters { url: String, folders: Vec<String> },
    #[error("{url}: {advice}. Its shards are:\n  {}", shards.join("\n  "))]
    WhichShards { url: String, advice: &'static str, shards: Vec<String> },
    #[error("the time range is empty: it starts at {start} and ends at {end}")]
    EmptyRange { start: String, end: String },
    #[error("--start is required, unless --output is the data directory of a Prometheus, and you may read import/status of the server")]
    NoStart,
    #[error(
        "the server has not imported all samples of Prometheus, and new blocks can make Prometheus drop those; export into another \
         directory with --start, and move the blocks here when Prometheus has run for three hours"
    )]
    IncompleteHistory,
    #[error("an export takes at most {limit} selectors; combine them with a regular expression")]
    TooManySelectors { limit: usize },
    #[error("blocks cannot be written to standard output; name a directory")]
    BlocksToStdout,
    #[error("{}: {cause}", path.display())]
    QueryFile { path: PathBuf, cause: String },
    #[error("the servers differ")]
    Different,
    #[error("nothing was compared, because neither server has samples at that time; check the URLs and --time")]
    NothingCompared,
}

/// What is wrong with a line of a file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LineError {
    #[error(transparent)]
    Text(#[from] TextError),
    #[error("not a line of VictoriaMetrics JSON: {0}")]
    Json(#[from] JsonLineError),
    #[error("the sample has no timestamp")]
    NoTimestamp,
    #[error("the file ends without a line break or # EOF, so this line may be incomplete")]
    Unterminated,
}

/// The likely reason why a file cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Mistake {
    #[error("the file looks cut off: copy it again, or end it with a line break if it is complete")]
    Cut,
    #[error("a scrape has no timestamps: send it through an agent, or add the time to each line")]
    Scrape,
}

pub(crate) fn io_error(path: &Path) -> impl FnOnce(io::Error) -> TransferError {
    move |source| TransferError::Io { path: path.to_owned(), source }
}

/// Runs a transfer, which returns whether it transferred everything, and reports its error.
pub(crate) fn run(transfer: impl FnOnce(&Runtime, &Progress) -> Result<bool, TransferError>) -> ExitCode {
    run_with(Progress::new(), transfer)
}

/// The same with a progress that counts something else than samples.
pub(crate) fn run_with(progress: Progress, transfer: impl FnOnce(&Runtime, &Progress) -> Result<bool, TransferError>) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().map_err(TransferError::Runtime);
    match runtime.and_then(|runtime| transfer(&runtime, &progress)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(EXIT_INCOMPLETE),
        Err(error) => {
            progress.finish();
            progress.note(format_args!("flotilla: {error}"));
            ExitCode::FAILURE
        }
    }
}
