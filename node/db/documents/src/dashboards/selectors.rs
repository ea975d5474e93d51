//! The selectors of uploaded Grafana dashboards. A dashboard that is opened only during incidents leaves no queries to observe.

use crate::dashboards::{Details, items, v2};
use metric_usage::analysis::Analysis;
use metric_usage::{Fact, Names};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// The members of which a dashboard has at least one, in any version of Grafana's schema.
const SECTIONS: [&str; 3] = ["panels", "rows", "elements"];
/// The members that can hold the query of a variable.
const VARIABLE_QUERIES: [&str; 2] = ["query", "__legacyStringValue"];

/// The JSON is not a dashboard.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected the JSON of a Grafana dashboard, with \"panels\", \"rows\" or \"elements\"")]
pub struct NotADashboard;

/// What is stored of a dashboard, as the JSON of a [document](crate::Kind::Dashboard).
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Dashboard {
    /// One for each metric name or pattern.
    pub selectors: Vec<Fact>,
    /// Expressions with the errors of the parser.
    pub unparsed: Vec<(String, String)>,
    /// `None` if the JSON model is not stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<Details>,
}

impl Dashboard {
    /// Analyzes the JSON model of a dashboard, which may be the member `dashboard` or `spec` of an object. Too slow for the reactor.
    ///
    /// # Errors
    /// See [`NotADashboard`].
    pub fn analyze(json: &Value) -> Result<Self, NotADashboard> {
        let root = model(json)?;
        let stored = objects(root);
        let resources = stored.iter().copied().filter_map(|object| object.get("variables")).flat_map(items);
        let variables: Vec<Value> = resources.filter(|resource| resource["spec"]["name"].is_string()).map(v2::variable).collect();
        let objects: Vec<&Object> = stored.iter().copied().chain(variables.iter().filter_map(Value::as_object)).collect();
        let numbers = objects.iter().copied().filter_map(numeric_variable).collect();
        let mut analysis = Analysis::default();
        for (index, object) in objects.iter().copied().enumerate() {
            if let Some(expr) = text(object, "expr").filter(|_| !datasource_type(object).contains("loki")) {
                analysis.add_with_variables(expr, &numbers);
            }
            // A translated variable repeats a query of the stored objects.
            for query in VARIABLE_QUERIES.iter().filter_map(|name| text(object, name)).filter(|_| index < stored.len()) {
                add_variable_query(&mut analysis, query, &numbers);
            }
            if let Some(selector) = series_query(object) {
                analysis.add_with_variables(selector, &numbers);
            }
            if let Some(panel) = object.get("libraryPanel").filter(|_| !object.contains_key("targets"))
                && root["__elements"][panel["uid"].as_str().unwrap_or_default()].is_null()
            {
                let error = "the queries of this library panel are not in the file; export the dashboard for another instance";
                analysis.list_unparsed(&panel.to_string(), error);
            }
        }
        // A variable in place of a metric name or a whole expression reads what its values name.
        if analysis.demands.keys().any(|names| matches!(names, Names::Broad(_))) {
            for values in objects.into_iter().filter_map(listed_values) {
                analysis.add_words(values);
            }
        }
        let selectors = analysis.demands.into_iter().map(|(names, demand)| Fact { names, demand }).collect();
        Ok(Self { selectors, unparsed: analysis.unparsed, details: None })
    }

    /// Returns what it reads.
    #[must_use]
    pub fn into_analysis(self) -> Analysis {
        Analysis { demands: self.selectors.into_iter().map(|fact| (fact.names, fact.demand)).collect(), unparsed: self.unparsed }
    }
}

/// Returns the JSON model without the object that Grafana's APIs put around it.
pub(crate) fn model(json: &Value) -> Result<&Value, NotADashboard> {
    let has_sections = |root: &&Value| SECTIONS.iter().any(|name| root[name].is_array() || root[name].is_object());
    [json, &json["dashboard"], &json["spec"]].into_iter().find(has_sections).ok_or(NotADashboard)
}

