use std::sync::{Arc, Mutex};

use clap::Parser;
use model::Labels;
use model::sample::{NORMAL_NAN_BITS, STALE_NAN_BITS, stale_nan};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::runtime::Runtime;

use crate::import::{ImportArgs, import};
use crate::transfer::mock::{Content, Listing, Mock, content, floats, generator, runtime};
use crate::transfer::{DAY_MS, Progress};

const START_MS: i64 = 20_000 * DAY_MS;

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    args: ImportArgs,
}

/// One mock as the source and the destination, which accepts `days` from [`START_MS`].
struct Setup {
    url: String,
    mock: Arc<Mutex<Mock>>,
    state: TempDir,
    runtime: Runtime,
}

impl Setup {
    fn new(days: i64, mock: Mock) -> Self {
        let runtime = runtime();
        let (url, mock) = Mock { accepted: Some(START_MS..=START_MS + days * DAY_MS - 1), ..mock }.serve(&runtime);
        Self { url, mock, state: tempfile::tempdir().unwrap(), runtime }
    }

    /// Returns whether the import is complete, and its JSON.
    fn import(&self, flags: &[&str]) -> Result<(bool, Value), String> {
        let fixed = ["import", &self.url, "--url", &self.url, "--state-dir", self.state.path().to_str().unwrap()];
        let args = Command::parse_from(fixed.iter().chain(flags)).args;
        let outcome = import(&args, &self.runtime, &Progress::new()).map_err(|error| error.to_string())?;
        Ok((outcome.summary.is_complete(), json!(outcome)))
    }

    fn imported(&self) -> Content {
        self.mock.lock().unwrap().imported.clone()
    }
}

const FROM_START: &str = "--start=1728000000";
const QUERIES: [&str; 2] = ["--query-api", FROM_START];

fn named(name: &str, instance: &str) -> Labels {
    Labels::from_pairs([("__name__", name), ("instance", instance)])
}

fn generated(below: &mut impl FnMut(usize) -> usize) -> Mock {
    let values = [-0.0, 0.1, 5e-324, f64::MAX, f64::INFINITY, f64::NEG_INFINITY, f64::from_bits(NORMAL_NAN_BITS), stale_nan()];
    let texts = ["a", "ab", "a.b", "ü😀", "\"\\\n", "b|c", "^"];
    let mut mock = Mock {
        is_closed: below(2) == 0,
        has_remote_read: below(2) == 0,
        samples_max: [None, Some(8), Some(30)][below(3)],
        series_max: [None, Some(3)][below(2)],
        range_max_ms: [None, None, Some(DAY_MS / 3)][below(3)],
        listing: [Listing::Complete, Listing::Truncated, Listing::Empty, Listing::IgnoresTime, Listing::RefusesSelectors][below(5)],
        throttled: (below(8) == 0).then(|| 5 + below(10)),
        ..Mock::default()
    };
    for _ in 0..10 {
        // Pieces are cut at these times.
        let mut times: Vec<i64> = (0..=below(12)).map(|_| START_MS + below(17) as i64 * DAY_MS / 8 + [-1, 0, 1, 999][below(4)]).collect();
        times.sort_unstable();
        times.dedup();
        let labels = [("__name__", ["m", "m_total", "ü.m"][below(3)]), ("instance", texts[below(7)]), ("x y", ["", "1"][below(2)])];
        mock.series.insert(Labels::from_pairs(labels), floats(times.into_iter().map(|time_ms| (time_ms, values[below(8)]))));
    }
    mock
}

#[test]
fn every_sample_arrives_once_and_exactly_whatever_the_limits_and_the_lists_of_the_source_are() {
    for seed in 0..60 {
        let mock = generated(&mut generator(seed));
        let (mut expected, by_remote_read) = (content(&mock.series), mock.has_remote_read);
        expected.retain(|(_, time_ms), bits| {
            (START_MS..START_MS + 2 * DAY_MS).contains(time_ms) && (by_remote_read || *bits != STALE_NAN_BITS)
        });
        let setup = Setup::new(2, mock);
        let overlapping = ["--match=m", "--match={__name__=~'m.*|ü.*'}"];
        let flags = [&QUERIES[usize::from(by_remote_read)..], &overlapping[..2 * usize::from(seed % 3 == 0)]].concat();
        let (is_complete, summary) = setup.import(&flags).unwrap_or_else(|error| panic!("{seed}: {error}"));
        assert!(is_complete && summary["present"] == 0, "{seed}: {summary}");
        assert_eq!(setup.imported(), expected, "{seed}");
    }
}

fn three_metrics() -> Mock {
    let series = ["a", "b", "c"].into_iter().flat_map(|name| ["1", "2"].map(|instance| named(name, instance)));
    Mock { series: series.map(|labels| (labels, floats([(START_MS + 5, 1.0), (START_MS + DAY_MS, 2.0)]))).collect(), ..Mock::default() }
}

