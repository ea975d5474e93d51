//! Properties of the decision, over every row of the route table.

use super::*;
use crate::access::subject::Asked;
use crate::routes::{self, Route, WorkspaceSource};
use auth::Home;
use auth::directory::{Command, Holder};
use auth::id::{Id, IdKind};
use auth::policy::{PolicyKind, Tags};
use auth::principal::{Credential, Identity};
use auth::session::SessionKeys;
use axum::http::Request;
use axum::routing::MethodFilter;
use proptest::prelude::*;
use proptest::sample::select;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap};

const WORKSPACE: &str = "arn:aws:aps:*:*:workspace/w";
const NAMESPACE: &str = "arn:aws:aps:*:*:rulegroupsnamespace/w/n";

/// A user with one policy, and a token with or without a policy of its own.
struct World {
    meta: MetaState,
    principal: Principal,
    /// The ARN that the routes of tags name, with `ID` for the workspace.
    tagged: String,
}

fn document(statements: &[Value]) -> String {
    json!({"Version": "2012-10-17", "Statement": statements}).to_string()
}

impl World {
    fn new(statements: &[Value], session: Option<&[Value]>) -> Self {
        let (mut meta, name, id) = (MetaState::default(), "u".to_owned(), Id::new(IdKind::User, [1; 10]));
        meta.directory.apply(Command::CreateUser { name: name.clone(), id: id.clone(), tags: Tags::new(), now_ms: 0 }).unwrap();
        let policy = Command::PutInlinePolicy { holder: Holder::User(name.clone()), name: "p".to_owned(), document: document(statements) };
        meta.directory.apply(policy).unwrap();
        let session_policy = session.map(|statements| PolicyDocument::parse(PolicyKind::Identity, &document(statements)).unwrap());
        let credential = Credential::Token(id.clone());
        let principal = Principal { identity: Identity::User { name, id }, credential, session_policy, expires_ms: None };
        Self { meta, principal, tagged: String::new() }
    }

    /// Adds the workspaces `w` and `other`, each with a tag `env` and a scraper that are named as it is.
    fn with_scrapers(mut self) -> Self {
        self.meta = MetaState { directory: self.meta.directory, ..meta::testing::founded(&[""]) };
        for id in ["w", "other"] {
            meta::testing::workspace(&mut self.meta, id, 1);
            let definition = json!({"data": "", "version": 1, "created_ms": 1, "modified_ms": 1, "tags": {"owner": "u"}});
            let scraper = json!({"source": {"subnet_ids": [], "security_group_ids": []}, "definition": definition});
            let record = self.meta.workspaces.get_mut(id).unwrap();
            record.tags.insert("env".to_owned(), id.to_owned());
            record.service.scrapers.insert(id.to_owned(), serde_json::from_value(scraper).unwrap());
        }
        self
    }

    fn with<T>(&self, route: &Route, workspace: &str, namespace: &str, ask: impl FnOnce(&Decider<'_>, &Subject) -> T) -> T {
        let (home, sessions) = (Home::default(), SessionKeys::default());
        let view = View { home: &home, directory: &self.meta.directory, root: None, sessions: &sessions, unseal: &|_, _| None };
        let parts = [("workspace", workspace), ("id", workspace), ("name", namespace), ("group", "g"), ("scraper", workspace)].into_iter();
        let mut path: HashMap<String, String> = parts
            .filter(|(part, _)| route.path.contains(&format!("{{{part}}}")))
            .map(|(part, value)| (part.into(), value.into()))
            .collect();
        path.insert("resource".to_owned(), self.tagged.replace("ID", workspace));
        let head = Request::get("/").header("x-scope-orgid", workspace).body(()).unwrap().into_parts().0;
        let asked = Asked::new(route.action.unwrap(), route, &path, &head).unwrap();
        let body = json!({"name": namespace, "destination": {"ampConfiguration": {"workspaceArn": home.workspace(workspace)}}});
        let subjects = asked.subjects(body.to_string().as_bytes(), &home);
        let environment = Environment::at(0, None, false);
        ask(&Decider { view: &view, meta: &self.meta, principal: &self.principal, environment, resource_policy: &|_| None }, &subjects[0])
    }

    fn decide(&self, route: &Route, workspace: &str, namespace: &str) -> Verdict {
        self.with(route, workspace, namespace, |decider, subject| decider.decide(Some(route.endpoint), subject))
    }

    fn allows(&self, route: &Route) -> bool {
        self.decide(route, "w", "n").is_allowed()
    }

    fn shows_secrets(&self) -> bool {
        let route = guarded().find(|route| route.action == Some(Action::DescribeAlertManagerDefinition)).unwrap();
        self.allows(route) && self.with(route, "w", "n", |decider, subject| decider.shows_secrets(subject))
    }
}

fn guarded() -> impl Iterator<Item = &'static Route> {
    routes::all().filter(|route| route.action.is_some())
}

