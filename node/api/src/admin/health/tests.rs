use super::assess::{Assessment, assess};
use super::observe::Observations;
use super::problem::{Kind, Verdict, WORKSPACES_LISTED_MAX};
use base::config::settings;
use cluster::agreement::SettingDifference;
use cluster::duty::Duty;
use cluster::health::Unavailability;
use meta::backup::{Job, JobState, Progress, Task};
use meta::gap::{Gap, GapCause};
use meta::state::ShardRecord;
use meta::{MetaState, testing};
use proto::node::{Health, OverdueWork, RefusalCause, RefusedSeries, WorkspaceRefusal};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

const HOUR_MS: i64 = 3_600_000;
const CONTROL_GROUP: u64 = 999;

/// A cluster with shard 1 of `default`, shard 2 of `system`, and a control group of `system` on the same nodes as its shard.
fn cluster(nodes: usize) -> MetaState {
    let mut meta = testing::founded(&vec![""; nodes]);
    testing::workspace(&mut meta, "default", 1);
    testing::workspace(&mut meta, "system", 1);
    let stores: Vec<u64> = meta.shards[&2].replicas.iter().map(|replica| replica.store).collect();
    let replicas = meta::placement::allocate_replicas(&mut meta, &stores);
    meta.shards.insert(CONTROL_GROUP, ShardRecord { shard: CONTROL_GROUP, workspace: String::new(), replicas, conf_ver: 1 });
    meta.workspaces.get_mut("system").unwrap().control_group = Some(CONTROL_GROUP);
    meta
}

fn without(meta: &MetaState, stores: &[u64]) -> Observations {
    let replicas = meta.records().flat_map(|record| &record.replicas).filter(|replica| stores.contains(&replica.store));
    let unavailable = replicas.map(|replica| (replica.replica, Unavailability::Unreachable)).collect();
    Observations { unreachable: stores.iter().copied().collect(), unavailable, ..Observations::default() }
}

fn reporting(stores: &[u64], health: &Health) -> Observations {
    Observations { reports: stores.iter().map(|store| (*store, health.clone())).collect(), ..Observations::default() }
}

fn outcome(meta: &MetaState, seen: &Observations) -> (Verdict, Vec<Kind>) {
    let assessment = assess(meta, seen);
    let mut kinds: Vec<Kind> = assessment.problems.iter().map(|problem| problem.kind).collect();
    kinds.dedup();
    (assessment.verdict, kinds)
}

fn sentences(problems: &Value) -> Vec<String> {
    let sentence = |problem: &Value| [&problem["summary"], &problem["impact"]].map(|text| text.as_str().unwrap_or_default()).join(" ");
    problems.as_array().unwrap().iter().map(|problem| sentence(problem).trim().to_owned()).collect()
}

fn texts(assessment: &Assessment) -> Vec<String> {
    sentences(&json!(assessment.shown_problems(&|_| true)))
}

#[test]
fn every_kind_links_a_section_of_the_runbooks_and_is_in_the_manual() {
    let runbooks = include_str!("../../../../../docs/operate/runbooks.md");
    let anchors: BTreeSet<String> =
        runbooks.lines().filter_map(|line| line.strip_prefix("## ")).map(|title| title.to_lowercase().replace(' ', "-")).collect();
    for kind in Kind::ALL {
        assert!(anchors.contains(kind.anchor()), "{kind:?} has no runbook");
        assert!(include_str!("../../../../../docs/operate/monitoring.md").contains(&format!("`{}`", kind.name())), "{kind:?}");
    }
}

#[test]
fn unreadable_cold_days_affect_only_past_queries_and_missing_backups_only_add_risk() {
    let (meta, unreadable_cold_days) = (cluster(3), vec!["default".to_owned()]);
    let assessment = assess(&meta, &reporting(&[2], &Health { unreadable_cold_days, lacks_cold_backups: true, ..Health::default() }));
    let expected = [
        "Some samples in the cold store cannot be read. Users cannot query some past samples in workspace default.",
        "The cold store has the only copy of old days, and no backups are scheduled.",
    ];
    assert_eq!((assessment.verdict, texts(&assessment)), (Verdict::Degraded, expected.map(str::to_owned).to_vec()));
    assert_eq!(["default", "system"].map(|id| assessment.workspace_json(id, &|_| true)["verdict"].clone()), ["degraded", "healthy"]);
}