#[test]
fn an_import_is_incomplete_after_a_warning_a_short_answer_a_lost_histogram_or_expired_samples() {
    let cause = |mock: Mock, flags: &[&str]| {
        let (is_complete, summary) = Setup::new(2, mock).import(flags).unwrap();
        assert!(!is_complete, "{summary}");
        (summary["leftBehind"][0]["cause"].clone(), summary["refused"].clone(), summary["stored"].clone())
    };
    assert_eq!(cause(Mock { warned: Some("b"), ..three_metrics() }, &QUERIES), (json!("source_warning"), json!({}), json!(12)));
    for (listing, has_remote_read) in [(Listing::Complete, false), (Listing::Truncated, false), (Listing::Complete, true)] {
        let mock = Mock { cut: Some("b"), listing, has_remote_read, ..three_metrics() };
        assert_eq!(cause(mock, &QUERIES[usize::from(has_remote_read)..]), (json!("count_mismatch"), json!({}), json!(10)));
    }
    let mut mock = three_metrics();
    mock.series.entry(named("h", "1")).or_default().histograms.push((START_MS, model::FloatHistogram::default()));
    assert_eq!(cause(mock, &QUERIES), (Value::Null, json!({"histogram_not_rebuilt": 1}), json!(12)));
    let mut mock = three_metrics();
    mock.series.insert(named("old", "1"), floats([(START_MS - 400 * DAY_MS, 1.0)]));
    assert_eq!(cause(mock, &["--query-api"]), (json!("retention"), json!({}), json!(12)));
}

#[test]
fn what_cannot_be_read_fails_soon_and_queries_are_never_a_fallback() {
    let setup = Setup::new(2, Mock { samples_max: Some(0), ..three_metrics() });
    let error = setup.import(&QUERIES).unwrap_err();
    assert!(error.contains("too many samples") && error.contains("refuses even the instant 2024-10-0"), "{error}");
    assert!(setup.mock.lock().unwrap().requests < 600);
    assert!(setup.import(&[]).unwrap_err().contains("--query-api"));
    assert!(setup.imported().is_empty());
}

#[test]
fn a_missing_or_mistyped_tenant_is_no_success_and_an_empty_range_is() {
    let setup = Setup::new(2, Mock { has_remote_read: true, ..Mock::default() });
    for protocol in [&[][..], &["--query-api"]] {
        assert!(setup.import(protocol).unwrap_err().contains("has returned no samples"));
        assert!(setup.import(&[protocol, &[FROM_START]].concat()).unwrap().0);
    }
    let guarded = Mock { required_headers: vec![("x-scope-orgid", "a")], ..Mock::default() }.serve(&setup.runtime).0;
    assert!(setup.import(&[&guarded]).unwrap_err().contains("--source-header 'X-Scope-OrgID"));
}

#[test]
fn an_import_resumes_at_a_metric_with_another_list_and_remembers_its_warnings() {
    let mut mock = Mock { warned: Some("a"), forbidden: Some("c"), ..three_metrics() };
    // These fill more than one request.
    mock.series.extend((0..3).map(|number| (named("a", &format!("{number}{}", "x".repeat(800_000))), floats([(START_MS, 0.5)]))));
    let (expected, setup) = (content(&mock.series), Setup::new(2, mock));
    let flags = [&QUERIES[..], &["--concurrency=1"]].concat();
    assert!(setup.import(&flags).unwrap_err().contains("403"));
    let mut mock = setup.mock.lock().unwrap();
    (mock.warned, mock.forbidden, mock.listing, mock.billed) = (None, None, Listing::Truncated, 0);
    drop(mock);
    let (is_complete, summary) = setup.import(&flags).unwrap();
    assert!(!is_complete && summary["leftBehind"][0]["cause"] == "source_warning", "{summary}");
    assert_eq!([&summary["stored"], &summary["present"]], [&json!(15), &json!(0)]);
    assert!(setup.imported() == expected);
    // Ten samples were left, and the four that are not listed are queried once more.
    assert_eq!(setup.mock.lock().unwrap().billed, 2 * 10 + 4);
}

#[test]
fn a_dry_run_estimates_the_bill_from_a_small_part() {
    let samples = || floats((0..8 * 288).map(|step| (START_MS + step * 300_000 + 7, 1.0)));
    let series = (0..12).map(|number| (named(&format!("m{}", number % 5), &number.to_string()), samples())).collect();
    let setup = Setup::new(8, Mock { series, ..Mock::default() });
    let (_, plan) = setup.import(&[&QUERIES[..], &["--dry-run"]].concat()).unwrap();
    let for_estimate = std::mem::take(&mut setup.mock.lock().unwrap().billed);
    assert!(setup.imported().is_empty() && plan["dryRun"][0]["estimatedSamples"] == 12 * 8 * 288, "{plan}");
    setup.import(&QUERIES).unwrap();
    let billed = setup.mock.lock().unwrap().billed;
    assert!(plan["dryRun"][0]["estimatedQueriedSamples"] == billed && for_estimate * 100 < billed, "{plan} {billed} {for_estimate}");
}
