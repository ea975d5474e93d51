//! The result of each property: kept, broken, or not checked. Every report takes its results from here.

use crate::check::{Breach, Findings};
use serde::{Deserialize, Serialize};
use std::fmt::{self, Write};

/// The breaches of any read of samples. They count against a property only if that was checked.
pub const DATA: [Breach; 4] = [Breach::Missing, Breach::Wrong, Breach::Duplicated, Breach::Phantom];
/// Stands for the figures of a check that saw nothing.
pub const NOT_CHECKED: &str = "not checked";

const EVIDENCE_SHOWN: usize = 5;

/// What became of a property.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// It was checked and held.
    Kept,
    /// It was violated.
    Broken,
    /// Its check saw nothing.
    NotChecked,
}

impl Status {
    fn of(checks: u64, broken: u64) -> Self {
        match (checks, broken) {
            (0, 0) => Self::NotChecked,
            (_, 0) => Self::Kept,
            _ => Self::Broken,
        }
    }
}

/// One property and its result, in one run or summed over many.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Property {
    /// Its numbers in the manual.
    pub ids: String,
    /// The statement.
    pub what: String,
    /// The result.
    pub status: Status,
    /// How many samples, operations or events its check saw.
    pub checks: u64,
    /// How often it was violated.
    pub broken: u64,
    /// Whether a selected workload exists to check it. If that saw nothing, the run has no verdict.
    pub is_required: bool,
    /// The first violations.
    #[serde(skip)]
    pub evidence: Vec<String>,
}

impl Property {
    /// Returns the result of a property that was checked `checks` times and is violated by `breaches`.
    #[must_use]
    pub fn new(ids: &str, what: &str, checks: u64, breaches: &[Breach], findings: &Findings) -> Self {
        let counted = || breaches.iter().copied().filter(|breach| checks > 0 || !DATA.contains(breach));
        let broken = counted().map(|breach| findings.count(breach)).sum();
        let evidence = counted().flat_map(|breach| findings.evidence_of(breach)).take(EVIDENCE_SHOWN).collect();
        let (ids, what) = (ids.to_string(), what.to_string());
        Self { ids, what, status: Status::of(checks, broken), checks, broken, is_required: false, evidence }
    }

    /// Sets whether the run needs this check for a verdict.
    #[must_use]
    pub fn required(self, is_required: bool) -> Self {
        Self { is_required, ..self }
    }

    /// The result in words.
    #[must_use]
    pub fn result(&self) -> String {
        match self.status {
            Status::Kept => format!("kept ({} checks)", self.checks),
            Status::Broken => format!("broken {} times", self.broken),
            Status::NotChecked => NOT_CHECKED.to_string(),
        }
    }
}

/// Adds the results of another run to `sum`.
pub fn add(sum: &mut Vec<Property>, more: &[Property]) {
    for property in more {
        let Some(known) = sum.iter_mut().find(|known| known.what == property.what) else {
            sum.push(property.clone());
            continue;
        };
        known.checks += property.checks;
        known.broken += property.broken;
        known.is_required |= property.is_required;
        known.status = Status::of(known.checks, known.broken);
    }
}

/// One line for each property.
#[must_use]
pub fn table(properties: &[Property]) -> String {
    properties.iter().fold(String::new(), |mut text, property| {
        let _infallible = writeln!(text, "  {:<16}{:<24}{}", property.ids, property.result(), property.what);
        text
    })
}

/// The properties whose check saw nothing.
pub fn unchecked(properties: &[Property]) -> impl Iterator<Item = &Property> {
    properties.iter().filter(|property| property.status == Status::NotChecked)
}

/// One message for each required property that was not checked.
#[must_use]
pub fn lacking(properties: &[Property]) -> Vec<String> {
    let required = unchecked(properties).filter(|property| property.is_required);
    required.map(|property| format!("{} was {NOT_CHECKED}: {}", property.ids, property.what)).collect()
}

/// Returns the figures of a check, unless it saw nothing.
#[must_use]
pub fn figures(checks: u64, text: fmt::Arguments<'_>) -> String {
    if checks == 0 { NOT_CHECKED.to_string() } else { text.to_string() }
}

/// The result of a whole run. Its number is the exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing was violated, and everything that was selected was checked.
    Ok = 0,
    /// Something was violated.
    Failed = 1,
    /// Nothing was violated, but too little happened.
    Undecided = 2,
}

impl Verdict {
    /// A violation counts even if too little happened.
    #[must_use]
    pub fn of(is_clean: bool, is_covered: bool) -> Self {
        match (is_clean, is_covered) {
            (false, _) => Self::Failed,
            (true, true) => Self::Ok,
            (true, false) => Self::Undecided,
        }
    }
}

impl From<bool> for Verdict {
    fn from(is_passed: bool) -> Self {
        Self::of(is_passed, true)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ok => "OK",
            Self::Failed => "FAILED",
            Self::Undecided => "NO VERDICT",
        })
    }
}

/// One line for each thing that a run lacks.
#[must_use]
pub fn too_little(lacks: &[String]) -> String {
    lacks.iter().map(|what| format!("too little happened: {what}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_that_saw_nothing_is_not_checked_until_a_run_checks_it() {
        let metering = |checks| Property::new("I20", "samples are counted", checks, &[Breach::Metering], &Findings::default());
        let mut sum = Vec::new();
        add(&mut sum, &[metering(0)]);
        assert!(table(&sum).contains("not checked") && lacking(&sum).is_empty());
        add(&mut sum, &[metering(0).required(true)]);
        assert_eq!(lacking(&sum), ["I20 was not checked: samples are counted"]);
        assert_eq!(serde_json::to_value(&sum).unwrap()[0]["status"], "not_checked");
        add(&mut sum, &[metering(7)]);
        assert!(sum.len() == 1 && sum[0].result() == "kept (7 checks)" && lacking(&sum).is_empty());
    }

    #[test]
    fn a_lost_sample_counts_only_against_faults_that_happened() {
        let findings = Findings::default();
        findings.note(Breach::Missing, 0, 0, String::new);
        findings.note(Breach::Clock, 0, 0, String::new);
        let status = |checks, breaches: &[Breach]| Property::new("I", "", checks, breaches, &findings).status;
        assert_eq!([status(0, &DATA), status(1, &DATA), status(0, &[Breach::Clock])], [Status::NotChecked, Status::Broken, Status::Broken]);
    }
}
