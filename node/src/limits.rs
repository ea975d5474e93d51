//! What workspaces may take, and what they took (`invariants.md` C9).
//!
//! | module | does |
//! |---|---|
//! | [`bucket`], [`leases`] | the ingestion rate over all nodes: nodes lease it from the leader of the meta group |
//! | [`precedence`] | a workspace beyond that rate gives way to the others |
//! | [`shares`], [`series`] | limits of active series: split over the shards, which enforce them in apply |
//! | [`ledger`] | what only nodes see, told to the meta group |
//! | [`usage`], [`report`] | all of it, exact: for the API, and as series of the `system` workspace |

pub mod bucket;
pub mod leases;
pub mod ledger;
pub mod precedence;
pub mod report;
pub mod series;
pub mod shares;
pub mod usage;
