//! Rule files, alert states, templates and the logic of Alertmanager. This crate does no I/O, and time is an argument.

pub mod alertmanager;
mod label_set;
pub mod receivers;
pub mod rules;
pub mod template;

pub use label_set::LabelSet;
