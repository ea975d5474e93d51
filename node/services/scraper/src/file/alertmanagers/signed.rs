//! Posts alerts to the Alertmanagers of an entry with `sigv4`.

use super::Entry;
use crate::ScraperHandle;
use fetch::aws::{SignError, Sigv4Signer};
use fetch::{FetchError, Poster};
use rule_definitions::destination::Post;
use scrape_config::destination::AwsIdentity;
use scrape_config::http::HttpClient;
use std::sync::Arc;
use std::time::Duration;

const KEPT_CONNECTIONS: usize = 8;

#[derive(Debug, thiserror::Error)]
enum SignedPostError {
    #[error(transparent)]
    Sign(#[from] SignError),
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error("{signing}; without a signature: {sending}")]
    Unsigned { signing: SignError, sending: String },
}

struct SigningClient {
    poster: Poster,
    signer: Sigv4Signer,
    http: HttpClient,
    unsigned: Post,
    /// After this time without credentials, the alerts are tried without a signature.
    credentials_wait: Duration,
}

pub(super) fn client(node: &ScraperHandle, identity: &AwsIdentity, entry: &Entry, unsigned: Post) -> Post {
    let http = &entry.http;
    let client = Arc::new(SigningClient {
        poster: Poster::new(node.fetcher(), node.local.config(), None, KEPT_CONNECTIONS),
        signer: Sigv4Signer::new(node.local.config(), node.local.clock(), identity.clone(), http, false),
        // A signature is valid for one URL.
        http: HttpClient { follow_redirects: false, ..http.clone() },
        unsigned,
        credentials_wait: Duration::from_millis(entry.timeout_ms.unsigned_abs() / 2),
    });
    Arc::new(move |url, body| {
        let client = Arc::clone(&client);
        Box::pin(async move { client.post(&url, body).await.map_err(|error| error.to_string()) })
    })
}

impl SigningClient {
    async fn post(&self, url: &str, body: String) -> Result<(), SignedPostError> {
        // The Alertmanager may need no signature.
        let post_unsigned = || (self.unsigned)(url.to_owned(), body.clone());
        let headers = {
            let mut signing = self.signer.sign(&self.poster, url, "application/json", body.as_bytes());
            match tokio::time::timeout(self.credentials_wait, &mut signing).await {
                Ok(Ok(headers)) => headers,
                Ok(Err(signing)) => return post_unsigned().await.map_err(|sending| SignedPostError::Unsigned { signing, sending }),
                Err(_) if post_unsigned().await.is_ok() => return Ok(()),
                Err(_) => signing.await?,
            }
        };
        let response = self.poster.post(url, &self.http, headers, body.into()).await?;
        let status = response.status();
        if status.is_client_error() {
            self.signer.note_refusal(response.body()).await;
        }
        if status.is_success() { Ok(()) } else { Err(FetchError::Status { status: status.as_u16() }.into()) }
    }
}
