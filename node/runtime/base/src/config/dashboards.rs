//! The settings of the directory of dashboards.

use super::resolve::Reader;
use super::{settings, value};
use std::path::PathBuf;

/// The settings of the directory of dashboards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DashboardsConfig {
    /// The directory.
    pub directory: Option<PathBuf>,
    /// The workspace that stores its dashboards.
    pub workspace: String,
}

pub(super) fn read(reader: &mut Reader<'_>) -> DashboardsConfig {
    DashboardsConfig {
        directory: reader.read(&settings::DASHBOARDS_DIRECTORY, value::optional_path),
        workspace: reader.read(&settings::DASHBOARDS_WORKSPACE, value::name),
    }
}