fn of_workspaces() -> impl Iterator<Item = &'static Route> {
    guarded().filter(|route| route.workspace != WorkspaceSource::None)
}

fn statement(effect: &str, actions: &[&str], resource: &str) -> Value {
    json!({"Effect": effect, "Action": actions, "Resource": resource})
}

fn allow(actions: &[&str]) -> Value {
    statement("Allow", actions, "*")
}

fn scoped(action: &str, key: &str) -> Value {
    json!({"Effect": "Allow", "Action": action, "Resource": "*", "Condition": {"StringEquals": {key: "{team=\"a\"}"}}})
}

fn any_statement(effect: &'static str) -> impl Strategy<Value = Value> {
    let patterns = ["aps:*", "aps:Get*", "aps:Put*", "aps:*RuleGroupsNamespace", "aps:QueryMetrics", "aps:RemoteWrite"];
    let action = prop_oneof![select(patterns.to_vec()), select(Action::ALL).prop_map(Action::as_str)];
    let resource = select(vec!["*", "*", WORKSPACE, NAMESPACE, "arn:aws:aps:*:*:workspace/system"]);
    let labels = ["aps:LabelMatchers", "aps:RequiredLabels"].map(|key| json!({"StringEquals": {key: "{team=\"a\"}"}}));
    let conditions = [None, None, Some(json!({"Bool": {"aws:SecureTransport": "false"}}))].into_iter();
    let conditions: Vec<_> = conditions.chain(labels.into_iter().filter(|_| effect == "Allow").map(Some)).collect();
    let negated = || prop::bool::weighted(0.2);
    (prop::collection::vec(action, 1..4), negated(), resource, negated(), select(conditions)).prop_map(
        move |(actions, not_action, resource, not_resource, condition)| {
            let mut statement = json!({"Effect": effect});
            statement[if not_action { "NotAction" } else { "Action" }] = json!(actions);
            statement[if not_resource { "NotResource" } else { "Resource" }] = json!(resource);
            condition.into_iter().for_each(|condition| statement["Condition"] = condition);
            statement
        },
    )
}

fn any_statements() -> impl Strategy<Value = Vec<Value>> {
    prop::collection::vec(prop_oneof![4 => any_statement("Allow"), 1 => any_statement("Deny")], 1..6)
}

/// The routes that read, write and delete one namespace, found by their paths.
fn namespace_routes() -> [Vec<&'static Route>; 3] {
    let is_of_one = |route: &&Route| route.path.contains("/rulegroupsnamespaces/{name}") || route.path.contains("/rules/{name}");
    let class = |route: &Route| [MethodFilter::GET, MethodFilter::DELETE].iter().position(|method| route.methods == *method).unwrap_or(2);
    [0, 1, 2].map(|wanted| guarded().filter(is_of_one).filter(|route| class(route) == wanted).collect())
}

