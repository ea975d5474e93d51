//! The read-back check. A range selector must return every acknowledged sample bit for bit, and no sample that was never sent.

use crate::client::{ClientArgs, parse_url};
use crate::data::{Cursor, Data, DataArgs, Series};
use crate::error::Error;
use clap::Args;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashSet};
use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

#[derive(Args)]
pub(crate) struct VerifyArgs {
    #[command(flatten)]
    data: DataArgs,
    /// Base URL of the API, including /api/v1
    #[arg(long, value_parser = parse_url)]
    url: String,
    /// Check only every Nth series
    #[arg(long, default_value = "1")]
    every: NonZeroUsize,
    /// Require only the samples that this file from `write --acks` lists
    #[arg(long)]
    acks: Option<PathBuf>,
    #[command(flatten)]
    client: ClientArgs,
}

/// A line of the file that `write --acks` writes.
struct Ack {
    step: u32,
    series: Range<usize>,
}

/// Numbers of samples.
#[derive(Default, Serialize)]
struct Report {
    samples_ok: u64,
    /// Acknowledged, but not returned.
    missing: u64,
    /// Returned with another value, or more than once.
    wrong: u64,
    /// Returned, but never sent.
    phantom: u64,
    /// A description of the first problem.
    first: Option<String>,
}

pub(crate) async fn run(args: VerifyArgs) -> Result<ExitCode, Error> {
    let data = Data::load(&args.data)?;
    let acks = args.acks.as_deref().map(read_acks).transpose()?;
    let client = args.client.builder().build()?;
    let end = data.args.start + i64::from(data.args.steps) * i64::from(data.args.interval) + 1;
    let range_s = end - data.args.start + 1;
    let mut report = Report::default();
    for (index, series) in data.series.iter().enumerate().step_by(args.every.get()) {
        let matchers: Vec<_> = series.labels.iter().map(|(name, value)| format!("{name}={}", json!(value))).collect();
        let form = [("query", format!("{{{}}}[{range_s}s]", matchers.join(","))), ("time", end.to_string())];
        let response: Value = client.post(format!("{}/query", args.url)).form(&form).send().await?.json().await?;
        if let Some(error) = response["error"].as_str() {
            report.note(series, &format!("the query failed: {error}"));
        }
        let acked_steps: Option<HashSet<u32>> =
            acks.as_ref().map(|acks| acks.iter().filter(|ack| ack.series.contains(&index)).map(|ack| ack.step).collect());
        report.check(&data, series, returned_samples(&response), |step| acked_steps.as_ref().is_none_or(|steps| steps.contains(&step)));
    }
    crate::print(&json!(report))?;
    Ok(ExitCode::from(u8::from(report.missing + report.wrong + report.phantom > 0)))
}

impl Report {
    /// Compares the samples that the server returned for `series` with the generated ones.
    fn check(&mut self, data: &Data, series: &Series, samples: Vec<(i64, f64)>, is_acked: impl Fn(u32) -> bool) {
        let mut returned = BTreeMap::new();
        for (time, value) in samples {
            if returned.insert(time, value).is_some() {
                self.wrong += 1;
                self.note(series, &format!("more than one sample at {time}"));
            }
        }
        let mut cursor = Cursor::default();
        for step in 0..data.args.steps {
            let Some((time, expected)) = data.next_sample(series, &mut cursor) else { continue };
            match returned.remove(&time) {
                Some(value) if value.to_bits() == expected.to_bits() => self.samples_ok += 1,
                Some(value) => {
                    self.wrong += 1;
                    self.note(series, &format!("{value} instead of {expected} at {time}"));
                }
                None if is_acked(step) => {
                    self.missing += 1;
                    self.note(series, &format!("missing {expected} at {time}"));
                }
                None => {}
            }
        }
        self.phantom += returned.len() as u64;
        if let Some((time, value)) = returned.first_key_value() {
            self.note(series, &format!("phantom {value} at {time}"));
        }
    }

    fn note(&mut self, series: &Series, problem: &str) {
        self.first.get_or_insert_with(|| format!("{:?}: {problem}", series.labels));
    }
}

/// Returns the timestamps in milliseconds and the values of all series in a query response.
fn returned_samples(response: &Value) -> Vec<(i64, f64)> {
    let series = response["data"]["result"].as_array().into_iter().flatten();
    let pairs = series.filter_map(|series| series["values"].as_array()).flatten();
    let parse = |pair: &Value| {
        let time_ms = (pair[0].as_f64().unwrap_or(0.0) * 1000.0).round() as i64;
        (time_ms, pair[1].as_str().and_then(|value| value.parse().ok()).unwrap_or(f64::NAN))
    };
    pairs.map(parse).collect()
}

fn read_acks(path: &Path) -> Result<Vec<Ack>, Error> {
    let parse = |line: &str| {
        let mut fields = line.split(' ');
        Some(Ack { step: fields.next()?.parse().ok()?, series: fields.next()?.parse().ok()?..fields.next()?.parse().ok()? })
    };
    let text = std::fs::read_to_string(path).map_err(Error::file(path))?;
    let invalid = |line| Error::Syntax { path: path.to_owned(), line, expected: "STEP FIRST END" };
    text.lines().zip(1..).map(|(line, number)| parse(line).ok_or_else(|| invalid(number))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::tests::{data, samples};

    /// Returns the counts of correct, missing, wrong and phantom samples after `change` to five samples, of which four were acknowledged.
    fn counts(change: fn(&mut Vec<(i64, f64)>)) -> [u64; 4] {
        let data = data(5, 0.0);
        let mut returned = samples(&data, &data.series[0]);
        change(&mut returned);
        let values: Vec<_> = returned.iter().map(|(time, value)| json!([*time as f64 / 1000.0, value.to_string()])).collect();
        let response = json!({"data": {"result": [{"values": values}]}});

        let mut report = Report::default();
        report.check(&data, &data.series[0], returned_samples(&response), |step| step < 4);
        assert_eq!(report.first.is_some(), report.missing + report.wrong + report.phantom > 0);
        [report.samples_ok, report.missing, report.wrong, report.phantom]
    }

    #[test]
    fn only_acknowledged_samples_are_required() {
        assert_eq!(counts(|_| {}), [5, 0, 0, 0]);
        assert_eq!(counts(|samples| samples.truncate(4)), [4, 0, 0, 0]);
        assert_eq!(counts(|samples| samples.truncate(3)), [3, 1, 0, 0]);
    }

    #[test]
    fn changed_duplicated_and_shifted_samples_are_found() {
        assert_eq!(counts(|samples| samples[4].1 = samples[4].1.next_up()), [4, 0, 1, 0]);
        assert_eq!(counts(|samples| samples.push(samples[0])), [5, 0, 1, 0]);
        assert_eq!(counts(|samples| samples[1].0 += 1), [4, 1, 0, 1]);
    }
}
