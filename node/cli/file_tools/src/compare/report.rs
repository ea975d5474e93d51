//! What a comparison has found.

use std::fmt;
use std::time::Duration;

use model::Timestamp;
use model::time::format_time;

use crate::transfer::TransferError;

/// The section for the stored samples.
pub(super) const METRICS: &str = "metrics";
/// The findings of one section that are printed.
const FINDINGS_MAX: usize = 50;
const FINDING_CHARS_MAX: usize = 1000;

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// Neither server has anything, or both refuse the query.
    Empty,
    Same,
    /// Only the times of scrapes and evaluations make the difference.
    ScrapeTimes,
    /// The check could not be made, for this reason.
    Unknown(String),
    Different(String),
}

#[derive(Debug, Default)]
struct SectionReport {
    name: &'static str,
    same: usize,
    scrape_times: usize,
    empty: usize,
    unknown: usize,
    different: usize,
    /// The time that each server took for the queries.
    times: [Duration; 2],
    findings: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Report {
    servers: [String; 2],
    sections: Vec<SectionReport>,
    /// The time from which each server has made its own scrapes.
    pub(super) separate_ms: Option<Timestamp>,
    /// What a server does not offer.
    pub(super) notes: Vec<String>,
}

impl Report {
    pub(super) fn new(servers: [String; 2]) -> Self {
        Self { servers, sections: Vec::new(), separate_ms: None, notes: Vec::new() }
    }

    fn section(&mut self, name: &'static str) -> &mut SectionReport {
        let position = self.sections.iter().position(|section| section.name == name).unwrap_or(self.sections.len());
        if position == self.sections.len() {
            self.sections.push(SectionReport { name, ..SectionReport::default() });
        }
        &mut self.sections[position]
    }

    pub(super) fn times_of(&mut self, section: &'static str) -> &mut [Duration; 2] {
        &mut self.section(section).times
    }

    pub(super) fn record(&mut self, section: &'static str, subject: &str, outcome: &Outcome) {
        let section = self.section(section);
        let (count, finding) = match outcome {
            Outcome::Empty => (&mut section.empty, None),
            Outcome::Same => (&mut section.same, None),
            Outcome::ScrapeTimes => (&mut section.scrape_times, None),
            Outcome::Unknown(cause) => (&mut section.unknown, Some(format!("NOT COMPARED {subject}: {cause}"))),
            Outcome::Different(how) => (&mut section.different, Some(format!("DIFFERENT {subject}: {how}"))),
        };
        *count += 1;
        // Labels and queries must not change the terminal.
        let printable = |text: String| text.chars().take(FINDING_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect();
        let is_listed = *count <= FINDINGS_MAX;
        section.findings.extend(finding.filter(|_| is_listed).map(printable));
    }

    /// Returns whether every check could be made, unless one has found a difference, or there were no samples to compare.
    pub(super) fn conclusion(&self) -> Result<bool, TransferError> {
        if self.sections.iter().any(|section| section.different > 0) {
            return Err(TransferError::Different);
        }
        if !self.sections.iter().any(|section| section.name == METRICS && section.same + section.scrape_times + section.unknown > 0) {
            return Err(TransferError::NothingCompared);
        }
        Ok(self.sections.iter().all(|section| section.unknown == 0))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for section in &self.sections {
            section.findings.iter().try_for_each(|finding| writeln!(f, "{finding}"))?;
            let omitted = section.unknown + section.different - section.findings.len();
            if omitted > 0 {
                writeln!(f, "... and {omitted} more in {}", section.name)?;
            }
        }
        writeln!(f, "first:  {}\nsecond: {}", self.servers[0], self.servers[1])?;
        self.notes.iter().try_for_each(|note| writeln!(f, "{note}"))?;
        match self.separate_ms {
            Some(ms) => writeln!(f, "The servers scrape separately. Samples before {} must be identical.", format_time(ms))?,
            None => writeln!(f, "The servers show no separate scrapes, so all samples must be identical.")?,
        }
        writeln!(f, "\nCHECK          SAME  SCRAPE TIMES  DIFFERENT  EMPTY  NOT COMPARED    FIRST   SECOND")?;
        for SectionReport { name, same, scrape_times, empty, unknown, different, times, .. } in &self.sections {
            let [first, second] = times.map(|time| if time.is_zero() { "-".to_owned() } else { format!("{:.2}s", time.as_secs_f64()) });
            writeln!(f, "{name:13} {same:5}  {scrape_times:12}  {different:9}  {empty:5}  {unknown:12}  {first:>7}  {second:>7}")?;
        }
        Ok(())
    }
}
