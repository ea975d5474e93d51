//! The logic of Alertmanager: configuration, routing, muting, deduplication, and the replicated state.
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`definition`], [`config`] | The stored definition and the `alertmanager.yml` in it |
//! | [`files`] | Replaces the `*_file` settings with the contents of their files, for clients |
//! | [`matchers`] | Both matcher parsers of Alertmanager |
//! | [`route`], [`interval`], [`inhibit`], [`silence`], [`mute`] | Where an alert goes, and what mutes it |
//! | [`alert`], [`log`], [`history`], [`state`] | The replicated state and its commands |
//! | [`dispatch`], [`coalesce`] | The decisions of the leader |
//! | [`view`], [`unsent`] | Reads: lists of alerts and silences, explanations, and the alerts that await a notification |
//! | [`limits`] | The bounds of all of these |

pub mod alert;
pub mod coalesce;
pub mod config;
pub mod definition;
pub mod dispatch;
pub mod files;
pub mod history;
pub mod inhibit;
pub mod interval;
pub mod limits;
pub mod log;
pub mod matchers;
pub mod mute;
pub mod route;
mod shared;
pub mod silence;
pub mod state;
#[cfg(test)]
mod tests;
pub mod unsent;
pub mod view;

pub use shared::Shared;
