//! Upper bounds that the operator sets for the limits, the retention and the windows of workspaces.
//!
//! The stored limits of a workspace never exceed its ceilings, so the code that enforces limits does not know about ceilings.

use crate::quotas::Quotas;
use crate::retention::DAY_MS;
use crate::state::{Limits, WorkspaceRecord};
use crate::{MetaResponse, MetaState};
use model::WorkspaceId;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

/// The key of the cluster's ceilings in [`MetaState::ceilings`]. The other keys are workspace IDs.
pub const CLUSTER: &str = "*";

const WORKSPACES: &str = "max_workspaces";
const RETENTION: &str = "retention_days";
const OUT_OF_ORDER_WINDOW: &str = "out_of_order_window_seconds";
const LATE_WINDOW: &str = "late_window_seconds";
/// The ceilings of periods, with their units in milliseconds, in the order of [`periods`].
const PERIODS: [(&str, i64); 3] = [(RETENTION, DAY_MS), (OUT_OF_ORDER_WINDOW, 1000), (LATE_WINDOW, 1000)];
const LATE_WINDOW_S_MIN: u64 = 60;
/// Each burst size with its rate.
const BURSTS: [(&str, &str); 2] = [("ingestion_burst_size", "ingestion_rate"), ("query_burst_size", "query_rate")];
/// A burst without a size of its own holds this many seconds of its rate.
const BURST_S: u64 = 10;

/// Ceilings by name, each at least 1.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ceilings(BTreeMap<String, u64>);

fn periods(limits: &mut Limits) -> [&mut i64; 3] {
    [&mut limits.retention_ms, &mut limits.out_of_order_window_ms, &mut limits.late_window_ms]
}

fn exceeded(name: &str, ceiling: u64) -> String {
    format!("{name}: at most {ceiling}, the ceiling that the operator has set")
}

impl Ceilings {
    /// Reads the ceilings of the cluster or of one workspace. 0 and `null` are no ceiling.
    ///
    /// # Errors
    /// One text for each problem.
    pub fn read(given: &Map<String, Value>, is_cluster: bool) -> Result<Self, Vec<String>> {
        let others = [RETENTION, OUT_OF_ORDER_WINDOW, LATE_WINDOW].into_iter().chain(is_cluster.then_some(WORKSPACES));
        let names: Vec<&str> = Quotas::NAMES.iter().copied().chain(others).collect();
        let (mut ceilings, mut problems) = (BTreeMap::new(), Vec::new());
        for (name, value) in given {
            match value.as_number().and_then(|number| yaml::whole_number(&number.to_string())) {
                _ if !names.contains(&name.as_str()) => {
                    problems.push(format!("unknown ceiling {name:?}, expected one of {}", names.join(", ")))
                }
                Some(0) => {}
                None if value.is_null() => {}
                None => problems.push(format!("{name}: expected a whole number")),
                Some(seconds) if name == LATE_WINDOW && seconds < LATE_WINDOW_S_MIN => {
                    problems.push(format!("{name}: at least {LATE_WINDOW_S_MIN}"));
                }
                Some(ceiling) => drop(ceilings.insert(name.clone(), ceiling)),
            }
        }
        let ceilings = Self(ceilings);
        let limits = ceilings.of_quotas().map(|(name, ceiling)| (name.to_owned(), ceiling.into())).collect();
        problems.extend(Quotas::read(&limits).err().into_iter().flatten());
        if problems.is_empty() { Ok(ceilings) } else { Err(problems) }
    }

    /// Whether a window for late samples has a ceiling.
    pub(crate) fn bounds_windows(&self) -> bool {
        [OUT_OF_ORDER_WINDOW, LATE_WINDOW].iter().any(|name| self.0.contains_key(*name))
    }

    fn of_quotas(&self) -> impl Iterator<Item = (&str, u64)> {
        Quotas::NAMES.iter().filter_map(|name| Some((*name, *self.0.get(*name)?)))
    }

    /// Returns `quotas` with the ceiling in place of each limit that is absent or higher, and a text for each that is higher.
    pub(crate) fn cap(&self, quotas: &Quotas) -> (Quotas, Vec<String>) {
        let (Ok(Value::Object(mut limits)), false) = (serde_json::to_value(quotas), self.0.is_empty()) else {
            return (quotas.clone(), Vec::new());
        };
        // Otherwise a large burst would undo the ceiling of its rate.
        let bursts = BURSTS.into_iter().filter(|(burst, _)| limits.contains_key(*burst) && !self.0.contains_key(*burst));
        let bursts: Vec<_> = bursts.filter_map(|(burst, rate)| Some((burst, self.0.get(rate)?.saturating_mul(BURST_S)))).collect();
        let mut problems = Vec::new();
        for (name, ceiling) in self.of_quotas().chain(bursts) {
            let is_higher = limits.get(name).and_then(Value::as_f64).map(|limit| limit > ceiling as f64);
            if is_higher == Some(true) {
                problems.push(exceeded(name, ceiling));
            }
            if is_higher != Some(false) {
                limits.insert(name.to_owned(), ceiling.into());
            }
        }
        (serde_json::from_value(Value::Object(limits)).unwrap_or_else(|_| quotas.clone()), problems)
    }