/// The routes of a workspace that show or change no series, by the end of their paths. A new route fails the test of label scopes until
/// it is listed here or restricted.
fn is_without_series(route: &Route) -> bool {
    const READ: &str = "/status/buildinfo /status/config /status/flags /status/runtimeinfo /status/walreplay /status/health /features \
        /format_query /parse_query /openapi.yaml /openapi.json /check_rules /check_alertmanager /limits /otlp \
        /rule-settings /workspaces/{workspace} /configuration /policy /alertmanager/definition /mimir/api/v1/alerts \
        /grants /api/v2/status /api/v2/receivers /anomalydetectors /anomalydetectors/{detector}";
    let is_listed = |ends: &str| ends.split_whitespace().any(|end| route.path.ends_with(end));
    is_listed("/alias /logging /logging/query") || (route.action.is_some_and(Action::is_read) && is_listed(READ))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn adding_a_deny_never_allows_more(
        statements in any_statements(),
        session in prop::option::weighted(0.3, any_statements()),
        deny in any_statement("Deny"),
        is_in_session: bool,
    ) {
        let before = World::new(&statements, session.as_deref());
        let after = match session {
            Some(session) if is_in_session => World::new(&statements, Some(&[session, vec![deny]].concat())),
            session => World::new(&[statements, vec![deny]].concat(), session.as_deref()),
        };
        for route in guarded().filter(|route| route.workspace != WorkspaceSource::Header) {
            for workspace in ["w", "system"] {
                let (old, new) = (before.decide(route, workspace, "n"), after.decide(route, workspace, "n"));
                prop_assert!(!new.is_allowed() || (old.is_allowed() && old.reads == new.reads && old.writes == new.writes), "{}", route.path);
            }
            let hides = |world: &World| world.with(route, "w", "n", |decider, subject| decider.hides_namespace(route.endpoint, subject, "n"));
            prop_assert!(hides(&after) || !hides(&before), "{}", route.path);
        }
        prop_assert!(!after.shows_secrets() || before.shows_secrets());
    }

    #[test]
    fn a_policy_that_does_not_name_the_action_of_dashboards_treats_them_as_ingest_rules(
        statements in any_statements(),
        session in prop::option::weighted(0.3, any_statements()),
    ) {
        prop_assume!(!json!([statements, session]).to_string().contains("PutDashboard"));
        let world = World::new(&statements, session.as_deref());
        for workspace in ["w", "system"] {
            let routes = guarded().filter(|route| route.action == Some(Action::PutIngestRules));
            let allowed: Vec<bool> = routes.map(|route| world.decide(route, workspace, "n").is_allowed()).collect();
            prop_assert!(allowed.iter().all(|one| *one == allowed[0]));
        }
    }

    #[test]
    fn all_paths_of_an_endpoint_decide_alike(statements in any_statements()) {
        let (world, mut seen) = (World::new(&statements, None), BTreeMap::new());
        for route in of_workspaces() {
            let Verdict { reads, writes, denial, .. } = world.decide(route, "w", "n");
            let key = format!("{:?} {:?} {:?}", route.endpoint, route.action, ["{name}", "{group}"].map(|part| route.path.contains(part)));
            let outcome = (reads, writes, denial);
            prop_assert_eq!(&*seen.entry(key).or_insert_with(|| outcome.clone()), &outcome, "{}", route.path);
        }
    }

    #[test]
    fn a_label_scoped_caller_gets_nothing_outside_its_scope(
        denies in prop::collection::vec(any_statement("Deny"), 0..3),
        denies_data: bool,
        layout in 0..3,
    ) {
        let data = ["aps:QueryMetrics", "aps:RemoteWrite"];
        let rest = json!({"Effect": "Allow", "NotAction": data, "Resource": "*"});
        let mut statements = [vec![scoped(data[0], "aps:LabelMatchers"), scoped(data[1], "aps:RequiredLabels"), rest.clone()], denies].concat();
        statements.extend(denies_data.then(|| statement("Deny", &data, "*")));
        let world = match layout {
            0 => World::new(&statements, None),
            1 => World::new(&[allow(&["aps:*"])], Some(&statements)),
            // A token that leaves out the restricted actions does not lift the restriction.
            _ => World::new(&statements, Some(&[rest])),
        };
        // These decide on each entry as on a request to the route of its current form.
        let is_history = |route: &Route| matches!(route.endpoint, Endpoint::Undo(_)) && route.action == Some(Action::DescribeWorkspace);
        for route in of_workspaces().filter(|route| !is_without_series(route) && !is_history(route)) {
            let verdict = world.decide(route, "w", "n");
            let scope = if route.action.is_some_and(Action::is_read) { &verdict.reads } else { &verdict.writes };
            prop_assert!(!verdict.is_allowed() || scope.to_string() == "{team=\"a\"}", "{:?} {}", route.methods, route.path);
        }
    }
}

#[test]
fn a_label_scoped_caller_keeps_the_routes_that_show_no_series() {
    let world = World::new(
        &[scoped("aps:QueryMetrics", "aps:LabelMatchers"), json!({"Effect": "Allow", "NotAction": "aps:QueryMetrics", "Resource": "*"})],
        None,
    );
    of_workspaces().filter(|route| is_without_series(route)).for_each(|route| assert!(world.allows(route), "{}", route.path));
}