#[test]
fn a_refusal_degrades_the_cluster_and_names_its_series_only_to_their_readers() {
    let series = RefusedSeries { metric: Some("requests".into()), job: Some("api".into()), label: "id".into() };
    let refusal = WorkspaceRefusal { workspace: "default".into(), cause: RefusalCause::SeriesGrowth.into(), series: Some(series) };
    let unknown_cause = WorkspaceRefusal { cause: 999, ..refusal.clone() };
    let deleted = WorkspaceRefusal { workspace: "deleted".into(), ..refusal.clone() };
    let assessment =
        assess(&cluster(3), &reporting(&[1, 2], &Health { refusals: vec![refusal, unknown_cause, deleted], ..Health::default() }));
    let expected = "Workspace default is short of series memory, and refuses new series of the metric or job that grew most. \
        That is the metric \"requests\" in the job \"api\", whose label \"id\" has the most values. \
        Users cannot add such series in workspace default.";
    assert_eq!((assessment.verdict, texts(&assessment)), (Verdict::Degraded, vec![expected.to_owned()]));
    let own = assessment.workspace_json("default", &|_| true);
    assert_eq!(own["problems"][0]["series"], json!({"metric": "requests", "job": "api", "label": "id"}));
    assert_eq!(assessment.workspace_json("system", &|_| true)["verdict"], "healthy");
    for hidden in [json!(assessment.shown_problems(&|id| id != "default")), assessment.workspace_json("default", &|_| false)] {
        assert!(hidden.to_string().contains("grew most") && !hidden.to_string().contains("requests"), "{hidden}");
    }
}

#[test]
fn only_three_available_copies_are_full_redundancy() {
    let judged = |meta: &MetaState, down: &[u64]| {
        let assessment = assess(meta, &without(meta, down));
        (assessment.verdict, assessment.redundancy)
    };
    let mut meta = cluster(3);
    assert_eq!(judged(&cluster(1), &[]), (Verdict::Healthy, "none"));
    assert_eq!(judged(&meta, &[]), (Verdict::Healthy, "full"));
    assert_eq!(judged(&meta, &[3]), (Verdict::Degraded, "reduced"));
    assert_eq!(outcome(&meta, &without(&meta, &[3])).1, [Kind::NodeUnreachable, Kind::UnderReplicated]);

    meta.stores.remove(&3);
    meta.shards.values_mut().chain(&mut meta.group).for_each(|record| record.replicas.retain(|replica| replica.store != 3));
    assert_eq!(judged(&meta, &[]), (Verdict::Degraded, "reduced"));
    assert_eq!(outcome(&meta, &Observations::default()).1, [Kind::RedundancyReduced]);
    assert_eq!(judged(&meta, &[2]), (Verdict::Down, "none"));
}

#[test]
fn a_gap_degrades_its_workspace() {
    for (cause, kind) in [(GapCause::LostShard, Kind::SamplesLost), (GapCause::CancelledRestore, Kind::RestoreIncomplete)] {
        let mut meta = cluster(3);
        meta.workspaces.get_mut("default").unwrap().service.add_gap(Gap::new((0, 1), cause));
        assert_eq!(outcome(&meta, &Observations::default()).1, [kind]);
        assert_eq!(assess(&meta, &Observations::default()).workspace_json("default", &|_| true)["verdict"], "degraded");
    }
}

