//! The operator's `prometheus.yml` and sources file, and their reloads.
//!
//! Every node reads its own copies. The copy of the workspace's leader decides what is scraped, and which rules and settings are stored.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `inputs` | Reading files, and noticing that they have changed |
//! | `watched` | When a changed file is complete |
//! | `read` | From `prometheus.yml` and the files that it names to pools, rule files and settings |
//! | `sections` | The sections that become settings of the workspace |
//! | `alertmanagers` | Discovering the Alertmanagers of the file |
//! | `destinations` | Storing the names of the entries of `remote_write` |
//! | `dashboards` | Reading the directory of dashboards |
//! | `workspace` | Creating and marking the workspace |
//! | `leader` | Applying the file |
//! | `startup` | Waiting for the file to apply after a start |
//! | `reload` | Reloading on all nodes |

mod alertmanagers;
pub(crate) mod dashboards;
mod destinations;
mod inputs;
mod leader;
mod read;
mod reload;
mod sections;
mod startup;
mod watched;
mod workspace;

pub use inputs::FileError;
pub use leader::follow;
pub use reload::{ReloadError, answer, reload_cluster};
pub use sections::{Section, override_warning};
pub use startup::{applied, is_applying};

use crate::definitions::Problem;
use crate::{ScraperHandle, metrics};
use base::config::Config;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::future::BoxFuture;
use inputs::Inputs;
use meta::service::ServiceCommand;
use meta::state::Limits;
use parking_lot::Mutex;
use read::Loaded;
use scrape_config::destination::Destination;
use scrape_config::source::Sources;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use watched::Watched;

/// The value of the tags on what the file has set.
pub(crate) const OWNER: &str = "prometheus.yml";
/// How often the files are checked for changes.
const POLL: Duration = Duration::from_secs(1);

/// The latest valid content of the operator's files on this node.
#[derive(Debug, Default)]
pub struct Files {
    sources: watch::Sender<Arc<Sources>>,
    state: watch::Sender<State>,
    /// Has a receiver for as long as this node leads the workspace.
    leading: watch::Sender<()>,
    applied: watch::Sender<Applied>,
    /// Whether the node no longer waits for the file that it has started with.
    has_started: watch::Sender<bool>,
    alertmanagers: watch::Sender<alertmanagers::Found>,
    /// Locked during a read of the files, on a thread that may block.
    watched: Mutex<(Watched<Loaded>, Watched<Sources>)>,
}

#[derive(Clone, Debug, Default)]
struct State {
    config: Option<Arc<Loaded>>,
    /// Counts the loads of `config`.
    generation: u64,
    /// When either file was last loaded.
    loaded_ms: i64,
    config_error: Option<FileError>,
    sources_error: Option<FileError>,
}

impl State {
    fn errors(&self) -> impl Iterator<Item = &FileError> {
        self.config_error.iter().chain(&self.sources_error)
    }

    fn warnings(&self) -> &[Problem] {
        self.config.as_ref().map_or(&[], |config| &config.warnings)
    }
}

/// The outcome of this node's latest attempt, as the leader, to store the rules and settings of the file.
#[derive(Clone, Debug, Default)]
struct Applied {
    generation: u64,
    problems: Vec<Problem>,
}

impl Files {
    /// The current sources.
    #[must_use]
    pub fn sources(&self) -> Arc<Sources> {
        Arc::clone(&self.sources.borrow())
    }

    /// Follows the sources.
    #[must_use]
    pub fn watch_sources(&self) -> watch::Receiver<Arc<Sources>> {
        self.sources.subscribe()
    }

    fn state(&self) -> State {
        self.state.borrow().clone()
    }
}

/// The configuration file on this node.
#[derive(Clone, Debug)]
pub struct FileStatus {
    /// The text in use, without its secrets. None if it has no job, rule or setting.
    pub redacted: Option<Arc<str>>,
    /// Whether the latest content was valid.
    pub is_current: bool,
    /// When it was loaded.
    pub loaded_ms: i64,
}

