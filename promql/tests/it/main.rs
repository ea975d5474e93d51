//! Integration tests of the engine.

mod distributed;
mod fuzzed;
mod harness;
mod histograms;
mod invariance;
mod joins;
mod limits;
mod long_queries;
mod memory;
mod metric_types;
mod order;
mod promqltest;
mod reset_hints;
mod rounds;
mod semantics;
mod semantics_aggregate;
mod semantics_edge_cases;
mod semantics_function;
mod semantics_limits;
mod semantics_names;
mod semantics_rate;
mod semantics_time;
mod short_lived;
mod stats;
mod thinned;
mod usage;