#[test]
fn a_restriction_holds_where_its_statement_allows_nothing() {
    let mut over_tls = scoped("aps:QueryMetrics", "aps:LabelMatchers");
    over_tls["Condition"]["Bool"] = json!({"aws:SecureTransport": "true"});
    let world = World::new(&[over_tls, allow(&["aps:PutRulerConfig"])], None);
    assert!(!of_workspaces().any(|route| world.allows(route)));
}

#[test]
fn a_deny_on_a_namespace_holds_on_all_its_routes_under_either_action() {
    for family in namespace_routes() {
        assert!(family.len() >= 7, "{family:?}");
        for action in family.iter().map(|route| route.action.unwrap().as_str()).chain(["aps:*"]) {
            let only_others =
                json!({"Effect": "Deny", "Action": action, "NotResource": [WORKSPACE, "arn:aws:aps:*:*:rulegroupsnamespace/w/m"]});
            for (deny, spares_others) in
                [(statement("Deny", &[action], NAMESPACE), true), (only_others, true), (statement("Deny", &[action], "*"), false)]
            {
                let world = World::new(&[allow(&["aps:*"]), deny], None);
                for route in &family {
                    let allowed = [world.allows(route), world.decide(route, "w", "m").is_allowed()];
                    assert_eq!(allowed, [false, spares_others], "{action}: {:?} {}", route.methods, route.path);
                }
            }
        }
    }
    let world = World::new(&[allow(&["aps:*"]), statement("Deny", &["aps:*RulerConfig"], WORKSPACE)], None);
    assert!(!namespace_routes().iter().flatten().any(|route| world.allows(route)));
}

#[test]
fn a_deny_on_a_workspace_closes_every_route_to_what_belongs_to_it() {
    let concerns_one = |route: &&Route| {
        let names_part = ["{scraper}", "{*resource}", "/cluster/workspaces/{id}"].iter().any(|part| route.path.contains(part));
        names_part || route.workspace != WorkspaceSource::None || route.action == Some(Action::CreateScraper)
    };
    let by_tag = json!({"Effect": "Deny", "Action": "*", "Resource": "*", "Condition": {"StringEquals": {"aws:ResourceTag/env": "w"}}});
    for route in guarded().filter(concerns_one) {
        let action = route.action.unwrap().as_str();
        for deny in [statement("Deny", &["*"], WORKSPACE), statement("Deny", &[action], WORKSPACE), by_tag.clone()] {
            let mut world = World::new(&[allow(&["*"]), deny.clone()], None).with_scrapers();
            for tagged in ["workspace/ID", "rulegroupsnamespace/ID/n", "scraper/ID"] {
                world.tagged = format!("arn:aws:aps:local:000000000000:{tagged}");
                let allowed = [world.allows(route), world.decide(route, "other", "n").is_allowed()];
                assert_eq!(allowed, [false, true], "{deny}: {:?} {} {tagged}", route.methods, route.path);
            }
        }
    }
    for family in namespace_routes() {
        for action in family.iter().map(|route| route.action.unwrap().as_str()) {
            let world = World::new(&[allow(&["aps:*"]), statement("Deny", &[action], WORKSPACE)], None);
            family.iter().for_each(|route| assert!(!world.allows(route), "{action}: {:?} {}", route.methods, route.path));
        }
    }
}

#[test]
fn a_deny_by_the_tags_of_scrapers_does_not_test_those_of_their_workspace() {
    let route = guarded().find(|route| route.action == Some(Action::DeleteScraper)).unwrap();
    for (owner, is_allowed) in [("u", true), ("v", false)] {
        let mut deny = statement("Deny", &["aps:DeleteScraper"], "*");
        deny["Condition"] = json!({"StringNotEquals": {"aws:ResourceTag/owner": owner}});
        assert_eq!(World::new(&[allow(&["aps:*"]), deny], None).with_scrapers().allows(route), is_allowed);
    }
}

