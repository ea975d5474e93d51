use super::*;
use crate::MetaCommand;
use crate::backup::{BackupCommand, Restore, Task};
use crate::command::{decode, encode};
use crate::content::ContentId;
use crate::recovery::Decision;
use crate::scraper::ScraperSource;
use crate::testing::{founded, workspace};

fn cluster() -> MetaState {
    let mut state = MetaState { level: LEVEL_SCRAPERS, ..founded(&["", "", ""]) };
    ["a", "b", "default"].into_iter().for_each(|id| workspace(&mut state, id, 1));
    state
}

fn sealed(workspace: &str, data: &str) -> SealedConfiguration {
    SealedConfiguration { workspace: workspace.into(), placement_key: 7, data: data.into(), scrapers_max: 2, author: None }
}

fn create(workspace: &str, data: &str) -> ScraperCommand {
    let source = ScraperSource { cluster_arn: None, subnet_ids: vec!["subnet-1".into()], security_group_ids: Vec::new() };
    ScraperCommand::Create { alias: None, source, configuration: sealed(workspace, data), tags: [("k".into(), "v".into())].into() }
}

fn update(version: u64, workspace: &str, data: &str) -> ScraperCommand {
    ScraperCommand::Update { version, alias: Some("new".into()), configuration: sealed(workspace, data) }
}

fn with_token(state: &mut MetaState, id: &str, command: ScraperCommand, token: (&str, u64)) -> MetaResponse {
    let command = MetaCommand::Scraper { id: id.into(), command, token: (token.0.into(), token.1), now_ms: 5 };
    let (before, response) = (state.clone(), state.apply(decode(&encode(&command)).unwrap()));
    assert!(matches!(response, MetaResponse::Scraper { .. }) || *state == before, "a refusal changes nothing");
    state.detach_contents();
    assert_eq!(decode::<MetaState>(&encode(state)).unwrap(), *state);
    response
}

/// Applies a command with a new token, and returns the kind of the response.
fn apply(state: &mut MetaState, id: &str, command: ScraperCommand) -> String {
    let token = state.revision.to_string();
    serde_json::to_value(with_token(state, id, command, (&token, 0))).unwrap()["kind"].as_str().unwrap().to_owned()
}

fn restore(state: &mut MetaState, command: BackupCommand) {
    let response = state.apply(decode(&encode(&MetaCommand::Backup { job: "j".into(), command, now_ms: 9 })).unwrap());
    assert!(matches!(response, MetaResponse::Revision { .. }), "{response:?}");
}

#[test]
fn a_scraper_is_created_moved_and_deleted_with_its_workspace() {
    let mut state = cluster();
    assert_eq!(apply(&mut state, "s", create("a", "one")), "scraper");
    assert_eq!(state.content_ids(), [&ContentId::of("one")].into());
    assert!(state.workspaces["a"].control_group.is_some() && state.workspaces["b"].control_group.is_none());
    assert_eq!(apply(&mut state, "s", create("b", "one")), "conflict");
    assert_eq!(apply(&mut state, "s", update(2, "b", "two")), "conflict");
    assert_eq!(apply(&mut state, "s", update(1, "c", "two")), "not_found");
    assert_eq!(apply(&mut state, "s", update(1, "b", "two")), "scraper");
    let (record, scraper) = state.scraper("s").unwrap();
    assert_eq!((record.id.as_str(), scraper.definition.version, scraper.definition.tags.len()), ("b", 2, 1));
    assert!(record.control_group.is_some() && state.workspaces["a"].service.is_empty());
    state.apply(MetaCommand::DeleteWorkspace { id: "b".into(), token: None });
    assert!(state.content_ids().is_empty());
    assert_eq!(apply(&mut state, "s", ScraperCommand::Delete), "missing");
}

#[test]
fn a_configuration_for_an_earlier_workspace_with_the_same_id_is_refused() {
    let mut state = cluster();
    state.workspaces.get_mut("a").unwrap().placement_key = 8;
    assert_eq!(apply(&mut state, "s", create("a", "one")), "not_found");
}

#[test]
fn a_repeated_token_returns_the_first_scraper_and_changes_nothing() {
    let mut state = cluster();
    for (id, repeated_id, command) in [("s", "t", create("a", "x")), ("s", "s", update(1, "b", "y")), ("s", "s", ScraperCommand::Delete)] {
        let token = state.revision.to_string();
        let first = with_token(&mut state, id, command.clone(), (&token, 1));
        let once = state.clone();
        assert!(matches!(&first, MetaResponse::Scraper { id, .. } if id == "s"), "{first:?}");
        assert_eq!(with_token(&mut state, repeated_id, command.clone(), (&token, 1)), first);
        assert!(matches!(with_token(&mut state, repeated_id, command, (&token, 2)), MetaResponse::Conflict { .. }));
        assert_eq!(state, once);
    }
}

