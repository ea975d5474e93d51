//! The HTTP client and its flags.

use clap::Args;
use reqwest::header::{HeaderName, HeaderValue};
use reqwest::{Client, ClientBuilder, Url};

#[derive(Args)]
pub(crate) struct ClientArgs {
    /// Extra header, NAME:VALUE (may be repeated)
    #[arg(long, value_parser = parse_header)]
    header: Vec<(HeaderName, HeaderValue)>,
}

impl ClientArgs {
    /// Prepares a client that sends the extra headers. It ignores proxy settings, because a proxy would distort the measurements.
    pub(crate) fn builder(&self) -> ClientBuilder {
        #[expect(deprecated, reason = "the provider that the product uses")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        Client::builder().tls_certs_only([]).no_proxy().default_headers(self.header.iter().cloned().collect())
    }
}

fn parse_header(text: &str) -> Result<(HeaderName, HeaderValue), Box<dyn std::error::Error + Send + Sync>> {
    let (name, value) = text.split_once(':').ok_or("expected NAME:VALUE")?;
    Ok((name.parse()?, value.trim().parse()?))
}

/// Validates the value of a `--url` flag.
pub(crate) fn parse_url(text: &str) -> Result<String, &'static str> {
    match Url::parse(text) {
        Ok(url) if url.scheme() == "http" => Ok(text.to_owned()),
        _ => Err("expected http://HOST:PORT/PATH"),
    }
}
