//! A fetcher and scripted servers, for the tests of this crate and of its users.
#![allow(missing_docs, missing_debug_implementations, clippy::missing_panics_doc, clippy::unwrap_used, reason = "test code")]
#![allow(clippy::disallowed_methods, reason = "tests have real sockets")]

pub mod servers;

use crate::{Caller, Fetcher, Parts};
use base::config::{EgressConfig, ScrapeEnvironment};
use base::task::Tasks;
use egress::Policy;
use scrape_config::source::{Access, Source, Sources};
use std::sync::Arc;
use tokio::sync::watch;

pub fn parts() -> Parts {
    Parts {
        policy: Policy::new(&EgressConfig::default()),
        protected: Arc::new(Vec::new),
        environment: ScrapeEnvironment::default(),
        name_servers: Vec::new(),
        connections_max: 1000,
        pool_bytes: 16 << 20,
        memory: base::memory::NodeMemory::with_limits(u64::MAX),
        body_bytes_max: 4 << 20,
        tasks: Tasks::default(),
    }
}

/// A source `s` with one network.
pub fn source(network: &str) -> Source {
    Source { name: "s".to_owned(), networks: vec![network.parse().unwrap()], ..Source::default() }
}

/// A fetcher and one caller.
#[derive(Clone)]
pub struct Scraper {
    pub fetcher: Fetcher,
    pub caller: Caller,
    sources: watch::Sender<Arc<Sources>>,
}

impl Scraper {
    pub fn operator(parts: Parts) -> Self {
        let (sources, receiver) = watch::channel(Arc::default());
        Self { fetcher: Fetcher::from_parts(parts), caller: Caller { access: Access::Operator, sources: receiver }, sources }
    }

    pub fn tenant(parts: Parts, source: Source) -> Self {
        let scraper = Self::operator(parts).with_source(&source.name);
        scraper.set_sources(vec![source]);
        scraper
    }

    pub(crate) fn with_source(mut self, name: &str) -> Self {
        self.caller.access = Access::Source(name.to_owned());
        self
    }

    pub fn set_sources(&self, sources: Vec<Source>) {
        self.sources.send_replace(Arc::new(Sources { sources }));
    }
}