#[test]
fn two_of_three_nodes_down_stop_everything_although_no_replica_has_noticed() {
    let meta = cluster(3);
    let assessment = assess(&meta, &without(&meta, &[2, 3]));
    assert_eq!(assessment.verdict, Verdict::Down);
    assert_eq!(
        texts(&assessment),
        [
            "No majority of replicas is available for 2 shards. Users cannot write, query or evaluate all rules in any workspace.",
            "No majority of replicas is available for 1 control group. Users cannot evaluate all rules or get all notifications in workspace system.",
            "No majority of replicas is available for the meta group. Users cannot change settings in any workspace.",
            "This node cannot reach nodes disk-2 and disk-3.",
        ]
    );
    let own = assessment.workspace_json("default", &|_| true);
    assert_eq!(own["verdict"], "down");
    assert_eq!(
        sentences(&own["problems"]),
        ["A majority of the replicas is unavailable. Users cannot write, query, change settings or evaluate all rules in this workspace."]
    );
    assert!(!own.to_string().contains("disk-") && !own.to_string().contains("system"), "{own}");
}

#[test]
fn workspaces_without_their_key_are_down_and_listed_up_to_a_bound() {
    let mut meta = cluster(3);
    (0..30).for_each(|number| testing::workspace(&mut meta, &format!("w{number:02}"), 1));
    let locked = meta.shards.values().filter(|record| record.workspace.starts_with('w')).flat_map(|record| &record.replicas);
    let seen = Observations {
        unavailable: locked.map(|replica| (replica.replica, Unavailability::MissingKey)).collect(),
        ..Observations::default()
    };
    let assessment = assess(&meta, &seen);
    assert_eq!(assessment.verdict, Verdict::Degraded);
    let first = &json!(assessment.shown_problems(&|_| true))[0];
    assert_eq!((first["workspaces"].as_array().unwrap().len(), &first["workspaceCount"]), (WORKSPACES_LISTED_MAX, &json!(30)));
    assert_eq!(first["cannot"], json!(["write", "query", "evaluate_rules"]));
    assert!(texts(&assessment)[0].ends_with("in workspaces w00, w01, w02, w03, w04 and 25 more."));
    assert_eq!(texts(&assessment)[1], "The cause missing_key makes 90 replicas unavailable.");
    assert_eq!(assessment.workspace_json("w29", &|_| true)["verdict"], "down");
    assert_eq!(assessment.workspace_json("default", &|_| true), json!({"verdict": "healthy", "problems": []}));
}

#[test]
fn a_shard_of_an_earlier_generation_stops_only_queries_of_the_past() {
    let mut meta = cluster(3);
    let generations = &mut meta.workspaces.get_mut("default").unwrap().generations;
    generations.push(meta::state::GenerationRecord { generation: 2, rev: 2, from_ms: 5, shards: vec![77] });
    let unavailable = meta.shards[&1].replicas.iter().map(|replica| (replica.replica, Unavailability::Damaged)).collect();
    let assessment = assess(&meta, &Observations { unavailable, ..Observations::default() });
    assert_eq!((assessment.verdict, &assessment.workspace_json("default", &|_| true)["verdict"]), (Verdict::Degraded, &json!("degraded")));
    assert!(texts(&assessment)[0].ends_with("Users cannot query some past samples in workspace default."));
}

#[test]
fn the_finding_of_one_node_degrades_and_that_of_all_nodes_stops_the_cluster() {
    let meta = cluster(3);
    let full = Health { is_disk_full: true, ..Health::default() };
    let skewed = Health { lacks_time: true, is_clock_off: true, ..Health::default() };
    let leaderless = Health { leaderless_groups: vec![1], ..Health::default() };
    for (health, of_one, of_all) in [
        (&full, Kind::DiskFull, Kind::NoDiskSpace),
        (&skewed, Kind::ClockSkew, Kind::NoClusterTime),
        (&leaderless, Kind::ReplicaWithoutLeader, Kind::NoLeader),
    ] {
        assert_eq!(outcome(&meta, &reporting(&[1, 2], health)), (Verdict::Degraded, vec![of_one]));
        let (verdict, kinds) = outcome(&meta, &reporting(&[1, 2, 3], health));
        assert_eq!((verdict, kinds[0]), (Verdict::Down, of_all));
    }
    let spent = Health { is_reserve_spent: true, ..full };
    assert_eq!(outcome(&meta, &reporting(&[1], &spent)).0, Verdict::Degraded);
    assert_eq!(outcome(&meta, &reporting(&[1, 2], &spent)).0, Verdict::Down);
    assert_eq!(outcome(&meta, &Observations { reports: reporting(&[1], &spent).reports, ..without(&meta, &[3]) }).0, Verdict::Down);
    assert_eq!(
        texts(&assess(&cluster(1), &reporting(&[1], &spent))),
        [
            "Too few replicas have disk space for 2 shards. Users cannot write or evaluate all rules in any workspace.",
            "The disk is full on node disk-1."
        ]
    );
}

