//! The settings of an HTTP client, which scrape jobs and the receivers of Alertmanager share. This crate does no I/O.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `settings` | Credentials and TLS settings |
//! | `checks` | Their keys in YAML, and the combinations that are invalid |
//! | `headers`, `address` | Header names and URLs |
//! | `secret`, `request` | Text and requests that `Debug` does not show |

mod address;
mod checks;
mod headers;
mod request;
mod secret;
mod settings;

pub use address::{is_http_url, without_credentials};
pub use checks::{AUTHORIZATION_KEYS, BASIC_AUTH_KEYS, KEYS, OAUTH2_KEYS, PROXY_KEYS, TLS_KEYS};
pub use checks::{authorization_type, check_authentication, check_proxy, check_tls, version};
pub use headers::{ReservedHeader, canonical_header, header_name, is_header_name, is_safe_header};
pub use request::Request;
pub use secret::Secret;
pub use settings::{Authentication, HttpConfig, OAuth2, TlsConfig, TlsVersion};
