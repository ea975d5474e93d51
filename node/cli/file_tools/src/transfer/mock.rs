//! A server with the limits and the faults of Prometheus, Cortex and AMP. It also accepts imports.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use exchange::chunk::Samples;
use model::sample::is_stale;
use model::time::parse_time;
use model::{Labels, MatchOp, Matcher, Sample};
use prost::Message;
use proto::remote_read as wire;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::TimeRange;

/// The bits of each float, by series and time.
pub(crate) type Content = BTreeMap<(Labels, i64), u64>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Listing {
    #[default]
    Complete,
    /// Only every other metric.
    Truncated,
    /// No metric at all.
    Empty,
    IgnoresTime,
    RefusesSelectors,
    /// Also the series that have the newest samples, as in Cortex.
    AddsPresent,
}

#[derive(Debug, Default)]
pub(crate) struct Mock {
    pub(crate) series: BTreeMap<Labels, Samples>,
    /// Whether a range selector includes its start, as before Prometheus 3.
    pub(crate) is_closed: bool,
    pub(crate) has_remote_read: bool,
    pub(crate) samples_max: Option<usize>,
    pub(crate) series_max: Option<usize>,
    pub(crate) range_max_ms: Option<i64>,
    pub(crate) listing: Listing,
    /// The number of the request that is throttled.
    pub(crate) throttled: Option<usize>,
    /// The metric whose answers have a warning, that whose answers lack a series, and the metric or endpoint that is forbidden.
    pub(crate) warned: Option<&'static str>,
    pub(crate) cut: Option<&'static str>,
    pub(crate) forbidden: Option<&'static str>,
    pub(crate) required_headers: Vec<(&'static str, &'static str)>,
    pub(crate) rules: Option<Value>,
    /// What it reports to an import as its time and as the start of its retention.
    pub(crate) accepted: Option<TimeRange>,
    pub(crate) requests: usize,
    /// The samples that its queries have processed.
    pub(crate) billed: usize,
    pub(crate) imported: Content,
}

pub(crate) fn runtime() -> Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
}

pub(crate) fn floats(samples: impl IntoIterator<Item = (i64, f64)>) -> Samples {
    Samples { floats: samples.into_iter().map(|(timestamp_ms, value)| Sample { timestamp_ms, value }).collect(), histograms: Vec::new() }
}

pub(crate) fn content<'a>(all: impl IntoIterator<Item = (&'a Labels, &'a Samples)>) -> Content {
    let mut content = Content::new();
    for (labels, samples) in all {
        content.extend(samples.floats.iter().map(|one| ((labels.clone(), one.timestamp_ms), one.value.to_bits())));
    }
    content
}

/// Returns a seeded generator of numbers below its argument.
pub(crate) fn generator(seed: u64) -> impl FnMut(usize) -> usize {
    let mut calls = 0u64;
    move |bound| {
        calls += 1;
        xxhash_rust::xxh3::xxh3_64_with_seed(&calls.to_le_bytes(), seed) as usize % bound
    }
}

/// Returns a series as the query API prints it.
pub(crate) fn printed(labels: &Labels, samples: &Samples) -> Value {
    let text = |value: f64| format!("{value:e}").replace("-inf", "-Inf").replace("inf", "+Inf");
    let values: Vec<_> = samples.floats.iter().map(|one| json!([one.timestamp_ms as f64 / 1e3, text(one.value)])).collect();
    let histogram = |(time_ms, histogram): &(i64, model::FloatHistogram)| {
        let mut out = Vec::new();
        histogram.write_json(&mut out);
        json!([*time_ms as f64 / 1e3, serde_json::from_slice::<Value>(&out).unwrap()])
    };
    json!({"metric": as_map(labels), "values": values, "histograms": samples.histograms.iter().map(histogram).collect::<Vec<_>>()})
}

fn as_map(labels: &Labels) -> BTreeMap<&str, &str> {
    labels.iter().collect()
}

