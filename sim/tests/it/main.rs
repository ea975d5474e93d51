//! Seeds, run as `sim many` runs them, and scenarios.
#![allow(clippy::unwrap_used, reason = "clippy knows test functions, but not the helpers of a test binary")]

mod agreement;
mod alertmanager;
mod availability;
mod batching;
mod cold;
mod copies;
mod cost_plans;
mod deleted_workspaces;
mod fallback;
mod forward;
mod ha_pairs;
mod hibernate;
mod impaired;
#[path = "../../src/interpose.rs"]
mod interpose;
mod key_files;
mod last_node;
mod members;
mod outages;
mod recovery;
mod reshard;
mod revocation;
mod ruler;
mod scenarios;
mod scrapes;
mod seeds;
mod series_memory;
mod steps;
mod stops;
mod succession;
mod support;
mod undo;
mod workspaces;