type Object = Map<String, Value>;

/// Returns all objects at any depth, so that rows, annotations and every version of the schema are covered.
/// Leaves out the Loki queries of the V2 schema.
fn objects(root: &Value) -> Vec<&Object> {
    let (mut found, mut open) = (Vec::new(), vec![root]);
    while let Some(value) = open.pop() {
        match value {
            Value::Array(list) => open.extend(list.iter().rev()),
            Value::Object(object) if v2::plugin(value) != "loki" || !object.contains_key("spec") => {
                found.push(object);
                open.extend(object.values());
            }
            _ => {}
        }
    }
    found
}

fn text<'a>(object: &'a Object, name: &str) -> Option<&'a str> {
    object.get(name)?.as_str().map(str::trim).filter(|text| !text.is_empty())
}

fn datasource_type(object: &Object) -> &str {
    object.get("datasource").and_then(|datasource| datasource["type"].as_str()).unwrap_or_default()
}

/// Returns the values of a variable that lists them, separated by commas.
fn listed_values(object: &Object) -> Option<&str> {
    text(object, "query").filter(|_| matches!(text(object, "type"), Some("custom" | "constant" | "textbox")))
}

/// Returns the name of a variable whose values are listed and are all numbers.
fn numeric_variable(object: &Object) -> Option<String> {
    let is_numeric =
        listed_values(object)?.split(',').all(|option| option.rsplit(" : ").next().is_some_and(|v| v.trim().parse::<f64>().is_ok()));
    text(object, "name").filter(|_| is_numeric).map(str::to_owned)
}

/// Returns the selector of a variable that lists series.
fn series_query(object: &Object) -> Option<&str> {
    // The type is unknown for the default data source, and for one that is given by its name.
    let may_be_prometheus = datasource_type(object).is_empty() || datasource_type(object).contains("prometheus");
    let query = object.get("query").filter(|_| text(object, "type") == Some("query") && may_be_prometheus)?;
    let query = query.as_str().or_else(|| query["query"].as_str())?.trim();
    let is_function = ["label_values", "label_names", "query_result", "metrics"].iter().any(|name| argument(query, name).is_some());
    Some(query).filter(|_| !is_function && !query.is_empty())
}

fn argument<'a>(query: &'a str, function: &str) -> Option<&'a str> {
    Some(query.strip_prefix(function)?.trim_start().strip_prefix('(')?.strip_suffix(')')?.trim())
}