type Refusal = (u16, &'static str);
type Form = BTreeMap<String, String>;

impl Mock {
    /// Returns its URL, and its state.
    pub(crate) fn serve(self, runtime: &Runtime) -> (String, Arc<Mutex<Self>>) {
        let state = Arc::new(Mutex::new(self));
        let shared = Arc::clone(&state);
        let answer = move |uri: Uri, headers: HeaderMap, body: Bytes| async move {
            shared.lock().unwrap().answer(&uri, &headers, &body).unwrap_or_else(|(status, message)| {
                (StatusCode::from_u16(status).unwrap(), [("retry-after", "0")], json!({"error": message}).to_string()).into_response()
            })
        };
        let router = axum::Router::new().fallback(answer).layer(axum::extract::DefaultBodyLimit::disable());
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        runtime.spawn(async move { axum::serve(tokio::net::TcpListener::from_std(listener).unwrap(), router).await });
        (url, state)
    }

    fn answer(&mut self, uri: &Uri, headers: &HeaderMap, body: &[u8]) -> Result<Response, Refusal> {
        self.requests += 1;
        if self.throttled == Some(self.requests) {
            return Err((429, "Rate exceeded"));
        }
        if self.required_headers.iter().any(|(name, value)| headers.get(*name).is_none_or(|given| given != value)) {
            return Err((401, "no org id"));
        }
        let form = || url::form_urlencoded::parse(uri.query().map_or(body, str::as_bytes)).into_owned().collect::<Form>();
        let data = match uri.path().trim_start_matches("/api/v1/") {
            "read" if self.has_remote_read => return self.remote_read(body).map_err(|(_, message)| (400, message)),
            "query" => return Ok(self.query(&form())?.to_string().into_response()),
            "rules" => self.rules.clone().ok_or((404, "not found"))?,
            "targets" if self.forbidden == Some("targets") => return Err((403, "forbidden")),
            "import/status" => json!({
                "nowMs": self.accepted.as_ref().unwrap().end(), "oldestMs": self.accepted.as_ref().unwrap().start(), "retentionMs": 1,
                "retentionRules": [], "haDeduplication": false, "forwards": false,
            }),
            "import/chunks" => self.import(body),
            path if path == "series" || path.starts_with("label") => self.list(path, &form())?,
            _ => return Err((404, "not found")),
        };
        Ok(json!({"data": data}).to_string().into_response())
    }

    fn matching(&self, matchers: &[Matcher], range: &TimeRange) -> Vec<(Labels, Samples)> {
        let selected = self.series.iter().filter(|(labels, _)| matchers.iter().all(|matcher| matcher.matches_labels(labels)));
        let mut found: Vec<_> = selected.map(|(labels, samples)| (labels.clone(), samples.clone())).collect();
        found.iter_mut().for_each(|(_, samples)| samples.retain(|time_ms| range.contains(&time_ms)));
        found.retain(|(_, samples)| !samples.is_empty());
        found
    }

    fn check_length(&self, range: &TimeRange) -> Result<(), Refusal> {
        let is_too_long = self.range_max_ms.is_some_and(|max_ms| range.end() - range.start() > max_ms);
        if is_too_long { Err((400, "the query time range exceeds the limit (query length: 24h, limit: 1h)")) } else { Ok(()) }
    }

    fn select(&self, matchers: &[Matcher], range: &TimeRange) -> Result<Vec<(Labels, Samples)>, Refusal> {
        self.check_length(range)?;
        let found = self.matching(matchers, range);
        if found.iter().any(|(labels, _)| Some(labels.metric_name()) == self.forbidden) {
            Err((403, "forbidden"))
        } else if self.series_max.is_some_and(|max| found.len() > max) {
            Err((422, "expanding series: the query hit the max number of series limit (limit: 1 series)"))
        } else {
            Ok(found)
        }
    }

    /// Applies what affects only raw samples.
    fn returned(&self, mut found: Vec<(Labels, Samples)>) -> Result<Vec<(Labels, Samples)>, Refusal> {
        if self.samples_max.is_some_and(|max| found.iter().map(|(_, samples)| samples.len()).sum::<usize>() > max) {
            return Err((422, "query processing would load too many samples into memory in query execution"));
        }
        found.pop_if(|(labels, _)| Some(labels.metric_name()) == self.cut);
        Ok(found)
    }

    /// Knows range selectors, their count, and the sum of their last values.
    fn query(&mut self, form: &Form) -> Result<Value, Refusal> {
        let (query, end_ms) = (&form["query"], parse_time(&form["time"]).unwrap());
        let Some((head, length)) = query.rsplit_once('[') else { return Ok(json!({"data": {"resultType": "vector", "result": []}})) };
        let selector = head.trim_start_matches("count_over_time(").trim_start_matches("sum(last_over_time(");
        let length_ms = model::time::parse_duration(length.trim_end_matches([']', ')'])).unwrap();
        let range = end_ms - length_ms + i64::from(!self.is_closed)..=end_ms;
        let mut found = self.select(&promql::parse_selector(selector).unwrap(), &range)?;
        found.iter_mut().for_each(|(_, samples)| samples.floats.retain(|sample| !is_stale(sample.value)));
        found.retain(|(_, samples)| !samples.is_empty());
        self.billed += found.iter().map(|(_, samples)| samples.len()).sum::<usize>();
        let warnings = Vec::from_iter(found.iter().any(|(labels, _)| Some(labels.metric_name()) == self.warned).then_some("partial data"));
        let element = |labels: &Labels, value: f64| json!({"metric": as_map(labels), "value": [end_ms as f64 / 1e3, value.to_string()]});
        let result: Vec<Value> = if query.starts_with("count") {
            let counts: BTreeMap<_, _> =
                found.iter().map(|(labels, all)| (labels.filtered(|name| name != "__name__"), all.len())).collect();
            if counts.len() < found.len() {
                return Err((422, "vector cannot contain metrics with the same labelset"));
            }
            counts.iter().map(|(labels, count)| element(labels, *count as f64)).collect()
        } else if query.starts_with("sum") {
            let last = found.iter().filter_map(|(_, samples)| Some(samples.floats.last()?.value));
            Vec::from_iter(last.reduce(|sum, value| sum + value).map(|sum| element(&Labels::empty(), sum)))
        } else {
            self.returned(found)?.iter().map(|(labels, samples)| printed(labels, samples)).collect()
        };
        Ok(json!({"data": {"resultType": "vector", "result": result}, "warnings": warnings}))
    }

    fn remote_read(&self, body: &[u8]) -> Result<Response, Refusal> {
        let request = wire::ReadRequest::decode(&snap::raw::Decoder::new().decompress_vec(body).unwrap()[..]).unwrap();
        let query = &request.queries[0];
        let operators = [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex];
        let matcher = |one: &wire::LabelMatcher| Matcher::new(&one.name, operators[one.r#type as usize], &one.value).unwrap();
        let found =
            self.select(&query.matchers.iter().map(matcher).collect::<Vec<_>>(), &(query.start_timestamp_ms..=query.end_timestamp_ms))?;
        let series = |(labels, samples): (Labels, Samples)| wire::TimeSeries {
            labels: labels.iter().map(|(name, value)| wire::Label { name: name.to_owned(), value: value.to_owned() }).collect(),
            samples: samples.floats.iter().map(|one| wire::Sample { value: Some(one.value), timestamp: one.timestamp_ms }).collect(),
            histograms: samples.histograms.iter().map(|(time_ms, histogram)| proto::histogram::to_wire(*time_ms, histogram)).collect(),
        };
        let results = vec![wire::QueryResult { timeseries: self.returned(found)?.into_iter().map(series).collect() }];
        let message = snap::raw::Encoder::new().compress_vec(&wire::ReadResponse { results }.encode_to_vec()).unwrap();
        Ok(([("content-type", "application/x-protobuf")], message).into_response())
    }

    fn list(&self, path: &str, form: &Form) -> Result<Value, Refusal> {
        let matchers = form.get("match[]").map(|selector| promql::parse_selector(selector).unwrap()).unwrap_or_default();
        let range = match self.listing {
            Listing::RefusesSelectors if !matchers.is_empty() => return Err((422, "exceeded series limit")),
            Listing::IgnoresTime => i64::MIN..=i64::MAX,
            _ => parse_time(&form["start"]).unwrap()..=parse_time(&form["end"]).unwrap(),
        };
        if self.listing == Listing::Complete {
            self.check_length(&range)?;
        }
        let mut found = self.matching(&matchers, &range);
        if self.listing == Listing::AddsPresent {
            let newest_ms = self.series.values().filter_map(|samples| Some(samples.floats.last()?.timestamp_ms)).max().unwrap();
            found.extend(self.matching(&matchers, &(newest_ms..=newest_ms)));
        }
        let pairs = found.iter().flat_map(|(labels, _)| labels.iter());
        Ok(match path.split('/').nth(1) {
            Some("__name__") if self.listing == Listing::Empty && matchers.is_empty() => Value::Null,
            Some(wanted) => {
                let values: BTreeSet<&str> = pairs.filter(|(name, _)| *name == wanted).map(|(_, value)| value).collect();
                values.into_iter().step_by(1 + usize::from(self.listing == Listing::Truncated && matchers.is_empty())).collect()
            }
            None if path == "labels" => pairs.map(|(name, _)| name).collect::<BTreeSet<_>>().into_iter().collect(),
            None => found.iter().map(|(labels, _)| json!(as_map(labels))).collect(),
        })
    }

    fn import(&mut self, body: &[u8]) -> Value {
        let (before, mut received) = (self.imported.len(), 0);
        for series in exchange::frame::frames(body).flat_map(|frame| frame.unwrap().series()).map(Result::unwrap) {
            let mut samples = Samples::default();
            series.chunks.iter().for_each(|chunk| chunk.decode(&mut samples).unwrap());
            received += samples.floats.len();
            self.imported.extend(content([(&Labels::from_pairs(series.labels), &samples)]));
        }
        let stored = self.imported.len() - before;
        json!({"stored": stored, "present": received - stored, "conflicting": 0, "dropped": 0, "refused": {}, "examples": {}})
    }
}