    /// The ceiling of each period, in its unit and in milliseconds.
    fn of_periods(&self) -> [Option<(&'static str, u64, i64)>; 3] {
        PERIODS.map(|(name, unit_ms)| {
            let ceiling = *self.0.get(name)?;
            Some((name, ceiling, i64::try_from(ceiling).unwrap_or(i64::MAX).saturating_mul(unit_ms)))
        })
    }

    /// Shortens the periods of a new workspace to their ceilings.
    pub(crate) fn cap_periods(&self, limits: &mut Limits) {
        let retention_ms = limits.retention_ms;
        for (period_ms, ceiling) in periods(limits).into_iter().zip(self.of_periods()) {
            *period_ms = ceiling.map_or(*period_ms, |(_, _, ceiling_ms)| ceiling_ms.min(*period_ms));
        }
        if limits.retention_ms < retention_ms {
            limits.late_window_ms = limits.late_window_ms.min(limits.retention_ms);
            limits.out_of_order_window_ms = limits.out_of_order_window_ms.min(limits.retention_ms);
        }
    }

    /// Returns why a change is refused if it lengthens a period beyond its ceiling.
    pub(crate) fn refuses(&self, mut before: Limits, mut after: Limits) -> Option<String> {
        let mut changes = periods(&mut before).into_iter().zip(periods(&mut after)).zip(self.of_periods());
        changes.find_map(|((before_ms, after_ms), ceiling)| {
            let (name, ceiling, ceiling_ms) = ceiling?;
            (*after_ms > ceiling_ms.max(*before_ms)).then(|| exceeded(name, ceiling))
        })
    }
}

impl MetaState {
    /// Returns the ceilings in force for a workspace: its own, and for other names those of the cluster, which do not apply to `system`.
    #[must_use]
    pub fn ceilings_of(&self, id: &str) -> Ceilings {
        let of_cluster = self.ceilings.get(CLUSTER).filter(|_| id != WorkspaceId::SYSTEM);
        let all = of_cluster.into_iter().chain(self.ceilings.get(id)).flat_map(|ceilings| ceilings.0.clone());
        Ceilings(all.filter(|(name, _)| name != WORKSPACES).collect())
    }

    /// Replaces ceilings and lowers the limits that exceed them. Periods stay, because a shorter retention would delete samples.
    pub(crate) fn set_ceilings(&mut self, id: Option<String>, ceilings: Ceilings) -> MetaResponse {
        let key = match id {
            Some(id) if !self.workspaces.contains_key(&id) => return MetaResponse::NotFound { id },
            Some(id) => id,
            None => CLUSTER.to_owned(),
        };
        if self.ceilings.get(&key).unwrap_or(&Ceilings::default()) == &ceilings {
            return MetaResponse::Done;
        }
        if ceilings.0.is_empty() {
            self.ceilings.remove(&key);
        } else {
            self.ceilings.insert(key, ceilings);
        }
        for id in self.workspaces.keys().cloned().collect::<Vec<_>>() {
            self.cap_quotas(&id);
        }
        self.revision += 1;
        MetaResponse::Done
    }

    /// Lowers the limits of a workspace to its ceilings.
    pub(crate) fn cap_quotas(&mut self, id: &str) {
        let ceilings = self.ceilings_of(id);
        if let Some(workspace) = self.workspaces.get_mut(id) {
            workspace.quotas = ceilings.cap(&workspace.quotas).0;
        }
    }

