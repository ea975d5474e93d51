//! Reads stored scrapers, and says why one does not scrape. The API and the leader of the workspace share this.

use crate::ScraperHandle;
use db_client::keys::DocumentKeys;
use meta::scraper::Scraper;
use meta::state::WorkspaceRecord;
use scrape_config::config::{Author, Config};
use scrape_config::discovery::Discovery;
use scrape_config::source::{Source, Sources};
use std::collections::BTreeMap;

/// Why a scraper, or one of its jobs, does not scrape. The text quotes nothing of the configuration but the name of a job.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScraperError {
    /// A restore or the operator has paused it.
    #[error("the scraper is paused after a restore or by the operator; any UpdateScraper call resumes it")]
    Paused,
    /// The sources file of this node lacks its source.
    #[error("the operator has defined no source {name:?}")]
    NoSource {
        /// The name of the source.
        name: String,
    },
    /// The content or the key cannot be had now.
    #[error("the configuration cannot be opened now: {reason}")]
    Unavailable {
        /// Why.
        reason: String,
    },
    /// No key of the workspace opens the content.
    #[error("the configuration cannot be opened with the keys of the workspace")]
    Damaged,
    /// This version refuses a configuration that was stored earlier.
    #[error("the stored configuration is invalid{}", if *line == 0 { String::new() } else { format!(" at line {line}") })]
    Invalid {
        /// The line, from 1, or 0 if the fault has none.
        line: u64,
    },
    /// A job has a discovery mechanism that Flotilla lacks.
    #[error("job {job:?}: {key} is not supported")]
    Unsupported {
        /// The name of the job.
        job: String,
        /// The key of the mechanism.
        key: String,
    },
    /// A job has a discovery mechanism that the source does not offer.
    #[error("job {job:?}: the source {name:?} has no {setting}")]
    NotOffered {
        /// The name of the job.
        job: String,
        /// The name of the source.
        name: String,
        /// The key that the source lacks in the sources file.
        setting: &'static str,
    },
}

fn unavailable(reason: impl ToString) -> ScraperError {
    ScraperError::Unavailable { reason: reason.to_string() }
}

/// Returns the source of a scraper that may scrape.
///
/// # Errors
/// It is paused, or its source is not defined.
pub fn source_of<'a>(scraper: &Scraper, sources: &'a Sources) -> Result<&'a Source, ScraperError> {
    if scraper.is_paused {
        return Err(ScraperError::Paused);
    }
    let name = scraper.source.name();
    sources.get(name).ok_or_else(|| ScraperError::NoSource { name: name.to_owned() })
}

/// Checks that every job can discover its targets in `source`.
///
/// # Errors
/// The first job that cannot.
pub fn check_discovery(config: &Config, source: &Source) -> Result<(), ScraperError> {
    for job in &config.jobs {
        let not_offered = |setting| ScraperError::NotOffered { job: job.name.clone(), name: source.name.clone(), setting };
        for discovery in &job.discovery {
            match discovery {
                Discovery::Unsupported { key } => return Err(ScraperError::Unsupported { job: job.name.clone(), key: key.clone() }),
                Discovery::File { .. } if source.file_directory.is_none() => return Err(not_offered("file_directory")),
                Discovery::Kubernetes(_) if source.kubernetes.is_none() => return Err(not_offered("kubernetes")),
                _ => {}
            }
        }
    }
    Ok(())
}

/// Opens configurations for one request or round. It asks for the keys of each workspace once.
#[derive(Debug)]
pub struct Reader<'a> {
    node: &'a ScraperHandle,
    keys: BTreeMap<String, Result<DocumentKeys, ScraperError>>,
}

impl<'a> Reader<'a> {
    /// Starts without keys.
    #[must_use]
    pub fn new(node: &'a ScraperHandle) -> Self {
        Self { node, keys: BTreeMap::new() }
    }

    /// Returns the keys of a workspace.
    ///
    /// # Errors
    /// Its key provider does not unwrap them.
    pub async fn keys(&mut self, workspace: &WorkspaceRecord) -> Result<DocumentKeys, ScraperError> {
        if let Some(known) = self.keys.get(&workspace.id) {
            return known.clone();
        }
        let keys = self.node.keys.document_keys(workspace).await.map_err(unavailable);
        self.keys.insert(workspace.id.clone(), keys.clone());
        keys
    }

    /// Returns the configuration as its client gave it.
    ///
    /// # Errors
    /// It is unavailable or damaged.
    pub async fn open(&mut self, workspace: &WorkspaceRecord, id: &str, scraper: &Scraper) -> Result<Vec<u8>, ScraperError> {
        let keys = self.keys(workspace).await?;
        let sealed = Box::pin(self.node.metadata.fetch(&scraper.definition)).await.map_err(unavailable)?.data;
        let id = id.to_owned();
        self.node.local.compute(move || keys.open_scraper(&id, &sealed)).await.map_err(unavailable)?.ok_or(ScraperError::Damaged)
    }

    /// Opens and parses the configuration.
    ///
    /// # Errors
    /// It is unavailable, damaged or invalid.
    pub async fn load(&mut self, workspace: &WorkspaceRecord, id: &str, scraper: &Scraper) -> Result<Config, ScraperError> {
        let bytes = self.open(workspace, id, scraper).await?;
        let parsed = self.node.local.compute(move || Config::parse(&bytes, Author::Tenant)).await.map_err(unavailable)?;
        parsed.map_err(|error| ScraperError::Invalid { line: error.line })
    }

    /// Returns the warnings of a scraper all of whose jobs can scrape.
    ///
    /// # Errors
    /// Why it does not scrape as it is written.
    pub async fn status(&mut self, workspace: &WorkspaceRecord, id: &str, scraper: &Scraper) -> Result<Vec<String>, ScraperError> {
        let sources = self.node.files().sources();
        let source = source_of(scraper, &sources)?;
        let config = self.load(workspace, id, scraper).await?;
        check_discovery(&config, source)?;
        Ok(config.warnings)
    }
}
