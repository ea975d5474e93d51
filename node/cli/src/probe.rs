//! Health checks: requests one URL and returns the status code.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::http::Method;
use base::client::{ClientError, Credentials, HttpClient, Trust};
use base::config::{Address, AddressError};
use percent_encoding::percent_decode_str;
use url::{Position, Url};

/// Time for one whole answer.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The largest response body that is read.
const BODY_BYTES_MAX: usize = 16 << 20;

/// Where to ask.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// Host and port.
    pub address: Address,
    /// Path, with its leading slash, and query.
    pub path: String,
    /// How it is asked where it speaks HTTPS.
    pub secure: Option<Secure>,
    /// The user and the password of the URL.
    pub credentials: Credentials,
}

/// How a server is asked that speaks HTTPS.
#[derive(Clone)]
pub struct Secure(Arc<HttpClient>);

impl Secure {
    /// Reads the files. Blocks.
    ///
    /// # Errors
    /// A file cannot be used.
    pub fn new(trust: &Trust) -> Result<Self, ClientError> {
        Ok(Self(Arc::new(HttpClient::new(trust, PROBE_TIMEOUT, BODY_BYTES_MAX)?)))
    }
}

impl fmt::Debug for Secure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secure")
    }
}

impl PartialEq for Secure {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Secure {}

/// Why there is no status code.
#[derive(Debug, thiserror::Error)]
pub enum ProbeError {
    /// Not a URL of the form `http://HOST:PORT/PATH` or `https://HOST:PORT/PATH`.
    /// The message does not quote it, because it may have a password.
    #[error("the URL is not of the form http://HOST:PORT/PATH or https://HOST:PORT/PATH; percent-encode #, ? and / in a password")]
    NotHttp,
    /// The URL's host or port.
    #[error(transparent)]
    Address(#[from] AddressError),
    /// The certificates or the request.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The runtime cannot be started.
    #[error("cannot start the runtime: {0}")]
    Runtime(#[from] io::Error),
    /// The server is not well.
    #[error("the status is {0}, not 200")]
    NotOk(u16),
}

impl Target {
    /// Makes a target.
    pub fn new(address: Address, path: &str) -> Self {
        Target { address, path: path.to_owned(), secure: None, credentials: Credentials::None }
    }

    /// Parses an HTTP or HTTPS URL. For `https` the files of `trust` are read.
    ///
    /// # Errors
    /// The text is no such URL, or a file cannot be used.
    pub fn parse(text: &str, trust: &Trust) -> Result<Self, ProbeError> {
        let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.ok_or(ProbeError::NotHttp)?;
        let address = format!("{}:{}", url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or_default());
        let target = Target::new(Address::parse_dialable(&address)?, &url[Position::BeforePath..Position::AfterQuery]);
        let user = format!("{}:{}", url.username(), url.password().unwrap_or_default());
        let credentials =
            if user == ":" { Credentials::None } else { Credentials::Basic(percent_decode_str(&user).decode_utf8_lossy().into()) };
        let secure = (url.scheme() == "https").then(|| Secure::new(trust)).transpose()?;
        Ok(Target { secure, credentials, ..target })
    }

    /// Sends a GET and returns the status code of the answer.
    ///
    /// # Errors
    /// No connection, no HTTP, or no answer in time.
    pub async fn status(&self) -> Result<u16, ProbeError> {
        let (scheme, client) = match &self.secure {
            Some(Secure(client)) => ("https", HttpClient::clone(client)),
            None => ("http", HttpClient::plain(PROBE_TIMEOUT, BODY_BYTES_MAX)?),
        };
        let url = format!("{scheme}://{}{}", self.address, self.path);
        Ok(client.ask(Method::GET, &url, &[], &self.credentials).await?.status().as_u16())
    }

    /// Returns when an answer is 200; asks again `interval` after each other outcome.
    pub async fn until_ok(&self, interval: Duration) {
        while !matches!(self.status().await, Ok(200)) {
            tokio::time::sleep(interval).await;
        }
    }
}

/// Asks once and blocks until there is an answer: what a container's health check runs.
///
/// # Errors
/// Any answer but 200, or none.
pub fn check(target: &Target) -> Result<(), ProbeError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    match runtime.block_on(target.status())? {
        200 => Ok(()),
        code => Err(ProbeError::NotOk(code)),
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "real sockets")]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    async fn serve_once(answer: &'static [u8]) -> Target {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = [0; 1024];
            let n = stream.read(&mut request).await.unwrap();
            assert!(request[..n].starts_with(b"GET /-/ready HTTP/1.1\r\n"));
            stream.write_all(answer).await.unwrap();
        });
        Target::new(Address::new("127.0.0.1", port), "/-/ready")
    }

    #[tokio::test]
    async fn reads_the_status_and_refuses_what_is_not_http() {
        assert_eq!(serve_once(b"HTTP/1.1 200 OK\r\n\r\n").await.status().await.unwrap(), 200);
        assert_eq!(serve_once(b"HTTP/1.1 503 Service Unavailable\r\n\r\nno leader").await.status().await.unwrap(), 503);
        assert!(matches!(serve_once(b"SSH-2.0-OpenSSH\r\n").await.status().await, Err(ProbeError::Client(ClientError::NoAnswer(_)))));
        assert!(matches!(serve_once(b"").await.status().await, Err(ProbeError::Client(ClientError::NoAnswer(_)))));
        assert!(matches!(serve_once(&[b'x'; 1000]).await.status().await, Err(ProbeError::Client(ClientError::NoAnswer(_)))));
    }

    #[test]
    fn urls_are_http_with_host_and_port() {
        let parse = |url: &str| Target::parse(url, &Trust::default());
        let target = parse("http://localhost:9480/-/ready").unwrap();
        assert_eq!(target, Target::new(Address::new("localhost", 9480), "/-/ready"));
        assert_eq!(parse("http://[::1]:80").unwrap(), Target::new(Address::new("::1", 80), "/"));
        assert!(parse("https://h:1/").unwrap().secure.is_some());
        assert_eq!(parse("http://h/a b\r\nc?d=1").unwrap(), Target::new(Address::new("h", 80), "/a%20bc?d=1"));
        assert_eq!(parse("http://ann:a%3Ab@h:1").unwrap().credentials, Credentials::Basic("ann:a:b".to_owned()));
        for bad in ["ftp://h:1/", "h:1/", "http://:9480/", "http://h:0/"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }
}
