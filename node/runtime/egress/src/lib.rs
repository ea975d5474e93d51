//! Outbound connections to addresses that tenants choose. This crate opens them, and knows nothing about the content of requests.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `policy` | Which addresses are allowed. No I/O. |
//! | `connector` | Resolves a host, applies the policy, and connects to an address that passed. Every connection starts here. |
//! | `lookups` | Looks up host names within a budget of threads |
//! | `proxy` | Tunnels through the operator's proxy |
//! | `tls` | TLS clients from a `tls_config` |
//! | `dial` | The builder of all HTTP clients |
//! | `pools` | HTTP connections, by workspace and TLS settings |
//! | `client` | HTTP connections that stay open between scrapes, within a budget |
//! | `head` | Rewrites the heads of responses that Go accepts and hyper does not |
//! | `job_proxy` | The proxies that the operator's scrape jobs name |
//! | `redirect` | Following redirects |
//! | `oauth2` | Access tokens |
//! | `unix` | HTTP over the Unix sockets that the operator names |

mod client;
mod connector;
mod dial;
mod error;
mod head;
mod job_proxy;
mod lookups;
mod oauth2;
mod policy;
mod pools;
mod proxy;
mod redirect;
mod tls;
mod unix;

pub use client::{Client, ClientSettings};
pub use connector::{Connector, Extent, Protected, ProtectedListeners, RpcAddresses};
pub use error::ConnectError;
pub use job_proxy::{JobProxy, is_exempt};
pub use lookups::Lookups;
pub use oauth2::{NoToken, TokenReply, Tokens};
pub use policy::{Denial, Policy, SourceRule};
pub use pools::{PoolKey, Pools};
pub use redirect::{RedirectError, Redirects, basic_from_url, origin_of, parse_url};
pub use tls::Handshake;
pub use unix::get_from_socket;