#[test]
fn damage_stops_queries_only_if_no_replica_is_intact() {
    let (meta, damaged) = (cluster(3), Health { damaged_shards: vec![1], ..Health::default() });
    assert_eq!(texts(&assess(&meta, &reporting(&[2], &damaged))), ["Stored data is damaged on node disk-2."]);
    let assessment = assess(&meta, &reporting(&[1, 2, 3], &damaged));
    assert_eq!(
        (assessment.verdict, &json!(assessment.shown_problems(&|_| true))[0]["workspaces"]),
        (Verdict::Degraded, &json!(["default"]))
    );
}

#[test]
fn the_problems_of_one_workspace_degrade_the_cluster_and_are_hidden_from_the_others() {
    let mut meta = cluster(3);
    let service = &mut meta.workspaces.get_mut("default").unwrap().service;
    (service.are_rules_paused, service.missing_range) = (true, Some((0, 1)));
    let ids = vec!["default".to_owned(), "deleted".to_owned()];
    let seen = reporting(&[2], &Health { failing_templates: ids.clone(), waiting_rules: ids, ..Health::default() });
    let assessment = assess(&meta, &seen);
    assert_eq!((assessment.verdict, assessment.redundancy), (Verdict::Degraded, "full"));
    assert_eq!(
        texts(&assessment),
        [
            "A restore has not brought back all samples. Users cannot query some past samples in workspace default.",
            "Rules are paused after a restore. Users cannot evaluate rules in workspace default.",
            "At least one rule group waits for samples after an outage, or is frozen during one. Users cannot get current results from the waiting groups in workspace default.",
            "A template of a receiver fails, so notifications have the default text. This affects workspace default.",
        ]
    );
    assert_eq!(assessment.workspace_json("default", &|_| true)["verdict"], "degraded");
    assert_eq!(assessment.workspace_json("system", &|_| true), json!({"verdict": "healthy", "problems": []}));
}

#[test]
fn a_warning_or_an_unready_node_degrades_the_cluster() {
    let seen = Observations { warnings: vec!["a warning".to_owned()], ..Observations::default() };
    assert_eq!(outcome(&cluster(1), &seen), (Verdict::Degraded, vec![Kind::Warning]));
    let seen = Observations { not_ready: Some("a reason".to_owned()), ..Observations::default() };
    assert_eq!(outcome(&cluster(1), &seen), (Verdict::Degraded, vec![Kind::NodeNotReady]));
}

fn overdue(duty: &str, workspace: &str, due_ms: i64) -> Health {
    let (duty, workspaces) = (duty.to_owned(), vec![workspace.to_owned()]);
    let (what, name, workspace) = ("some work".to_owned(), Some("secret".to_owned()), Some(workspace.to_owned()));
    Health { overdue: vec![OverdueWork { duty, what, name, workspace, due_ms, workspaces }], ..Health::default() }
}

#[test]
fn every_overdue_duty_is_named_with_its_oldest_work() {
    let meta = cluster(3);
    for duty in Duty::ALL.iter().map(|duty| duty.name()).chain(["of_a_later_release"]) {
        let reports = [(1, overdue(duty, "default", 9000)), (2, overdue(duty, "default", 1000)), (3, overdue(duty, "deleted", 0))];
        let assessment = assess(&meta, &Observations { reports: reports.into(), ..Observations::default() });
        let [shown] = &assessment.shown_problems(&|_| true)[..] else { panic!("{assessment:?}") };
        let expected = format!("Node disk-2 reports unfinished work of the duty {duty} in workspace default, since 1970-01-01T00:00:01");
        assert!(shown.summary.contains(&expected) && shown.summary.ends_with("That is \"secret\"."), "{shown:?}");
        assert_eq!(
            (assessment.verdict, shown.duty.as_deref(), &shown.workspaces[..]),
            (Verdict::Degraded, Some(duty), &["default".into()][..])
        );
        assert!(!assessment.shown_problems(&|_| false)[0].summary.contains("secret"));
        assert_eq!(["default", "system"].map(|id| assessment.workspace_json(id, &|_| true)["verdict"].clone()), ["degraded", "healthy"]);
        assert!(
            duty == "of_a_later_release" || include_str!("../../../../../docs/operate/monitoring.md").contains(&format!("| `{duty}` |"))
        );
    }
}

