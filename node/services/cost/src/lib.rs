//! What each metric of a workspace costs, and which rules would lower that cost.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`usage`] | Which queries, rules and dashboards read which metrics |
//! | `report` | The types of the report |
//! | `collect` | Reads all inputs, and assembles the report |
//! | `measure` | Series, samples and bytes from all shards |
//! | `existing` | What the rules and limits of the workspace already do |
//! | `assess` | Whether a metric is used, and which of its labels are needed |
//! | `recommend` | The recommendations |
//! | [`guard`] | Ends the entries of applied plans that gain a reader, and carries out their retention rules |

mod assess;
mod collect;
mod existing;
pub mod guard;
mod handle;
mod measure;
mod recommend;
mod report;
pub mod usage;

pub use collect::{ReportError, ReportInputs};
pub use handle::CostHandle;
pub use report::{MetricCost, MetricState, Recommendation, Remedy, Report, Savings, Tiers};
