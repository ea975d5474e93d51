//! Outbound connections to addresses that tenants choose. This crate opens them, and knows nothing about what is sent.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `policy` | Which addresses are allowed. No I/O. |
//! | `connector` | Resolves a host, applies the policy, and connects to an address that passed. Every connection starts here. |
//! | `proxy` | Tunnels through the operator's proxy |
//! | `tls` | TLS clients from a `tls_config` |
//! | `pools` | HTTP connections, by workspace and TLS settings |

mod connector;
mod error;
mod policy;
mod pools;
mod proxy;
mod tls;

pub use connector::{Connector, RpcAddresses};
pub use error::ConnectError;
pub use policy::{Denial, Policy};
pub use pools::{PoolKey, Pools};
pub use tls::Handshake;