#[test]
fn late_scrapes_of_a_workspace_at_its_ingestion_rate_degrade_only_that_workspace() {
    let health = Health { rate_limited: vec!["default".to_owned()], ..overdue("scrapes", "default", 0) };
    let assessment = assess(&cluster(3), &reporting(&[1], &health));
    assert_eq!((assessment.verdict, &assessment.workspace_json("default", &|_| true)["verdict"]), (Verdict::Healthy, &json!("degraded")));
}

#[test]
fn backups_fail_until_the_next_good_one() {
    let job = |state, workspace: Option<&str>| Job {
        omissions: meta::backup::Omissions::default(),
        id: "j".to_owned(),
        task: Task::Create { workspace: workspace.map(str::to_owned), is_scheduled: false },
        state,
        started_ms: 0,
        updated_ms: 0,
        error: Some("a secret".to_owned()),
        progress: Progress::default(),
        shards: Vec::new(),
        workspaces: BTreeSet::new(),
    };
    let fails = |meta: &MetaState, hours: i64, interval_hours: Option<u64>| {
        let backup_interval = interval_hours.map(|hours| Duration::from_secs(hours * 3600));
        let assessment = assess(meta, &Observations { now_ms: hours * HOUR_MS, backup_interval, ..Observations::default() });
        assert!(!json!(assessment.shown_problems(&|_| true)).to_string().contains("a secret"));
        assessment.verdict == Verdict::Degraded
    };
    let mut meta = cluster(1);
    assert!(!fails(&meta, 99, None));
    meta.backup.jobs = vec![job(JobState::Failed, None), job(JobState::Succeeded, Some("default")), job(JobState::Running, None)];
    assert_eq!([fails(&meta, 1, None), fails(&meta, 25, None), fails(&meta, 25, Some(100))], [true, false, true]);
    meta.backup.jobs.push(job(JobState::Succeeded, None));
    assert!(!fails(&meta, 13, Some(1)));
}

#[test]
fn a_setting_degrades_the_cluster_only_if_it_must_agree() {
    let meta = cluster(3);
    let differing = |setting| Observations {
        differences: vec![SettingDifference { setting, groups: vec![vec![1, 3], vec![2]], changed_count: 1 }],
        ..Observations::default()
    };
    let expected = "--auth must be the same on all nodes, but has one value on nodes disk-1 and disk-3 and another on node disk-2. The value of \
        the node that changed last is on 1 of 3 nodes.";
    assert_eq!(texts(&assess(&meta, &differing(&settings::AUTH_ENABLED))), [expected]);
    assert_eq!(outcome(&meta, &differing(&settings::STORAGE_RETENTION)), (Verdict::Healthy, Vec::new()));
}

#[test]
fn the_lost_disk_of_a_node_that_has_returned_is_no_unreachable_node() {
    let mut meta = cluster(3);
    testing::register(&mut meta, 4, "");
    testing::register(&mut meta, 5, "");
    let is_missed = |meta: &MetaState, store| outcome(meta, &without(meta, &[store])).1.contains(&Kind::NodeUnreachable);
    assert!(is_missed(&meta, 1) && is_missed(&meta, 4));
    for (store, is_empty) in [(1, false), (4, true)] {
        meta.stores.get_mut(&5).unwrap().report.name = format!("disk-{store}");
        assert_eq!(is_missed(&meta, store), !is_empty);
    }
    meta.stores.get_mut(&5).unwrap().report.rpc_address = "disk-1:1".to_owned();
    assert!(!is_missed(&meta, 1));
}