#[test]
fn a_deny_of_queries_or_writes_closes_the_routes_that_store_rules() {
    let stores_rules = |route: &Route| match route.endpoint {
        Endpoint::Ruler(_) => route.action == Some(Action::PutRulerConfig) && route.path.contains("{name}"),
        _ => matches!(route.action, Some(Action::CreateRuleGroupsNamespace | Action::PutRuleGroupsNamespace)),
    };
    assert_eq!(of_workspaces().filter(|route| stores_rules(route)).count(), 18);
    for action in [Action::QueryMetrics, Action::RemoteWrite] {
        let world = World::new(&[allow(&["aps:*"]), statement("Deny", &[action.as_str()], WORKSPACE)], None);
        for route in of_workspaces().filter(|route| route.action != Some(action)) {
            let sends_alerts = route.endpoint == Endpoint::Ruler(routes::RulerEndpoint::PutSettings);
            let sends_data = action == Action::QueryMetrics && (sends_alerts || route.action == Some(Action::PutForwarding));
            assert_eq!(world.allows(route), !stores_rules(route) && !sends_data, "{action}: {:?} {}", route.methods, route.path);
            assert!(world.decide(route, "other", "n").is_allowed(), "{action}: {}", route.path);
        }
    }
    for deny in [
        statement("Deny", &["aps:*"], WORKSPACE),
        json!({"Effect": "Deny", "NotAction": "aps:List*", "Resource": WORKSPACE}),
        json!({"Effect": "Deny", "Action": "aps:QueryMetrics", "NotResource": "arn:aws:aps:*:*:workspace/other"}),
    ] {
        let world = World::new(&[allow(&["aps:*"]), deny.clone()], None);
        for route in of_workspaces().filter(|route| stores_rules(route)) {
            let allowed = [world.allows(route), world.decide(route, "other", "n").is_allowed()];
            assert_eq!(allowed, [false, true], "{deny}: {:?} {}", route.methods, route.path);
        }
    }
}

#[test]
fn the_action_of_dashboards_opens_and_closes_exactly_their_routes() {
    let own = allow(&["aps:PutDashboard"]);
    let editors =
        [World::new(&[own.clone(), statement("Deny", &["aps:PutIngestRules"], "*")], None), World::new(&[allow(&["aps:*"])], Some(&[own]))];
    let denied = World::new(&[allow(&["aps:*"]), statement("Deny", &["aps:PutDashboard"], "*")], None);
    for route in of_workspaces() {
        let is_change = route.path.ends_with("{dashboard}") && route.methods != MethodFilter::GET;
        assert_eq!([editors[0].allows(route), editors[1].allows(route), !denied.allows(route)], [is_change; 3], "{}", route.path);
    }
}

#[test]
fn a_deny_of_remote_read_or_otlp_closes_exactly_their_routes() {
    for (action, ends) in [("aps:RemoteRead", &["/read"][..]), ("aps:WriteOtlp", &["/v1/metrics", "/Export"])] {
        let world = World::new(&[allow(&["aps:*"]), statement("Deny", &[action], "*")], None);
        for route in of_workspaces() {
            assert_eq!(world.allows(route), !ends.iter().any(|end| route.path.ends_with(end)), "{action}: {}", route.path);
        }
    }
}

#[test]
fn a_policy_that_allows_only_the_action_and_resource_of_a_route_still_allows_it() {
    for route in of_workspaces() {
        let (action, resource) =
            World::new(&[allow(&["aps:*"])], None).with(route, "w", "n", |_, subject| (subject.action, subject.resource.to_string()));
        let other_actions = json!({"Effect": "Deny", "NotAction": action, "Resource": "*"});
        let other_resources = json!({"Effect": "Deny", "Action": "aps:*", "NotResource": resource});
        let world = World::new(&[statement("Allow", &[action.as_str()], &resource), other_actions, other_resources], None);
        // A destination gets all series, so its author must be allowed to read them too.
        assert_eq!(world.allows(route), action != Action::PutForwarding, "{:?} {}", route.methods, route.path);
    }
}

