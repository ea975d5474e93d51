//! Tests that span several layers.

mod tls;
