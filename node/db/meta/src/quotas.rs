//! What a workspace may take: limits that its owner or an operator sets, beside those of label sets, which AMP's configuration has.

use super::MetaResponse;
use super::state::MetaState;
use model::limits::{LABELS_BYTES_MAX, LABELS_PER_SERIES_MAX};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Labels of one series that are looked at; a workspace's limit cannot pass it.
pub const LABELS_KEPT_MAX: usize = LABELS_PER_SERIES_MAX;
/// Samples or queries a second that a limit may be at most; up to here it is told exactly to the thousandth.
const RATE_MAX: f64 = 1e12;
/// The default of `max_imported_series_per_day`: a year of a workspace with 250,000 series, all of which are replaced every day.
pub const IMPORTED_SERIES_PER_DAY_DEFAULT: u64 = 100_000_000;

macro_rules! quotas {
    ($($(#[doc = $doc:literal])* $name:ident: $kind:ty,)*) => {
        /// The limits of one workspace. What is absent is not limited, beyond what every workspace is (`model::limits`).
        #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
        #[serde(deny_unknown_fields, default)]
        pub struct Quotas {
            $($(#[doc = $doc])* #[serde(skip_serializing_if = "Option::is_none")] pub $name: Option<$kind>,)*
        }

        impl Quotas {
            /// The names of all limits, as they stand in JSON.
            pub const NAMES: &'static [&'static str] = &[$(stringify!($name)),*];
        }
    };
}

quotas! {
    /// Samples a second, over all nodes.
    ingestion_rate: f64,
    /// Samples that may come at once; without it, those of ten seconds.
    ingestion_burst_size: u64,
    /// Active series.
    max_series: u64,
    /// Active series of one metric.
    max_series_per_metric: u64,
    /// Series that imports create in a day; without it, [`IMPORTED_SERIES_PER_DAY_DEFAULT`].
    max_imported_series_per_day: u64,
    /// Labels of a series, its name included.
    max_label_names_per_series: u64,
    /// Bytes of a label's name.
    max_label_name_length: u64,
    /// Bytes of a label's value.
    max_label_value_length: u64,
    /// Queries a second, over all nodes.
    query_rate: f64,
    /// Queries that may come at once; without it, those of ten seconds.
    query_burst_size: u64,
    /// Queries that run at once on a node.
    max_query_concurrency: u64,
    /// Samples that one query may hold at once.
    max_samples_per_query: u64,
    /// Milliseconds that a selector of a query looks at: from the first to the last step, and its window.
    max_query_range_ms: u64,
    /// Rules of all groups, in all definitions.
    max_rules: u64,
    /// Rule groups of all definitions.
    max_rule_groups: u64,
}

impl Quotas {
    /// Whether nothing is limited.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Reads what a user gives: names and numbers. 0 and `null` are no limit.
    ///
    /// # Errors
    /// Everything that is wrong with it, one text for each.
    pub fn read(given: &Map<String, Value>) -> Result<Self, Vec<String>> {
        let mut problems = Vec::new();
        let mut known = Map::new();
        for (name, value) in given {
            // JSON has one kind of number: 1e6 is a count too.
            let value = match value.as_number().and_then(|number| yaml::whole_number(&number.to_string())) {
                Some(0) => Value::Null,
                Some(count) => count.into(),
                // Only the type of these matters for the error, and a copy can be large.
                None if value.is_array() => Value::Array(Vec::new()),
                None if value.is_object() => Value::Object(Map::new()),
                None => value.clone(),
            };
            let one = Map::from_iter([(name.clone(), value)]);
            match serde_json::from_value::<Self>(Value::Object(one.clone())) {
                Ok(_) => known.extend(one),
                Err(_) if Self::NAMES.contains(&name.as_str()) => {
                    let number = if name.ends_with("_rate") { "a number" } else { "a whole number" };
                    problems.push(format!("{name}: must be {number} from 0 to 1e19"));
                }
                Err(error) => problems.push(error.to_string()),
            }
        }
        let mut quotas: Self = serde_json::from_value(Value::Object(known)).unwrap_or_default();
        // A shorter number reads back as what it was, on every replica.
        for rate in [&mut quotas.ingestion_rate, &mut quotas.query_rate].into_iter().flatten() {
            *rate = (*rate * 1000.0).round() / 1000.0;
        }
        for (of, burst) in [("ingestion", quotas.ingestion_burst_size), ("query", quotas.query_burst_size)] {
            if burst.is_some() && given.get(&format!("{of}_rate")).is_none_or(|rate| rate.as_f64() == Some(0.0)) {
                problems.push(format!("{of}_burst_size: requires {of}_rate"));
            }
        }
        problems.extend(quotas.problems());
        if problems.is_empty() { Ok(quotas) } else { Err(problems) }
    }

    fn problems(&self) -> Vec<String> {
        let mut problems = Vec::new();
        for (name, rate, what) in [("ingestion_rate", self.ingestion_rate, "samples"), ("query_rate", self.query_rate, "queries")] {
            if rate.is_some_and(|rate| !(0.001..=RATE_MAX).contains(&rate)) {
                problems.push(format!("{name}: 0.001 to 1000000000000 {what} a second"));
            }
        }
        for (name, limit, most) in [
            ("max_label_names_per_series", self.max_label_names_per_series, LABELS_KEPT_MAX),
            ("max_label_name_length", self.max_label_name_length, LABELS_BYTES_MAX),
            ("max_label_value_length", self.max_label_value_length, LABELS_BYTES_MAX),
        ] {
            if limit.is_some_and(|limit| limit > most as u64) {
                problems.push(format!("{name}: at most {most}"));
            }
        }
        problems
    }

    /// All limits by name, those that are not set as `null`.
    #[must_use]
    pub fn shown(&self) -> Value {
        let mut all: Map<String, Value> = Self::NAMES.iter().map(|name| ((*name).to_owned(), Value::Null)).collect();
        if let Ok(Value::Object(set)) = serde_json::to_value(self) {
            all.extend(set);
        }
        Value::Object(all)
    }
}

impl MetaState {
    pub(super) fn set_quotas(&mut self, id: String, quotas: Quotas) -> MetaResponse {
        let (quotas, exceeded) = self.ceilings_of(&id).cap(&quotas);
        let Some(workspace) = self.workspaces.get_mut(&id) else { return MetaResponse::NotFound { id } };
        if !exceeded.is_empty() {
            return MetaResponse::Full { id, reason: exceeded.join("; ") };
        }
        if workspace.quotas != quotas {
            workspace.quotas = quotas;
            self.revision += 1;
        }
        MetaResponse::Workspace { workspace: Box::new(workspace.clone()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetaCommand;
    use crate::command::{decode, encode};
    use crate::testing;
    use serde_json::json;

    fn read(given: Value) -> Result<Quotas, Vec<String>> {
        let Value::Object(given) = given else { panic!("{given}") };
        Quotas::read(&given)
    }

    #[test]
    fn all_that_is_wrong_is_told_at_once_and_zero_is_no_limit() {
        let given = json!({
            "max_serie": 5,
            "max_series": -1,
            "max_rules": "many",
            "ingestion_burst_size": 7,
            "max_label_name_length": 1 << 20,
            "max_samples_per_query": 1.5,
            "max_rule_groups": 3,
        });
        let problems = read(given).unwrap_err();
        let about = |text: &str| problems.iter().filter(|problem| problem.contains(text)).count();
        assert_eq!(problems.len(), 6, "{problems:?}");
        assert!(about("unknown field `max_serie`, expected one of `ingestion_rate`") == 1, "{problems:?}");
        for name in ["max_series: ", "max_rules: ", "ingestion_burst_size: ", "max_label_name_length: ", "max_samples_per_query: "] {
            assert_eq!(about(name), 1, "{name} {problems:?}");
        }
        assert!(read(json!({"query_burst_size": 5})).is_err() && read(json!({"query_burst_size": 5, "query_rate": 1})).is_ok());
        assert!(read(json!({"ingestion_rate": -5})).is_err() && read(json!({"ingestion_rate": 1e300})).is_err());
        assert!(read(json!({"max_serie": 0})).is_err());
        let none = json!({"max_series": 0, "ingestion_rate": 0.0, "ingestion_burst_size": null});
        assert_eq!(read(none), Ok(Quotas::default()));
    }

    #[test]
    fn limits_read_back_as_they_were_given() {
        let quotas = read(json!({"ingestion_rate": 6666.6666, "max_series": u64::MAX})).unwrap();
        assert_eq!((quotas.ingestion_rate, quotas.max_series), (Some(6666.667), Some(u64::MAX)));
        let shown = quotas.shown();
        assert_eq!(shown.as_object().unwrap().len(), Quotas::NAMES.len());
        assert_eq!(read(shown), Ok(quotas));
    }

    #[test]
    fn limits_replace_those_before_and_none_are_not_stored_so_that_older_binaries_can_read_it() {
        let mut state = testing::founded(&[""]);
        testing::workspace(&mut state, "w", 1);
        let mut set = |id: &str, quotas: Quotas| {
            let response = state.apply(MetaCommand::SetQuotas { id: id.to_owned(), quotas });
            (response, decode::<MetaState>(&encode(&state)).unwrap(), String::from_utf8_lossy(&encode(&state)).contains("quotas"))
        };
        let (_, kept, _) = set("w", Quotas { max_series: Some(5), ..Quotas::default() });
        assert_eq!(kept.workspaces["w"].quotas.max_series, Some(5));
        let (_, kept, _) = set("w", Quotas { max_rules: Some(6), ..Quotas::default() });
        assert_eq!(kept.workspaces["w"].quotas, Quotas { max_rules: Some(6), ..Quotas::default() });
        assert!(!set("w", Quotas::default()).2);
        assert_eq!(set("none", Quotas::default()).0, MetaResponse::NotFound { id: "none".into() });
    }
}
