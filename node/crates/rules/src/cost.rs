//! What each metric of a workspace costs, and which rules would lower that cost.

mod report;

pub use report::{MetricCost, MetricState, Recommendation, Remedy, Report, Savings};