/// Adds a function of Grafana's Prometheus data source. One without a selector lists only names, and reads no metric.
fn add_variable_query(analysis: &mut Analysis, query: &str, numbers: &BTreeSet<String>) {
    if let Some((selector, label)) = argument(query, "label_values").and_then(|arguments| arguments.rsplit_once(',')) {
        analysis.add_label_values(selector, label.trim());
    } else if let Some(expr) = argument(query, "query_result").or_else(|| argument(query, "label_names")).filter(|expr| !expr.is_empty()) {
        analysis.add_with_variables(expr, numbers);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use metric_usage::analysis::shown;
    use serde_json::json;

    #[test]
    fn rows_annotations_and_variables_are_read() {
        let prometheus = json!({"type": "prometheus"});
        let dashboard = json!({
            "panels": [
                {"type": "row", "panels": [{"targets": [{"expr": "sum(nested) > $limit"}, {"expr": " "}]}]},
                {"targets": [{"expr": "{app=\"a\"} |= \"b\"", "datasource": {"type": "loki"}}, {"expr": "broken +"}]},
                {"libraryPanel": {"uid": "absent"}},
            ],
            "annotations": {"list": [{"expr": "deploys"}]},
            "templating": {"list": [
                {"type": "custom", "name": "limit", "query": "1, high : 2.5"},
                {"type": "query", "datasource": prometheus, "query": {"query": "label_values(listed{a=\"$a\",b=\"\"}, c)"}},
                {"type": "query", "query": "query_result(topk(5, ranked))"},
                {"type": "query", "datasource": prometheus, "query": "series{a=\"b\"}"},
                {"type": "query", "datasource": prometheus, "query": "label_values(job)"},
            ]},
        });
        for json in [json!({"dashboard": dashboard}), dashboard] {
            let analysis = Dashboard::analyze(&json).unwrap().into_analysis();
            assert_eq!(shown(&analysis.demands), "broken deploys listed(a,b,c,le) nested(le) ranked series");
            assert_eq!(analysis.unparsed.iter().map(|(text, _)| text).collect::<Vec<_>>(), ["broken +", r#"{"uid":"absent"}"#]);
        }
        for json in [json!([]), json!({"dashboard": "a"}), json!({"groups": []})] {
            assert_eq!(Dashboard::analyze(&json).unwrap_err(), NotADashboard);
        }
    }

    #[test]
    fn variables_name_metrics_by_their_queries_and_values() {
        let read = |expr: &str| {
            let variables = json!([
                {"type": "custom", "name": "metric", "query": "first,second"},
                {"type": "constant", "name": "whole", "query": "third / 2"},
                {"type": "query", "query": "of_default{a=\"b\"}"},
                {"type": "query", "datasource": "$source", "query": {"query": "of_named"}},
                {"type": "query", "datasource": {"type": "mysql"}, "query": "SELECT a FROM b"},
            ]);
            let json = json!({"panels": [{"targets": [{"expr": expr}]}], "templating": {"list": variables}});
            shown(&Dashboard::analyze(&json).unwrap().into_analysis().demands)
        };
        assert_eq!(read("x"), "of_default of_named x");
        for expr in ["rate($metric[5m])", "$whole"] {
            assert_eq!(read(expr), "first of_default of_named second third *", "{expr}");
        }
    }

    #[test]
    fn v2_variables_and_data_sources_are_read() {
        let query = |group: &str, spec: Value| json!({"kind": "DataQuery", "group": group, "spec": spec});
        let json = json!({"spec": {
            "elements": {"a": query("prometheus", json!({"expr": "sum(nested) > $limit"})), "b": query("loki", json!({"expr": "a |= b"}))},
            "variables": [
                {"kind": "CustomVariable", "spec": {"name": "limit", "query": "1,2"}},
                {"kind": "QueryVariable", "spec": {"name": "s", "query": query("prometheus", json!({"query": "series"}))}},
            ],
        }});
        let analysis = Dashboard::analyze(&json).unwrap().into_analysis();
        assert_eq!(shown(&analysis.demands), "nested(le) series");
        assert_eq!(analysis.unparsed, []);
    }

    #[test]
    #[ignore = "needs FLOTILLA_CONFORMANCE"]
    #[expect(clippy::disallowed_methods, reason = "tests find their data through the environment")]
    fn the_conformance_dashboards_parse() {
        let folder = std::env::var("FLOTILLA_CONFORMANCE").unwrap();
        for (name, metric) in [
            ("k8s-views-global", "machine_cpu_cores"),
            ("k8s-views-namespaces", "kube_pod_info"),
            ("k8s-views-pods", "kube_node_info"),
            ("node-exporter-full", "node_vmstat_pgfault"),
        ] {
            let json = serde_json::from_slice(&std::fs::read(format!("{folder}/dashboards/{name}.json")).unwrap()).unwrap();
            let Analysis { demands, unparsed } = Dashboard::analyze(&json).unwrap().into_analysis();
            assert_eq!(unparsed, [], "{name}");
            assert!(demands.contains_key(&Names::Exact(metric.to_owned())), "{name}");
            assert!(!demands.keys().any(|names| matches!(names, Names::Broad(_))), "{name}");
        }
    }
}
