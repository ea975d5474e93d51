//! Tests that span several modules, and the messages that they send.

mod full;
mod prometheus_shapes;
pub(crate) mod relabel;
pub(crate) mod wire;
