//! The settings of scraping.

use super::resolve::Reader;
use super::{settings, value};
use std::path::PathBuf;

/// The settings of scraping.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScrapeConfig {
    /// The operator's `prometheus.yml`.
    pub config_file: Option<PathBuf>,
    /// The workspace that the file applies to.
    pub workspace: String,
    /// Whether the file's `external_labels` are stored with the samples.
    pub add_external_labels: bool,
    /// The file that defines what tenants may scrape.
    pub sources_file: Option<PathBuf>,
    /// The limit of scrapers in one workspace.
    pub scrapers_max: usize,
}

impl ScrapeConfig {
    /// Whether there is a file to reload.
    #[must_use]
    pub fn has_files(&self) -> bool {
        self.config_file.is_some() || self.sources_file.is_some()
    }
}

pub(super) fn read(reader: &mut Reader<'_>) -> ScrapeConfig {
    ScrapeConfig {
        config_file: reader.read(&settings::SCRAPE_CONFIG_FILE, value::optional_path),
        workspace: reader.read(&settings::SCRAPE_WORKSPACE, value::name),
        add_external_labels: reader.read(&settings::SCRAPE_ADD_EXTERNAL_LABELS, value::boolean),
        sources_file: reader.read(&settings::SCRAPE_SOURCES_FILE, value::optional_path),
        scrapers_max: reader.read(&settings::SCRAPE_SCRAPERS_MAX, value::count),
    }
}
