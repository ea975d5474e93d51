//! The list of targets.

mod block;
mod chunks;
mod otlp;
mod policy;
mod query;
mod regex;
mod remote_write;
mod rules;
mod scrape;
mod scrape_config;
mod sigv4;
mod split;
mod template;
mod wal;

pub(crate) const TARGETS: [crate::Target; 13] = [
    remote_write::TARGET,
    otlp::TARGET,
    scrape::TARGET,
    query::TARGET,
    regex::TARGET,
    chunks::TARGET,
    block::TARGET,
    wal::TARGET,
    rules::TARGET,
    scrape_config::TARGET,
    template::TARGET,
    sigv4::TARGET,
    policy::TARGET,
];