#[test]
fn scrapers_their_bytes_and_their_tags_are_bounded() {
    let mut state = cluster();
    assert_eq!(["1", "2", "3"].map(|id| apply(&mut state, id, create("a", "x"))), ["scraper", "scraper", "full"]);
    assert_eq!(apply(&mut state, "3", create("b", "x")), "scraper");
    assert_eq!(apply(&mut state, "3", update(1, "a", "x")), "full");
    assert_eq!(apply(&mut state, "1", update(1, "a", "y")), "scraper");
    let large = Content::Detached(ContentId { sha256: String::new(), bytes: DOCUMENT_BYTES_MAX - 1 });
    state.workspaces.get_mut("a").unwrap().service.scrapers.get_mut("2").unwrap().definition.data = large;
    assert_eq!(apply(&mut state, "1", update(2, "a", "yy")), "full");
    let tag = |count: usize, remove: &str| ScraperCommand::Tag {
        add: (0..count).map(|n| (n.to_string(), String::new())).collect(),
        remove: vec![remove.into()],
    };
    assert_eq!([tag(TAGS_MAX, "none"), tag(TAGS_MAX, "k")].map(|command| apply(&mut state, "1", command)), ["full", "scraper"]);
}

#[test]
fn below_the_level_nothing_is_stored_that_an_older_binary_cannot_read() {
    let mut state = MetaState { level: LEVEL_SCRAPERS - 1, ..cluster() };
    assert_eq!(apply(&mut state, "s", create("a", "x")), "conflict");
    state.workspaces.get_mut("a").unwrap().service.is_configured = true;
    assert!(!String::from_utf8_lossy(&encode(&state)).contains("scraper"));
}

#[test]
fn a_restore_adds_paused_scrapers_and_keeps_those_that_exist() {
    let mut state = cluster();
    let record = Box::new(state.workspaces["default"].clone());
    apply(&mut state, "own", create("default", "x"));
    apply(&mut state, "moved", create("b", "x"));
    let scraper = Box::new(state.scraper("own").unwrap().1.clone());
    restore(&mut state, BackupCommand::Start { task: Task::Restore(Restore::default()) });
    restore(&mut state, BackupCommand::PutWorkspace { record, shards: 1 });
    for id in ["own", "moved", "restored"] {
        restore(&mut state, BackupCommand::PutScraper { workspace: "default".into(), id: id.into(), scraper: scraper.clone() });
    }
    let paused = |state: &MetaState| Vec::from_iter(state.workspaces["default"].service.scrapers.values().map(|one| one.is_paused));
    assert_eq!(paused(&state), [false, true]);
    apply(&mut state, "restored", update(1, "default", "x"));
    assert_eq!(paused(&state), [false, false]);
}

#[test]
fn c12_a_recovery_reverts_the_scrapers_whose_content_no_survivor_has() {
    let mut state = cluster();
    apply(&mut state, "edited", create("a", "old"));
    apply(&mut state, "moved", create("a", "old"));
    let mut newer = state.clone();
    apply(&mut newer, "edited", update(1, "a", "lost"));
    apply(&mut newer, "moved", update(1, "b", "lost"));
    apply(&mut newer, "added", create("b", "lost"));
    let (newer_state, lost_contents) = (serde_json::to_string(&newer).ok(), [ContentId::of("lost")].into());
    let before = state.workspaces["a"].service.scrapers.clone();
    state
        .apply(MetaCommand::Recover { decision: Decision { lost: [3].into(), groups: Vec::new(), newer_state, lost_contents, now_ms: 6 } });
    assert!(state.revision >= newer.revision && state.workspaces["b"].service.scrapers.is_empty());
    assert_eq!(state.workspaces["a"].service.scrapers, before);
}

#[test]
fn the_source_is_named_by_the_cluster_or_by_the_first_subnet() {
    let vpc = ScraperSource { cluster_arn: None, subnet_ids: vec!["subnet-1".into(), "subnet-2".into()], security_group_ids: Vec::new() };
    let eks = ScraperSource { cluster_arn: Some("arn:aws:eks:r:000000000000:cluster/prod".into()), ..vpc.clone() };
    assert_eq!([vpc.name(), eks.name()], ["subnet-1", "prod"]);
}

#[test]
fn scrapers_have_these_encodings() {
    fn json(value: &impl serde::Serialize) -> String {
        serde_json::to_string(value).unwrap()
    }
    let source = r#""source":{"cluster_arn":null,"subnet_ids":["subnet-1"],"security_group_ids":[]}"#;
    let configuration = r#""configuration":{"workspace":"a","placement_key":7,"data":"x","scrapers_max":2}"#;
    assert_eq!(json(&create("a", "x")), format!(r#"{{"kind":"create","alias":null,{source},{configuration},"tags":{{"k":"v"}}}}"#));
    assert_eq!(json(&update(1, "a", "x")), format!(r#"{{"kind":"update","version":1,"alias":"new",{configuration}}}"#));
    assert_eq!(json(&ScraperCommand::Tag { add: [].into(), remove: vec!["k".into()] }), r#"{"kind":"tag","add":{},"remove":["k"]}"#);
    let delete = MetaCommand::Scraper { id: "s".into(), command: ScraperCommand::Delete, token: ("t".into(), 1), now_ms: 2 };
    assert_eq!(json(&delete), r#"{"kind":"scraper","id":"s","command":{"kind":"delete"},"token":["t",1],"now_ms":2}"#);
    assert_eq!(json(&MetaResponse::Scraper { id: "s".into(), tags: [].into() }), r#"{"kind":"scraper","id":"s","tags":{}}"#);
    let definition = r#""definition":{"data":"x","version":1,"created_ms":1,"modified_ms":2,"tags":{}}"#;
    let put =
        format!(r#"{{"kind":"put_scraper","workspace":"a","id":"s","scraper":{{"alias":null,{source},{definition},"is_paused":true}}}}"#);
    assert_eq!(json(&serde_json::from_str::<BackupCommand>(&put).unwrap()), put);
}
