//! `flotilla ctl cost apply` and `undo`. Both can be repeated after a failure.

use super::plan::Plan;
use super::stored::{Generated, Stored};
use super::{CostError, Output, Workspace, check, read_file, report, size};
use crate::ctl::alerts::show::escaped;
use crate::ctl::rules::in_file;
use crate::ctl::{CtlError, versioned};
use serde::Serialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;

/// The names that a summary shows for each kind of rule.
const EXAMPLES_MAX: usize = 5;

#[derive(Debug, clap::Args)]
pub(super) struct ApplyArgs {
    /// A file from `flotilla ctl cost plan`.
    file: PathBuf,
    /// Confirm that the plan's `unverified_readers` do not need the samples that it discards.
    #[arg(long)]
    acknowledge: bool,
    /// Check the plan and show what it would change, without changing anything.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, clap::Args)]
pub(super) struct UndoArgs {
    /// The metrics that are no longer to be dropped, shortened or recorded.
    #[arg(value_name = "METRIC", required_unless_present = "all")]
    metrics: Vec<String>,
    /// Remove the rules of all applied plans.
    #[arg(long, conflicts_with = "metrics")]
    all: bool,
}

/// The rules that one state has and another lacks.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Difference {
    drop: Vec<String>,
    retention: Vec<String>,
    record: Vec<String>,
    predicted_series: u64,
    predicted_bytes: u64,
}

impl Difference {
    fn of(with: &Generated, without: &Generated) -> Self {
        fn added<T: PartialEq>(with: &BTreeMap<String, T>, without: &BTreeMap<String, T>) -> Vec<String> {
            with.iter().filter(|(name, value)| without.get(*name) != Some(*value)).map(|(name, _)| name.clone()).collect()
        }
        let (drop, retention) = (added(&with.drops, &without.drops), added(&with.retention, &without.retention));
        let metrics = || drop.iter().map(|name| with.drops[name]).chain(retention.iter().map(|name| with.retention[name].1));
        let predicted_series = metrics().map(|metric| metric.series).fold(0, u64::saturating_add);
        let predicted_bytes = metrics().map(|metric| metric.bytes).fold(0, u64::saturating_add);
        Self { drop, retention, record: added(&with.records, &without.records), predicted_series, predicted_bytes }
    }

    /// Returns one line for each kind of rule that differs, beginning with that kind's words in `verbs`.
    fn lines(&self, verbs: [&str; 3]) -> Vec<String> {
        let line = |(verb, names): (&str, &Vec<String>)| {
            let more = if names.len() > EXAMPLES_MAX { ", ..." } else { "" };
            format!("{verb} {} metric(s): {}{more}", names.len(), escaped(&names[..names.len().min(EXAMPLES_MAX)].join(", ")))
        };
        verbs.into_iter().zip([&self.drop, &self.retention, &self.record]).filter(|(_, names)| !names.is_empty()).map(line).collect()
    }

    fn effects(&self) -> String {
        let mut lines = self.lines(["discard the new samples of", "after a day, permanently delete the old samples of", "record"]);
        lines.push(format!("save {} active series and {} per replica, as predicted", self.predicted_series, size(self.predicted_bytes)));
        format!("  {}", lines.join("\n  "))
    }
}

fn read_plan(workspace: &Workspace<'_>, args: &ApplyArgs) -> Result<Plan, CtlError> {
    let plan = Plan::parse(&read_file(&args.file)?).map_err(|error| in_file(&args.file, error))?;
    if plan.workspace != workspace.id {
        return Err(CostError::OtherWorkspace { planned: plan.workspace, given: workspace.id.to_owned() }.into());
    }
    Ok(plan)
}

/// Returns the stored rules and the generated ones after the plan, if it passes all checks.
async fn prepare(workspace: &Workspace<'_>, plan: &Plan, args: &ApplyArgs) -> Result<(Stored, Generated), CtlError> {
    let (stored, report) = (Stored::read(workspace).await?, report::fetch(workspace).await?);
    let wanted = check::merge(plan, &report, &stored, args.acknowledge)?;
    stored.lists(&wanted)?;
    Ok((stored, wanted))
}

