//! The disk cache of cold blocks.

use base::config::Config;

/// The cache of a node.
#[derive(Debug)]
pub struct BlockCache {}

impl BlockCache {
    /// Creates an empty cache. Touches no file.
    #[must_use]
    pub fn new(_config: &Config) -> Self {
        Self {}
    }
}
