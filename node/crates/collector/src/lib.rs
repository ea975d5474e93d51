//! Scraping. The leader of a workspace's control group discovers targets, and each target is scraped by one node.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`definitions`] | The scrape pools of a workspace, from all origins |
//! | [`mod@file`] | The operator's `prometheus.yml` and sources file, and their reloads |
//! | [`monitors`] | The objects of the Prometheus Operator |
//! | [`scrapers`] | The scrapers of the AMP API |
//! | [`owned_rules`] | Rule namespaces that follow files or Kubernetes objects |
//! | [`discovery`] | Static, file, HTTP, DNS and Kubernetes discovery |
//! | [`fetch`] | HTTP requests to targets |
//! | [`queue`] | Samples that wait to be written |
//! | [`status`] | The state of pools and targets, gathered from all nodes |

pub mod definitions;
pub mod discovery;
pub mod fetch;
pub mod file;
mod handle;
pub mod metrics;
pub mod monitors;
pub mod owned_rules;
pub mod queue;
pub mod scrapers;
pub mod status;

pub use handle::CollectorHandle;
