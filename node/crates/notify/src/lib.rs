//! Outbound connections to addresses that tenants choose: the egress policy, and the delivery of notifications.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `policy` | Which addresses are allowed. No I/O. |
//! | `connector` | Resolves a host, applies the policy, and connects to an address that passed. Every connection starts here. |
//! | `proxy` | Tunnels through the operator's proxy |
//! | `slots` | Limits the concurrent deliveries of a workspace |
//! | `http`, `tls` | HTTP requests, redirects, connection pools |
//! | `retry_after` | How long a server asks its client to wait |
//! | `oauth2`, `aws` | Tokens and signatures |
//! | `topics` | The SNS topics to which workspaces may publish with the node's credentials |
//! | `smtp`, `smtp_tls`, `mime` | Mail |

mod aws;
mod connector;
mod error;
mod http;
mod mime;
mod notifier;
mod oauth2;
mod policy;
mod proxy;
mod retry_after;
mod slots;
mod smtp;
mod smtp_tls;
#[cfg(test)]
mod tests;
mod tls;
mod topics;

pub use error::{RefusedRecipient, SendError};
pub use notifier::{Notifier, Parts, Sent};
pub use policy::{Denial, Policy};
pub use retry_after::RETRY_AFTER_MAX;
