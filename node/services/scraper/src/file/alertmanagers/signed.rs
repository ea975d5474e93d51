//! Posts alerts to the Alertmanagers of an entry with `sigv4`.

use crate::ScraperHandle;
use fetch::aws::{SignError, Sigv4Signer};
use fetch::{FetchError, Poster};
use rule_definitions::destination::Post;
use scrape_config::destination::AwsIdentity;
use scrape_config::http::HttpClient;
use std::sync::Arc;

const KEPT_CONNECTIONS: usize = 8;

struct SigningClient {
    poster: Poster,
    signer: Sigv4Signer,
    http: HttpClient,
    unsigned: Post,
}

pub(super) fn client(node: &ScraperHandle, identity: &AwsIdentity, http: &HttpClient, unsigned: Post) -> Post {
    let client = Arc::new(SigningClient {
        poster: Poster::new(node.fetcher(), node.local.config(), false, KEPT_CONNECTIONS),
        signer: Sigv4Signer::new(node.local.config(), node.local.clock(), identity.clone(), http, false),
        // A signature is valid for one URL.
        http: HttpClient { follow_redirects: false, ..http.clone() },
        unsigned,
    });
    Arc::new(move |url, body| {
        let client = Arc::clone(&client);
        Box::pin(async move { client.post(&url, body).await.map_err(|error| error.to_string()) })
    })
}

impl SigningClient {
    async fn post(&self, url: &str, body: String) -> Result<(), SignError> {
        let headers = match self.signer.sign(&self.poster, url, "application/json", body.as_bytes()).await {
            Ok(headers) => headers,
            // The Alertmanager may need no signature. If it does, the missing credentials are the cause to report.
            Err(error) => return (self.unsigned)(url.to_owned(), body).await.map_err(|_| error),
        };
        let response = self.poster.post(url, &self.http, headers, body.into()).await?;
        let status = response.status();
        if status.is_client_error() {
            self.signer.note_refusal(response.body()).await;
        }
        if status.is_success() { Ok(()) } else { Err(FetchError::Status { status: status.as_u16() }.into()) }
    }
}
