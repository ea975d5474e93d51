//! `flotilla ctl clone`: separates a cluster that is started from disk images from its original.

use clap::Subcommand;
use std::path::PathBuf;

/// What `flotilla ctl confirm-original` puts at risk.
pub(super) const CONFIRMATION_LOSS: &str = "This cluster will delete the backups and cold objects that it no longer needs. If it is a copy, \
     and its original still uses the same stores, the original loses them.";

/// Subcommands of `flotilla ctl clone`.
#[derive(Debug, Subcommand)]
pub enum CloneCommand {
    /// Make the copy of a data directory a member of a clone. Run it on each copy before its first start. Runs locally and ignores --url.
    Create {
        /// The copied data directory.
        #[arg(long, value_name = "DIR")]
        data: PathBuf,
        /// Name of the clone. Use the same for all its nodes, and another for each clone.
        #[arg(long, value_name = "NAME", value_parser = base::config::cluster_name)]
        name: String,
    },
    /// Start the scrapes and notifications of a clone.
    Resume,
}

impl CloneCommand {
    /// Describes what the command would destroy.
    pub(super) fn loss(&self) -> Option<String> {
        let Self::Create { data, .. } = self else { return None };
        Some(format!("{} can never rejoin the cluster that it belongs to now. Continue only if it is a copy.", data.display()))
    }
}