pub(super) async fn loss(workspace: &Workspace<'_>, args: &ApplyArgs) -> Result<Option<String>, CtlError> {
    if args.dry_run {
        return Ok(None);
    }
    let (stored, wanted) = prepare(workspace, &read_plan(workspace, args)?, args).await?;
    let added = Difference::of(&wanted, &stored.generated);
    let is_lossy = !added.drop.is_empty() || !added.retention.is_empty();
    Ok(is_lossy.then(|| format!("In workspace {}, this plan will:\n{}", workspace.id, added.effects())))
}

pub(super) async fn apply(workspace: &Workspace<'_>, args: &ApplyArgs) -> Result<Output, CtlError> {
    let plan = read_plan(workspace, args)?;
    if plan.has_outdated_sender_rules() {
        let advice = "give senders the output of `flotilla ctl cost status --sender-rules` instead";
        writeln!(std::io::stderr().lock(), "warning: write_relabel_configs in the plan drops more metrics than the plan does; {advice}")?;
    }
    let (before, after) = if args.dry_run {
        let (stored, wanted) = prepare(workspace, &plan, args).await?;
        (stored.generated, wanted)
    } else {
        change(workspace, async || prepare(workspace, &plan, args).await).await?
    };
    let added = Difference::of(&after, &before);
    let text = match (after == before, args.dry_run) {
        (true, _) => "nothing to change: the workspace has all rules of the plan".to_owned(),
        (false, true) => format!("The plan would:\n{}", added.effects()),
        (false, false) => {
            format!("Applied. The rules will:\n{}\nSee `flotilla ctl cost status` and `flotilla ctl cost undo`.", added.effects())
        }
    };
    Ok(Output { data: json!(added), text })
}

pub(super) async fn undo(workspace: &Workspace<'_>, args: &UndoArgs) -> Result<Output, CtlError> {
    let mut is_first = true;
    let without = async || {
        let stored = Stored::read(workspace).await?;
        let Generated { drops, retention, records } = &stored.generated;
        let is_missing = |name: &&String| !drops.contains_key(*name) && !retention.contains_key(*name) && !records.contains_key(*name);
        // An earlier attempt may have removed it.
        if std::mem::take(&mut is_first)
            && let Some(name) = args.metrics.iter().find(is_missing)
        {
            return Err(CtlError::from(CostError::NotApplied { name: name.clone() }));
        }
        let mut wanted = if args.all { Generated::default() } else { stored.generated.clone() };
        for name in &args.metrics {
            wanted.drops.remove(name);
            wanted.retention.remove(name);
            wanted.records.remove(name);
        }
        Ok((stored, wanted))
    };
    let (before, after) = change(workspace, without).await?;
    let removed = Difference::of(&before, &after);
    let lines = removed.lines(["no longer dropping", "no longer shortening the retention of", "no longer recording"]);
    Ok(Output { text: if lines.is_empty() { "no plan is applied".to_owned() } else { lines.join("\n") }, data: json!(removed) })
}

/// Writes the rules that `prepare` computes, and returns the generated rules before and after.
async fn change(
    workspace: &Workspace<'_>,
    mut prepare: impl AsyncFnMut() -> Result<(Stored, Generated), CtlError>,
) -> Result<(Generated, Generated), CtlError> {
    let (mut first, mut done) = (None, Vec::new());
    let attempt = async || {
        let (stored, wanted) = prepare().await?;
        let before = first.get_or_insert_with(|| stored.generated.clone()).clone();
        stored.write(workspace, &wanted, &mut done).await?;
        Ok((before, wanted))
    };
    let result: Result<_, CtlError> = Box::pin(versioned::retry(attempt)).await;
    match result {
        Err(source) if !done.is_empty() => Err(CostError::Partial { done, source: Box::new(source) }.into()),
        result => result,
    }
}
