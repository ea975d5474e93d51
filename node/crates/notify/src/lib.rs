//! Outbound connections to addresses that tenants choose: the egress policy, and the delivery of notifications.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `policy` | Which addresses are allowed. No I/O. |
//! | `connector` | Resolves a host, applies the policy, and connects to an address that passed. Every connection starts here. |
//! | `slots` | Limits the concurrent deliveries of a workspace |
//! | `http`, `tls` | HTTP requests, redirects, connection pools |
//! | `oauth2`, `aws` | Tokens and signatures |
//! | `topics` | The SNS topics to which workspaces may publish with the node's credentials |
//! | `smtp`, `mime` | Mail |

mod aws;
mod connector;
mod error;
mod http;
mod mime;
mod notifier;
mod oauth2;
mod policy;
mod slots;
mod smtp;
#[cfg(test)]
mod tests;
mod tls;
mod topics;

pub use error::SendError;
pub use notifier::{Notifier, Parts, Sent};
pub use policy::{Denial, Policy};