/// Returns the status of this node's configuration file, if it is that of `workspace`.
#[must_use]
pub fn status(node: &ScraperHandle, workspace: &str) -> Option<FileStatus> {
    let state = node.files().state();
    let config = state.config.as_ref().filter(|_| node.local.config().scrape.workspace == workspace)?;
    let is_current = state.errors().next().is_none();
    Some(FileStatus { redacted: config.has_content().then(|| Arc::clone(&config.redacted)), is_current, loaded_ms: state.loaded_ms })
}

/// Returns a hash of the `prometheus.yml` in use and of the files that it names.
#[must_use]
pub fn digest(node: &ScraperHandle) -> Option<u64> {
    node.files().state.borrow().config.as_ref().map(|config| config.digest)
}

/// Returns the URLs of the Alertmanagers that `relabel_configs` in this node's file drops, if the file is that of `workspace`.
#[must_use]
pub fn dropped_alertmanagers(node: &ScraperHandle, workspace: &str) -> BTreeSet<String> {
    if node.local.config().scrape.workspace == workspace { node.files().alertmanagers.borrow().dropped.clone() } else { BTreeSet::new() }
}

/// Returns an entry of `alerting.alertmanagers` whose alerts reach nobody, because its discovery has found nothing yet.
pub(crate) fn undiscovered_alertmanagers(node: &ScraperHandle) -> Option<String> {
    node.files().alertmanagers.borrow().undiscovered.clone()
}

/// Returns the entries of `remote_write` in this node's file, if they apply to `workspace`.
#[must_use]
pub fn destinations(node: &ScraperHandle, workspace: &str) -> Option<Arc<[Destination]>> {
    loaded(node, workspace).map(|config| Arc::clone(&config.remote_write))
}

/// Returns this node's file, if it is that of `workspace`.
fn loaded(node: &ScraperHandle, workspace: &str) -> Option<Arc<Loaded>> {
    node.files().state().config.filter(|_| node.local.config().scrape.workspace == workspace)
}

/// Whether this node's file has a rule file for the namespace `name` that differs from `data`, which is in base64.
pub(crate) fn reverts_namespace(node: &ScraperHandle, workspace: &str, name: &str, data: Option<&str>) -> bool {
    let differs = |bytes: &Vec<u8>| STANDARD.encode(bytes) != data.unwrap_or_default();
    loaded(node, workspace).is_some_and(|config| config.rule_files.get(name).is_some_and(differs))
}

/// Whether this node's file will undo settings that a user asks for.
#[must_use]
pub fn reverts_settings(node: &ScraperHandle, workspace: &str, command: &ServiceCommand) -> bool {
    loaded(node, workspace).is_some_and(|config| config.sections.reverts(command))
}

/// The workspaces for which this node knows the configuration file, or knows that another node has had one.
#[must_use]
pub fn workspaces(node: &ScraperHandle) -> BTreeSet<String> {
    let meta = node.metadata.view().get();
    let marked = meta.workspaces.values().filter(|record| workspace::is_marked(record)).map(|record| record.id.clone());
    let has_content = node.files().state.borrow().config.as_ref().is_some_and(|config| config.has_content());
    let own = Some(&node.local.config().scrape.workspace).filter(|id| has_content && meta.workspaces.contains_key(*id));
    marked.chain(own.cloned()).collect()
}

/// Validates the files that the settings name, and returns the warnings.
///
/// # Errors
/// See [`FileError`].
pub fn check(config: &Config) -> Result<Vec<Problem>, FileError> {
    let mut inputs = Inputs::default();
    config.scrape.sources_file.as_deref().map(|path| read::sources(path, &mut inputs)).transpose()?;
    let loaded = config.scrape.config_file.as_deref().map(|path| read::config(path, config, &mut inputs)).transpose()?;
    Ok(loaded.map(|loaded| loaded.warnings).unwrap_or_default())
}

