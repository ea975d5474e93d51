//! Summaries, parameters and responses of the Prometheus API.

use crate::routes::{Endpoint, PrometheusEndpoint, ReadEndpoint};
use serde_json::{Value, json};

/// A parameter of the query string or of a form.
#[derive(Debug)]
pub(super) struct Parameter {
    pub(super) name: &'static str,
    pub(super) is_required: bool,
    pub(super) help: &'static str,
}

/// What the document says about an endpoint beyond its row in the route table.
#[derive(Debug)]
pub(super) struct Details {
    pub(super) summary: &'static str,
    /// Groups of parameters.
    pub(super) parameters: &'static [&'static [Parameter]],
    pub(super) takes_protobuf: bool,
    returns: Returns,
}

#[derive(Clone, Copy, Debug)]
enum Returns {
    Envelope,
    /// Status 204, or an error in plain text.
    Nothing,
    /// One of these media types, or an error in plain text.
    Media(&'static [&'static str]),
}

const fn required(name: &'static str, help: &'static str) -> Parameter {
    Parameter { name, is_required: true, help }
}

const fn optional(name: &'static str, help: &'static str) -> Parameter {
    Parameter { name, is_required: false, help }
}

const QUERY: &[Parameter] = &[required("query", "PromQL expression.")];
const TIME: &[Parameter] = &[optional("time", "Evaluation time, as RFC 3339 or Unix seconds. Default: now.")];
const STEPS: &[Parameter] = &[
    required("start", "First evaluation time, as RFC 3339 or Unix seconds."),
    required("end", "Last evaluation time, as RFC 3339 or Unix seconds."),
    required("step", "Distance between evaluation times, as a duration or seconds."),
];
const EVALUATION: &[Parameter] = &[
    optional("timeout", "Evaluation timeout, at most --query.timeout."),
    optional("lookback_delta", "Maximum age of the sample that an instant selector returns."),
    optional("stats", "`true` or `all` adds query statistics."),
    optional("explain", "`analyze` adds the plan and statistics per shard."),
    optional("nocache", "`1` bypasses the result cache."),
    optional("partial_response", "`auto` reads the remaining replicas of shards without a majority. `true` also omits shards that fail."),
    optional("max_samples_processed_warning_threshold", "Number of processed samples above which the response has a warning."),
    optional("max_samples_processed_error_threshold", "Number of processed samples above which the query fails."),
];
const INTERVAL: &[Parameter] =
    &[optional("start", "Start of the time range, as RFC 3339 or Unix seconds."), optional("end", "End of the time range, inclusive.")];
const SELECTORS: &[Parameter] = &[required("match[]", "Series selectors.")];
const FILTERS: &[Parameter] = &[optional("match[]", "Series selectors.")];
const STALE: &[Parameter] = &[optional("partial_response", "`true` or `auto` reads the remaining replicas of shards without a majority.")];
const LIMIT: &[Parameter] = &[optional("limit", "Maximum number of results.")];
const METRIC: &[Parameter] = &[optional("metric", "Metric name. Default: all metrics.")];
const COST: &[Parameter] = &[
    optional("limit", "Maximum number of metrics. `0` lists all. Default: 100."),
    optional("match", "Regular expression for the whole metric name."),
    optional("state", "`used`, `unused` or `unknown`."),
];
const NAME_FILTERS: &[Parameter] = &[
    optional("le", "Maximum number of queries of a metric."),
    optional("match_pattern", "Regular expression that a part of the metric name must match."),
];
const TARGETS: &[Parameter] = &[
    optional("state", "`active`, `dropped` or `any`. Default: any."),
    optional("scrapePool", "Name of a scrape pool. Default: all pools."),
    optional("health", "`up`, `down` or `unknown`."),
    optional("search", "Words that must all occur in the pool, URL, labels, node or errors of a target."),
    optional("limitPerPool", "Maximum number of active and of dropped targets per pool, unhealthy ones first. `0` returns only counts."),
];
const TARGET_SELECTOR: &[Parameter] = &[optional("match_target", "Selector for the labels of targets. Default: all targets.")];
const DISCOVERED: &[Parameter] =
    &[required("scrapePool", "Name of a scrape pool."), required("labels", "Discovered labels of a target, as a JSON object.")];

