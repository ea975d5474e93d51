//! The settings of scraping.

use super::resolve::Reader;
use super::{settings, value};
use std::path::PathBuf;

/// The settings of scraping.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScrapeConfig {
    /// The operator's `prometheus.yml`.
    pub config_file: Option<PathBuf>,
    /// The limit of a decompressed body, for jobs without one and for all jobs of tenants.
    pub body_bytes_max: u64,
    /// The workspace that the file applies to.
    pub workspace: String,
    /// Whether the file's `external_labels` are stored with the samples.
    pub add_external_labels: bool,
    /// The file that defines what tenants may scrape.
    pub sources_file: Option<PathBuf>,
    /// The limit of scrapers in one workspace.
    pub scrapers_max: usize,
    /// The scrapes per second that the fast jobs of all tenants may cost this node.
    pub fast_rate_max: usize,
}

impl ScrapeConfig {
    /// Whether the node can have anything to scrape. Only then does scraping take memory and file descriptors from other uses.
    #[must_use]
    pub fn has_files(&self) -> bool {
        self.config_file.is_some() || self.sources_file.is_some()
    }
}

pub(super) fn read(reader: &mut Reader<'_>) -> ScrapeConfig {
    ScrapeConfig {
        config_file: reader.read(&settings::SCRAPE_CONFIG_FILE, value::optional_path),
        body_bytes_max: reader.read(&settings::SCRAPE_BODY_SIZE_LIMIT, value::bytes),
        workspace: reader.read(&settings::SCRAPE_WORKSPACE, value::name),
        add_external_labels: reader.read(&settings::SCRAPE_ADD_EXTERNAL_LABELS, value::boolean),
        sources_file: reader.read(&settings::SCRAPE_SOURCES_FILE, value::optional_path),
        scrapers_max: reader.read(&settings::SCRAPE_SCRAPERS_MAX, value::count),
        fast_rate_max: reader.read(&settings::SCRAPE_FAST_RATE_MAX, value::count).saturating_mul(crate::compute::cores()),
    }
}

/// The conventional environment variables that scrapes use. An empty one counts as not set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScrapeEnvironment {
    /// `HTTP_PROXY`.
    pub http_proxy: Option<super::SecretText>,
    /// `HTTPS_PROXY`.
    pub https_proxy: Option<super::SecretText>,
    /// `NO_PROXY`.
    pub no_proxy: Option<String>,
    /// The URL of the API server of the Kubernetes cluster that the node runs in.
    pub kubernetes_url: Option<String>,
}

impl ScrapeEnvironment {
    /// Reads the variables, in upper or else in lower case.
    #[must_use]
    pub fn read() -> Self {
        let get = |name: &str| {
            let names = [name.to_owned(), name.to_lowercase()];
            names.iter().find_map(|name| std::env::var_os(name)?.into_string().ok().filter(|text| !text.is_empty()))
        };
        let port = get("KUBERNETES_SERVICE_PORT").and_then(|port| port.parse().ok());
        let api = get("KUBERNETES_SERVICE_HOST").zip(port).map(|(host, port)| super::Address::new(host, port));
        Self {
            http_proxy: get("HTTP_PROXY").map(super::SecretText::new),
            https_proxy: get("HTTPS_PROXY").map(super::SecretText::new),
            no_proxy: get("NO_PROXY"),
            kubernetes_url: api.map(|address| format!("https://{address}")),
        }
    }
}