/// Loads the files for the first time, before the node serves.
///
/// # Errors
/// See [`FileError`].
pub fn load(node: &ScraperHandle) -> Result<(), FileError> {
    refresh(node, Read::Now);
    let state = node.files().state();
    state.config_error.or(state.sources_error).map_or(Ok(()), Err)
}

/// Follows the files and their Alertmanagers, and creates the workspace with `limits` if it is missing. Runs until dropped.
pub fn run(node: Arc<ScraperHandle>, limits: Limits) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let poll = async {
            loop {
                tokio::time::sleep_until(base::ticks::next(POLL)).await;
                refresh_off_reactor(&node, Read::IfChanged).await;
            }
        };
        tokio::join!(poll, workspace::maintain(&node, limits), Box::pin(alertmanagers::follow(&node)), Box::pin(startup::watch(&node)));
    })
}

/// Reloads this node's files whenever `requests` changes.
pub async fn reload_on(node: Arc<ScraperHandle>, mut requests: watch::Receiver<()>) {
    while requests.changed().await.is_ok() {
        refresh_off_reactor(&node, Read::Now).await;
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Read {
    /// The operator says that the files are complete.
    Now,
    IfChanged,
}

/// Returns whether the files were read.
async fn refresh_off_reactor(node: &Arc<ScraperHandle>, when: Read) -> bool {
    let node = Arc::clone(node);
    let done = base::task::blocking(move || refresh(&node, when)).await;
    done.inspect_err(|error| tracing::error!(%error, "cannot read the scrape configuration")).is_ok()
}

/// Reads the files and publishes the outcome. Blocks.
fn refresh(node: &ScraperHandle, when: Read) {
    let (files, settings) = (node.files(), node.local.config());
    let mut watched = files.watched.lock();
    let (mut state, mut is_changed) = (files.state(), false);
    if let Some(path) = &settings.scrape.sources_file {
        let removes = |new: &Sources| files.sources().sources.iter().any(|source| new.get(&source.name).is_none());
        if let Some(result) = watched.1.next(when, |inputs| read::sources(path, inputs), removes) {
            is_changed = true;
            if let Some(sources) = accept(path, result, &mut state.sources_error, when) {
                if *files.sources() != sources {
                    files.sources.send_replace(Arc::new(sources));
                }
                state.loaded_ms = node.local.clock().now_ms();
            }
        }
    }
    if let Some(path) = &settings.scrape.config_file {
        let removes = |new: &Loaded| state.config.as_ref().is_some_and(|old| !old.parts.is_subset(&new.parts));
        if let Some(result) = watched.0.next(when, |inputs| read::config(path, settings, inputs), removes) {
            is_changed = true;
            if let Some(config) = accept(path, result, &mut state.config_error, when) {
                config.warnings.iter().for_each(|warning| tracing::warn!(file = warning.subject, "{}", warning.message));
                (state.config, state.loaded_ms) = (Some(Arc::new(config)), node.local.clock().now_ms());
                state.generation += 1;
            }
        }
    }
    if is_changed {
        metrics::file::set_reload(state.errors().next().is_none(), state.loaded_ms, state.warnings().len());
        files.state.send_replace(state);
    }
}

/// Logs the result of a read, and keeps its error in `last_error`.
fn accept<T>(path: &Path, result: Result<T, FileError>, last_error: &mut Option<FileError>, when: Read) -> Option<T> {
    match &result {
        Ok(_) => tracing::info!(file = %path.display(), "loaded a scrape configuration file"),
        Err(error) if when == Read::IfChanged && last_error.as_ref() == Some(error) => {}
        Err(error) => tracing::error!(%error, "cannot load a scrape configuration file; the previous content stays in use"),
    }
    *last_error = result.as_ref().err().cloned();
    result.ok()
}
