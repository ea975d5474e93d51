//! The source `local`, which lets the scrapers of a local cluster reach this machine.

use super::plan::Node;
use base::config::{Config, settings};
use std::io;
use std::path::Path;

const FILE_NAME: &str = "local-sources.yml";
const CONTENT: &str = "\
# `flotilla up` writes this file at each start. To define other sources, use --scrape.sources-file.
sources:
  - name: local
    networks: [127.0.0.0/8, '::1/128']
";

/// Writes the sources file into `data` and passes it to the nodes, unless they have one or have access control.
///
/// A scraper shows its author what a local server responds. Without access control, every caller is on this machine and may change the whole
/// cluster. With it, the operator decides what tenants reach.
pub(super) fn define_local(data: &Path, config: &Config, nodes: &mut [Node]) -> io::Result<()> {
    if config.scrape.sources_file.is_some() || config.auth.is_on {
        return Ok(());
    }
    let (flag, path) = (format!("--{}=", settings::SCRAPE_SOURCES_FILE.flag), data.join(FILE_NAME));
    std::fs::create_dir_all(data)?;
    std::fs::write(&path, CONTENT)?;
    for node in nodes {
        // The flag may have been given with an empty value.
        node.arguments.retain(|argument| *argument != flag);
        node.arguments.push(format!("{flag}{}", path.display()));
    }
    Ok(())
}
