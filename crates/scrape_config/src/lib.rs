//! What to scrape: configuration files, jobs, and the labels of targets. No I/O; the crate `scraper` runs the scrapes.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`job`] | A validated scrape job |
//! | [`alertmanager`] | The validated section `alerting` |
//! | [`destination`] | A validated entry of `remote_write` |
//! | [`http`] | The settings of an HTTP client |
//! | [`discovery`] | The settings of service discovery, and the groups of targets that it finds |
//! | [`config`] | Reading `prometheus.yml` and the configurations of scrapers |
//! | [`target`] | From discovered labels to a target |
//! | [`result`] | The body and the metadata of a scrape |
//! | [`redact`] | Hiding credentials in URLs and labels |
//! | [`source`] | What the operator lets tenants reach |
//! | [`monitor`] | Translating the objects of the Prometheus Operator |

pub mod alertmanager;
pub mod config;
pub mod destination;
pub mod discovery;
pub mod http;
pub mod job;
pub mod monitor;
pub mod redact;
pub mod result;
pub mod source;
pub mod target;

/// Labels in the form of configurations, API responses and messages between nodes.
pub type LabelSet = std::collections::BTreeMap<String, String>;