    /// Applies the ceilings to a workspace that is about to be added, or returns why the cluster takes no more workspaces.
    pub(crate) fn admit_workspace(&self, workspace: &mut WorkspaceRecord) -> Result<(), String> {
        workspace.quotas = self.ceilings_of(&workspace.id).cap(&workspace.quotas).0;
        let Some(&ceiling) = self.ceilings.get(CLUSTER).and_then(|ceilings| ceilings.0.get(WORKSPACES)) else { return Ok(()) };
        let created = self.workspaces.values().filter(|known| !known.is_built_in()).count() as u64;
        if created < ceiling { Ok(()) } else { Err(exceeded(WORKSPACES, ceiling)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetaCommand;
    use crate::command::{decode, encode};
    use crate::service::ServiceCommand;
    use crate::testing::{created, founded, workspace};
    use serde_json::json;

    fn set(state: &mut MetaState, id: Option<&str>, given: &Value) {
        let ceilings = Ceilings::read(given.as_object().unwrap(), id.is_none()).unwrap();
        assert_eq!(state.apply(MetaCommand::SetCeilings { id: id.map(str::to_owned), ceilings }), MetaResponse::Done);
    }

    fn limit(state: &mut MetaState, id: &str, given: &Value) -> bool {
        let quotas = Quotas::read(given.as_object().unwrap()).unwrap();
        matches!(state.apply(MetaCommand::SetQuotas { id: id.to_owned(), quotas }), MetaResponse::Workspace { .. })
    }

    #[test]
    fn no_limit_can_be_raised_above_its_ceiling_or_removed() {
        let mut state = founded(&[""]);
        ["old", "system"].into_iter().for_each(|id| workspace(&mut state, id, 1));
        let all = |value: u64| Value::Object(Quotas::NAMES.iter().map(|name| ((*name).to_owned(), json!(value))).collect());
        let values = |state: &MetaState, id: &str| -> Vec<Option<f64>> {
            Quotas::NAMES.iter().map(|name| state.workspaces[id].quotas.shown()[name].as_f64()).collect()
        };
        let each = |value: f64| vec![Some(value); Quotas::NAMES.len()];
        assert!(limit(&mut state, "old", &all(500)));
        set(&mut state, None, &all(100));
        workspace(&mut state, "new", 1);
        for id in ["old", "new"] {
            assert_eq!(values(&state, id), each(100.0));
            for name in Quotas::NAMES {
                let mut raised = all(100);
                raised[name] = json!(101);
                assert!(!limit(&mut state, id, &raised), "{name}");
            }
            assert!(limit(&mut state, id, &all(50)) && values(&state, id) == each(50.0));
            assert!(limit(&mut state, id, &json!({})) && values(&state, id) == each(100.0));
        }
        assert!(state.workspaces["system"].quotas.is_empty());

        set(&mut state, Some("old"), &json!({"max_series": 900}));
        assert!(limit(&mut state, "old", &json!({"max_series": 900})) && !limit(&mut state, "new", &json!({"max_series": 900})));
        set(&mut state, None, &json!({"query_rate": 2}));
        assert!(!limit(&mut state, "new", &json!({"query_rate": 1, "query_burst_size": 21})));
        state.apply(MetaCommand::DeleteWorkspace { id: "old".into(), token: None });
        set(&mut state, None, &json!({}));
        assert!(!String::from_utf8_lossy(&encode(&state)).contains("ceilings"));
    }

    #[test]
    fn periods_cannot_grow_beyond_their_ceilings_and_a_ceiling_shortens_none() {
        let mut state = founded(&[""]);
        workspace(&mut state, "old", 1);
        let configure = |state: &mut MetaState, id: &str, [retention_ms, out_of_order_window_ms, late_window_ms]: [Option<i64>; 3]| {
            let (rule_query_offset_s, label_set_limits) = (None, None);
            let command =
                ServiceCommand::Configure { retention_ms, out_of_order_window_ms, late_window_ms, rule_query_offset_s, label_set_limits };
            matches!(state.apply(MetaCommand::Serve { id: id.into(), command, token: None, now_ms: 1 }), MetaResponse::Workspace { .. })
        };
        assert!(configure(&mut state, "old", [Some(90 * DAY_MS), None, None]));
        set(&mut state, None, &json!({RETENTION: 30, OUT_OF_ORDER_WINDOW: 60, LATE_WINDOW: 120, WORKSPACES: 2}));
        assert_eq!(state.workspaces["old"].limits.retention_ms, 90 * DAY_MS);
        assert!(
            configure(&mut state, "old", [Some(60 * DAY_MS), None, None]) && !configure(&mut state, "old", [Some(61 * DAY_MS), None, None])
        );
        workspace(&mut state, "new", 1);
        assert_eq!(periods(&mut state.workspaces["new"].limits.clone()).map(|ms| *ms), [DAY_MS, 60_000, 120_000]);
        assert!(configure(&mut state, "new", [Some(30 * DAY_MS), None, None]));
        for change in [[Some(31 * DAY_MS), None, None], [None, Some(61_000), None], [None, None, Some(121_000)]] {
            assert!(!configure(&mut state, "new", change), "{change:?}");
        }
        assert!(matches!(state.apply(created("third", 1, None)), MetaResponse::Full { .. }));
    }

    #[test]
    fn every_problem_is_reported() {
        let given = json!({"max_serie": 1, "max_series": -1, "query_rate": 0.5, LATE_WINDOW: 5, WORKSPACES: 1, "ingestion_burst_size": 1, "max_rules": null});
        assert_eq!(Ceilings::read(given.as_object().unwrap(), false).unwrap_err().len(), 6);
    }

    #[test]
    fn the_command_has_its_golden_bytes() {
        let command = MetaCommand::SetCeilings { id: Some("w".into()), ceilings: Ceilings([("max_series".to_owned(), 5)].into()) };
        let bytes = encode(&command);
        assert_eq!(bytes.as_ref(), b"\x02{\"kind\":\"set_ceilings\",\"id\":\"w\",\"ceilings\":{\"max_series\":5}}");
        assert_eq!(decode::<MetaCommand>(&bytes).unwrap(), command);
    }
}