pub(super) fn of(endpoint: Endpoint) -> Option<Details> {
    use PrometheusEndpoint as P;
    let api = |summary, parameters| Details { summary, parameters, takes_protobuf: false, returns: Returns::Envelope };
    Some(match endpoint {
        Endpoint::Prometheus(P::Query) => api("Evaluate an instant query", &[QUERY, TIME, EVALUATION, LIMIT][..]),
        Endpoint::Prometheus(P::QueryRange) => api("Evaluate a range query", &[QUERY, STEPS, EVALUATION, LIMIT]),
        Endpoint::Prometheus(P::QueryExemplars) => api("List the exemplars of the series in a query", &[QUERY, INTERVAL, STALE]),
        Endpoint::Prometheus(P::Series) => api("List series", &[SELECTORS, INTERVAL, LIMIT, STALE]),
        Endpoint::Prometheus(P::Labels) => api("List label names", &[FILTERS, INTERVAL, LIMIT, STALE]),
        Endpoint::Prometheus(P::LabelValues) => api("List the values of a label", &[FILTERS, INTERVAL, LIMIT, STALE]),
        Endpoint::Prometheus(P::Metadata) => api("List metric metadata", &[METRIC, LIMIT, STALE]),
        Endpoint::Prometheus(P::FormatQuery) => api("Format a query", &[QUERY]),
        Endpoint::Prometheus(P::ParseQuery) => api("Parse a query into a syntax tree", &[QUERY]),
        Endpoint::Prometheus(P::TsdbStatus) => api("Show cardinality statistics", &[LIMIT]),
        Endpoint::ShowCostReport => api("Show the cost and the readers of each metric, with recommendations", &[COST]),
        Endpoint::Prometheus(P::MetricNamesStats) => {
            Details { returns: Returns::Media(&["application/json"]), ..api("Count the queries of each metric", &[NAME_FILTERS, LIMIT]) }
        }
        Endpoint::Prometheus(P::BuildInfo) => api("Show the version", &[]),
        Endpoint::Prometheus(P::Features) => api("List the supported features", &[]),
        Endpoint::Prometheus(P::DeleteSeries) => Details { returns: Returns::Nothing, ..api("Delete samples", &[SELECTORS, INTERVAL]) },
        Endpoint::RemoteWrite => Details { takes_protobuf: true, returns: Returns::Nothing, ..api("Write samples (remote write)", &[]) },
        Endpoint::Read(ReadEndpoint::RemoteRead) => Details {
            takes_protobuf: true,
            returns: Returns::Media(&["application/x-protobuf", "application/x-streamed-protobuf"]),
            ..api("Read raw samples (remote read)", &[])
        },
        Endpoint::Read(ReadEndpoint::Federate) => Details {
            returns: Returns::Media(&["text/plain", "application/vnd.google.protobuf"]),
            ..api("Expose the newest sample of each series", &[FILTERS])
        },
        Endpoint::Read(ReadEndpoint::Config) => api("Show the workspace's settings as a Prometheus configuration", &[]),
        Endpoint::Read(ReadEndpoint::Flags) => api("Show the settings that have a Prometheus flag", &[]),
        Endpoint::Read(ReadEndpoint::RuntimeInfo) => api("Show the start time and the retention", &[]),
        Endpoint::Read(ReadEndpoint::Targets) => api("List scrape targets", &[TARGETS]),
        Endpoint::Read(ReadEndpoint::TargetMetadata) => api("List the metric metadata of targets", &[TARGET_SELECTOR, METRIC, LIMIT]),
        Endpoint::Read(ReadEndpoint::RelabelSteps) => api("Show each relabeling step of a target", &[DISCOVERED]),
        Endpoint::Read(ReadEndpoint::ScrapePools) => api("List scrape pools", &[]),
        _ => return None,
    })
}

impl Parameter {
    pub(super) fn schema(&self) -> Value {
        match self.name {
            "match[]" => json!({"type": "array", "items": {"type": "string"}}),
            "limit" | "limitPerPool" => json!({"type": "integer"}),
            _ => json!({"type": "string"}),
        }
    }
}

impl Details {
    pub(super) fn responses(&self) -> Value {
        let error = json!({"description": "An error."});
        match self.returns {
            Returns::Envelope => {
                let content = json!({"application/json": {"schema": {"$ref": "#/components/schemas/Envelope"}}});
                json!({"200": {"description": "Success.", "content": content}, "default": {"description": "An error.", "content": content}})
            }
            Returns::Nothing => json!({"204": {"description": "Success."}, "default": error}),
            Returns::Media(types) => {
                let content: Value = types.iter().map(|media_type| (*media_type, json!({}))).collect();
                json!({"200": {"description": "Success.", "content": content}, "default": error})
            }
        }
    }
}

/// The JSON object around every result and error of the Prometheus API.
pub(super) fn envelope_schema() -> Value {
    let texts = json!({"type": "array", "items": {"type": "string"}});
    json!({
        "type": "object",
        "required": ["status"],
        "properties": {
            "status": {"enum": ["success", "error"]},
            "data": {},
            "errorType": {"type": "string"},
            "error": {"type": "string"},
            "warnings": texts,
            "infos": texts,
        },
    })
}
