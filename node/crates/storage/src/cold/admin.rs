//! The requests of operators. Each covers the whole cluster, and any node can answer it.
//!
//! ```text
//! status(&Arc<StorageHandle>) -> BoxFuture<ColdStatus>
//! verify(&Arc<StorageHandle>, workspace: Option<&str>, started_ms: Option<Timestamp>) -> BoxFuture<Result<Verification, ColdError>>
//!     returns within 15 s; call it again with `started_ms` until `is_done`
//! rewrite(&Arc<StorageHandle>, workspace: &str) -> BoxFuture<Result<Rewrite, ColdError>>
//! resume_removal(&Arc<StorageHandle>) -> BoxFuture<Result<Resumed, ColdError>>
//! ```

mod types;

pub use types::{ColdStatus, DamagedDay, Resumed, Rewrite, Verification, WorkspaceStatus};
