//! The scrape pools of a workspace.
//!
//! Pools have three origins: [`crate::file`], [`crate::monitors`] and [`crate::scrapers`]. Each has a function `workspaces`, and a function
//! `follow` that the leader of a workspace runs.

use futures::stream::BoxStream;
use scrape_config::job::Job;
use scrape_config::source::Access;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A job, and what it may reach.
#[derive(Clone, Debug, PartialEq)]
pub struct Pool {
    /// The name, which is unique in the workspace. For the operator's file it is the name of the job.
    pub name: String,
    /// The job.
    pub job: Arc<Job>,
    /// What its requests may reach.
    pub access: Access,
}

/// Something that keeps a file, an object or a pool from working as written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// The file, object or pool.
    pub subject: String,
    /// The cause.
    pub message: String,
}

/// What one origin defines for one workspace.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Definitions {
    /// All pools. `None` while they are not known, which removes no pool.
    pub pools: Option<Vec<Pool>>,
    /// Whether some definitions cannot be read, and their pools are those of the previous leader.
    pub is_partial: bool,
    /// The current problems.
    pub problems: Vec<Problem>,
}

/// Yields the definitions soon after it starts, and whenever they change. It does not end. Dropping it stops its work.
pub type DefinitionStream = BoxStream<'static, Definitions>;
