//! Scraping. The leader of a workspace's control group discovers targets, and each target is scraped by one node.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`definitions`] | The scrape pools of a workspace, from all origins |
//! | [`mod@file`] | The operator's `prometheus.yml` and sources file, and their reloads |
//! | [`monitors`] | The objects of the Prometheus Operator |
//! | [`scrapers`] | The scrapers of the AMP API |
//! | [`owned_rules`] | Rule namespaces that follow files or Kubernetes objects |
//! | [`dashboards`] | Dashboards that follow a directory or ConfigMaps |
//! | [`discovery`] | Static, file, HTTP, DNS and Kubernetes discovery |
//! | `supervisor`, `leader` | The leader of a workspace, which runs discovery and publishes lists of targets |
//! | `list`, `lists`, `sync`, `rpc` | Those lists, and how they reach all nodes |
//! | `scheduler` | The owner and the slots of each target, and its scrapes |
//! | [`queue`] | Samples that wait to be written, in memory and on disk |
//! | `known_targets` | The targets that were recently listed, also before a restart |
//! | `recall` | What a node takes from the others while it cannot discover it |
//! | `hosts` | The targets that stay with one host |
//! | `routes` | The targets that only other nodes reach |
//! | [`status`] | The state of pools and targets, gathered from all nodes |
//! | `unfinished` | The scrapes and the discovery that are due |

pub mod dashboards;
pub mod definitions;
pub mod discovery;
pub mod file;
mod handle;
mod hosts;
mod known_targets;
mod leader;
mod list;
mod lists;
pub mod metrics;
pub mod monitors;
pub mod owned_rules;
pub mod queue;
mod recall;
mod routes;
mod rpc;
mod scheduler;
pub mod scrapers;
pub mod status;
mod supervisor;
mod sync;
mod unfinished;

pub use handle::ScraperHandle;
pub use supervisor::{start, stop, warnings};
pub use unfinished::unfinished;
