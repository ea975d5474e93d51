//! The `flotilla` process: builds the database and the services, connects them, and serves them over RPC.

pub mod app;
mod memory_guard;
pub mod metrics;
pub mod recover;
pub mod rpc;
pub mod services;
#[cfg(test)]
mod tests;

/// The source that this binary was built from, as `build.rs` found it.
const BUILD: api::prometheus::status::Build =
    api::prometheus::status::Build { revision: env!("SOURCE_REVISION"), date: env!("SOURCE_BUILD_DATE") };

/// The files of the web UI, as `build.rs` found them.
static UI_ASSETS: api::ui::files::Assets = include!(concat!(env!("OUT_DIR"), "/ui_assets.rs"));
