//! Requests to servers that the tests start on 127.0.0.0/8. No other address is ever given to a fetcher.
#![allow(clippy::disallowed_methods, reason = "tests have real sockets")]

mod bad_targets;
mod requests;
mod tenants;

use crate::FetchError;
use crate::test_util::{Scraper, parts, servers, source};
use scrape_config::LabelSet;
use scrape_config::http::{Authentication, HttpClient, OAuth2, Tls, Value};
use scrape_config::job::Job;
use scrape_config::target::Target;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

impl Scraper {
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
        host: None,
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