#[test]
fn only_a_policy_that_names_system_changes_its_series() {
    let system = "arn:aws:aps:*:*:workspace/system";
    let named = [json!({"Effect": "Allow", "Action": "aps:*", "Resource": [system, "arn:aws:aps:*:*:rulegroupsnamespace/system/*"]})];
    let (everywhere, almost) = ([allow(&["aps:*"])], [statement("Allow", &["aps:*"], "arn:aws:aps:*:*:workspace/syste*")]);
    // These change how alerts are delivered, end a query, or are refused for `system` anyway.
    let harmless = "/alias /logging /logging/query /definition /mimir/api/v1/alerts /silences /silence/{id} /cancel /clean_tombstones \
        /receivers/test /workspaces/{workspace} /anomalydetectors /anomalydetectors/{detector} /{version}/alertmanager";
    let worlds = [
        World::new(&everywhere, None),
        World::new(&everywhere, Some(&named)),
        World::new(&almost, None),
        World::new(&named, Some(&everywhere)),
    ];
    for route in of_workspaces().filter(|route| !route.path.contains("/anomalydetectors/")) {
        let action = route.action.unwrap();
        let is_open = action.is_read()
            || matches!(action, Action::DeleteResourcePolicy | Action::CleanTombstones)
            || harmless.split_whitespace().any(|end| route.path.ends_with(end));
        let allowed = worlds.each_ref().map(|world| world.decide(route, "system", "n").is_allowed());
        assert_eq!(
            [allowed[0], allowed[1], allowed[2] && !is_open, allowed[3]],
            [is_open, is_open, false, true],
            "{action} {}",
            route.path
        );
    }
}

#[test]
fn secrets_are_shown_to_whoever_may_replace_the_definition_or_is_given_the_action_by_name() {
    let (pattern, name, all) = (allow(&["aps:Describe*"]), allow(&["aps:DescribeAlertManagerDefinition"]), allow(&["aps:*"]));
    let no_put = statement("Deny", &["aps:Put*"], "*");
    for (statements, session, expected) in [
        (vec![pattern.clone()], None, false),
        (vec![name.clone()], None, true),
        (vec![all.clone()], None, true),
        (vec![all.clone(), no_put], None, false),
        (vec![all.clone()], Some(vec![pattern.clone()]), false),
        (vec![all], Some(vec![name.clone()]), true),
        (vec![pattern], Some(vec![name]), false),
    ] {
        assert_eq!(World::new(&statements, session.as_deref()).shows_secrets(), expected, "{statements:?} {session:?}");
    }
}

#[test]
fn a_scraper_needs_its_source_and_unrestricted_writes_and_shows_its_configuration_only_to_some() {
    let control = |operation| guarded().find(|route| route.endpoint == Endpoint::Control(operation)).unwrap();
    let source = statement("Allow", &["flotilla:UseScrapeSource"], "arn:aws:aps:*:*:scrapesource/lab");
    let (all, update) = (allow(&["aps:*"]), allow(&["aps:Describe*", "aps:UpdateScraper"]));
    for (statements, names, may_scrape, shows) in [
        (vec![all.clone()], ("lab", "w"), false, false),
        (vec![all.clone(), source.clone()], ("lab", "w"), true, true),
        (vec![all.clone(), source.clone()], ("other", "w"), false, false),
        (vec![all, source.clone()], ("lab", "system"), false, false),
        (vec![update.clone(), source.clone()], ("lab", "w"), false, false),
        (vec![update, source.clone(), scoped("aps:RemoteWrite", "aps:RequiredLabels")], ("lab", "w"), false, false),
        (vec![allow(&["aps:Describe*", "aps:RemoteWrite"]), source], ("lab", "w"), true, false),
        (vec![allow(&["aps:DescribeScraper"])], ("lab", "w"), false, true),
    ] {
        let decided = World::new(&statements, None).with(control(Operation::DescribeScraper), "w", "n", |decider, subject| {
            (decider.scraper_denial(names.0, names.1).is_none(), decider.shows_scraper(subject, names.0, names.1))
        });
        assert_eq!(decided, (may_scrape, shows), "{statements:?} {names:?}");
    }
}

#[test]
fn diagnostics_need_an_administrator_or_the_full_name_of_their_action() {
    let all = allow(&["flotilla:*"]);
    let reads = [allow(&["flotilla:Read*"])];
    let named = [allow(&["flotilla:ReadDiagnostics"])];
    let all_but = |action| World::new(&[all.clone(), statement("Deny", &[action], "*")], None);
    for route in guarded().filter(|route| route.path.starts_with("/debug/")) {
        assert!(World::new(&named, None).allows(route) && all_but("flotilla:ChangeCluster").allows(route));
        assert!(!all_but("flotilla:ChangeIdentities").allows(route) && !all_but("flotilla:ReadDiagnostics").allows(route));
        assert!(!World::new(&reads, None).allows(route) && !World::new(&reads, Some(&named)).allows(route));
        assert!(!World::new(std::slice::from_ref(&all), Some(&reads)).allows(route));
    }
}
