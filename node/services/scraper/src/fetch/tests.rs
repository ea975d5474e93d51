//! Requests to servers that the tests start on 127.0.0.0/8. No other address is ever given to a fetcher.
#![allow(clippy::disallowed_methods, reason = "tests have real sockets")]

mod bad_targets;
mod requests;
pub(crate) mod servers;
mod tenants;

use super::{Caller, FetchError, Fetcher, Parts};
use base::config::{EgressConfig, ScrapeEnvironment};
use base::task::Tasks;
use egress::Policy;
use scrape_config::LabelSet;
use scrape_config::http::{Authentication, HttpClient, OAuth2, Tls, Value};
use scrape_config::job::Job;
use scrape_config::source::{Access, Source, Sources};
use scrape_config::target::Target;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) fn parts() -> Parts {
    Parts {
        policy: Policy::new(&EgressConfig::default()),
        protected: Arc::new(Vec::new),
        environment: ScrapeEnvironment::default(),
        name_servers: Vec::new(),
        connections_max: 1000,
        pool_bytes: 16 << 20,
        body_bytes_max: 4 << 20,
        tasks: Tasks::default(),
    }
}

/// A source `s` with one network.
pub(crate) fn source(network: &str) -> Source {
    Source { name: "s".to_owned(), networks: vec![network.parse().unwrap()], ..Source::default() }
}

/// A fetcher and one caller.
#[derive(Clone)]
pub(crate) struct Scraper {
    pub(crate) fetcher: Fetcher,
    pub(crate) caller: Caller,
    sources: watch::Sender<Arc<Sources>>,
}

impl Scraper {
    pub(crate) fn operator(parts: Parts) -> Self {
        let (sources, receiver) = watch::channel(Arc::default());
        Self { fetcher: Fetcher::from_parts(parts), caller: Caller { access: Access::Operator, sources: receiver }, sources }
    }

    pub(crate) fn tenant(parts: Parts, source: Source) -> Self {
        let scraper = Self::operator(parts).with_source(&source.name);
        scraper.set_sources(vec![source]);
        scraper
    }

    fn with_source(mut self, name: &str) -> Self {
        self.caller.access = Access::Source(name.to_owned());
        self
    }

    pub(crate) fn set_sources(&self, sources: Vec<Source>) {
        self.sources.send_replace(Arc::new(Sources { sources }));
    }

    async fn get(&self, url: &str) -> Result<String, FetchError> {
        self.scrape(&Job::default(), url).await
    }

    async fn scrape(&self, job: &Job, url: &str) -> Result<String, FetchError> {
        let body = self.fetcher.scrape(&self.caller, job, &target(url, TIMEOUT)).await?;
        Ok(String::from_utf8(body.bytes.to_vec()).unwrap())
    }
}

fn target(url: &str, timeout: Duration) -> Target {
    let timeout_ms = timeout.as_millis().try_into().unwrap();
    Target {
        histograms: None,
        discovered: LabelSet::new(),
        labels: LabelSet::new(),
        url: url.to_owned(),
        interval_ms: timeout_ms,
        timeout_ms,
    }
}

fn job(http: HttpClient) -> Job {
    Job { http, ..Job::default() }
}

fn inline(text: &str) -> Value {
    Value::Inline(text.into())
}

fn bearer(credentials: Value) -> HttpClient {
    HttpClient { authentication: Some(Authentication::Header { scheme: "Bearer".to_owned(), credentials }), ..HttpClient::default() }
}

fn oauth2(token_url: &str, client_secret: Value) -> HttpClient {
    let (client_id, token_url) = ("c".to_owned(), token_url.into());
    let client =
        OAuth2 { client_id, client_secret, scopes: Vec::new(), token_url, endpoint_params: Vec::new(), tls: Tls::default(), proxy: None };
    HttpClient { authentication: Some(Authentication::OAuth2(Box::new(client))), ..HttpClient::default() }
}

async fn eventually(what: &str, mut is_done: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !is_done().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, wait).await.expect(what);
}
