//! The delivery of notifications, over connections that `egress` opens.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `slots` | Limits the concurrent deliveries of a workspace |
//! | `http` | HTTP requests |
//! | `retry_after` | How long a server asks its client to wait |
//! | `aws` | Signatures |
//! | `topics` | The SNS topics to which workspaces may publish with the node's credentials |
//! | `smtp`, `smtp_tls`, `mime` | Mail |

mod aws;
mod error;
mod http;
mod mime;
mod notifier;
mod retry_after;
mod server;
mod slots;
mod smtp;
mod smtp_tls;
#[cfg(test)]
mod tests;
mod topics;

pub use error::{RefusedRecipient, SendError};
pub use notifier::{Notifier, Parts, Sent};
pub use retry_after::{RETRY_AFTER_MAX, parse as retry_after};
pub use server::ServerAddress;
