use super::credentials::{Data, REFRESH, RETRY, ReadError};
use super::lists::{Listed, OBJECTS_MAX, Object, ObjectId, Unread};
use super::*;
use crate::definitions::Pool;
use crate::discovery::kubernetes::KubernetesError;
use futures::FutureExt;
use futures::channel::mpsc;
use kube::api::DynamicObject;
use parking_lot::Mutex;
use scrape_config::discovery::KubernetesApi;
use scrape_config::http::{Authentication, Value as Text};
use scrape_config::source::{Access, KubernetesSource, MonitorSelection, Source, Sources};
use serde_json::{Value, json};
use tokio::sync::watch;

fn object(namespace: &str, name: &str, spec: Value) -> Arc<DynamicObject> {
    let metadata = json!({"namespace": namespace, "name": name, "creationTimestamp": "2020-01-01T00:00:00Z"});
    Arc::new(serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap())
}

fn source(name: &str, monitors: Vec<MonitorSelection>) -> Source {
    let api = KubernetesApi::InCluster;
    let cluster = KubernetesSource {
        api,
        scrape_token_file: None,
        ca_file: None,
        token_recipients: Vec::new(),
        token_node_ports: Vec::new(),
        api_server_name: String::new(),
        omits_token_over_http: false,
        monitors,
    };
    Source { name: name.to_owned(), kubernetes: Some(cluster), ..Source::default() }
}

fn selection(workspace: &str, namespace_selector: &str) -> MonitorSelection {
    MonitorSelection { workspace: workspace.to_owned(), namespace_selector: namespace_selector.to_owned(), ..MonitorSelection::default() }
}

/// The lists of PrometheusRule objects for the workspace `team`, whose watches the test feeds.
struct Watched {
    sources: watch::Sender<Arc<Sources>>,
    watches: Arc<Mutex<Vec<mpsc::Sender<Listed>>>>,
    lists: Lists,
}

impl Watched {
    fn new(sources: Vec<Source>) -> Self {
        let (sources, receiver) = watch::channel(Arc::new(Sources { sources }));
        let watches = Arc::<Mutex<Vec<_>>>::default();
        let started = Arc::clone(&watches);
        let watch: lists::Watch = Box::new(move |_, _, _| {
            let (sender, receiver) = mpsc::channel(1);
            started.lock().push(sender);
            receiver.boxed()
        });
        Self { sources, watches, lists: Lists::new(receiver, "team", &[Resource::Rule], watch) }
    }

    /// Feeds the watch that was started as number `index`, and returns the names of the selected objects.
    async fn send(&mut self, index: usize, listed: Listed) -> Option<Vec<String>> {
        self.watches.lock()[index].try_send(listed).unwrap();
        self.lists.changed_within(None).await;
        Some(self.lists.objects()?.objects.iter().map(|object| object.id.to_string()).collect())
    }

    async fn change(&mut self, sources: Vec<Source>) {
        self.sources.send_replace(Arc::new(Sources { sources }));
        self.lists.changed_within(None).await;
    }
}

fn not_served() -> Listed {
    Err(KubernetesError::NotServed { resource: "things".to_owned() })
}

#[tokio::test(start_paused = true)]
async fn objects_are_known_once_every_list_is_complete_and_follow_the_labels_of_namespaces() {
    let mut watched = Watched::new(vec![source("a", vec![selection("other", ""), selection("team", "team=a")])]);
    assert_eq!(watched.watches.lock().len(), 2);
    assert_eq!(watched.send(0, Ok(vec![object("one", "x", json!({})), object("two", "y", json!({}))])).await, None);
    assert_eq!(watched.send(1, Ok(vec![object("", "two", json!({}))])).await.unwrap(), ["PrometheusRule two/y"]);
    assert_eq!(watched.send(1, not_served()).await.unwrap(), ["PrometheusRule two/y"], "an error keeps the list");
    assert_eq!(watched.lists.problems()[0].subject, "namespaces of the source a");
    assert_eq!(watched.send(1, Ok(vec![object("", "one", json!({}))])).await.unwrap(), ["PrometheusRule one/x"]);
    assert_eq!(watched.lists.problems(), []);
}

#[tokio::test(start_paused = true)]
async fn a_forbidden_list_does_not_hide_the_others() {
    let two = MonitorSelection { namespaces: vec!["one".to_owned(), "two".to_owned()], ..selection("team", "") };
    let mut watched = Watched::new(vec![source("a", vec![two])]);
    let forbidden = KubernetesError::Refused { resource: "things".to_owned(), status: 403, message: String::new() };
    assert_eq!(watched.send(1, Err(forbidden)).await, None);
    assert_eq!(watched.send(0, Ok(vec![object("one", "x", json!({}))])).await.unwrap(), ["PrometheusRule one/x"]);
    let unread = Unread { source: "a".to_owned(), resource: Resource::Rule, namespace: Some("two".to_owned()) };
    assert_eq!((watched.lists.objects().unwrap().unread, watched.lists.problems().len()), (vec![unread], 1));
}

#[tokio::test(start_paused = true)]
async fn an_absent_crd_means_no_objects_until_it_is_installed() {
    let mut watched = Watched::new(vec![source("a", vec![selection("team", "")])]);
    assert_eq!(watched.send(0, not_served()).await, Some(Vec::new()));
    assert_eq!(watched.lists.problems(), []);
    assert_eq!(watched.send(0, Ok(vec![object("one", "x", json!({}))])).await.unwrap(), ["PrometheusRule one/x"]);
}

#[tokio::test(start_paused = true)]
async fn watches_follow_the_sources_and_overlapping_selections_give_one_object() {
    let mut watched = Watched::new(Vec::new());
    assert!(!watched.lists.has_selected());
    let sources = vec![source("a", vec![selection("team", ""), selection("team", "")]), source("b", vec![selection("team", "")])];
    watched.change(sources.clone()).await;
    let same = || Ok(vec![object("one", "x", json!({}))]);
    assert_eq!((watched.send(0, same()).await, watched.send(1, same()).await), (None, None));
    assert_eq!(watched.send(2, same()).await.unwrap(), ["PrometheusRule one/x", "PrometheusRule one/x@b"]);
    watched.change([sources, vec![source("c", vec![selection("other", "")])]].concat()).await;
    assert_eq!(watched.watches.lock().len(), 3, "a change for another workspace starts no watch");
    watched.change(Vec::new()).await;
    assert!(watched.watches.lock().iter().all(mpsc::Sender::is_closed));
    assert!(watched.lists.has_selected() && watched.lists.objects().unwrap().objects.is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_newest_objects_are_left_out_beyond_the_limit() {
    let mut watched = Watched::new(vec![source("a", vec![selection("team", "")])]);
    let newest = json!({"metadata": {"namespace": "a", "name": "new", "creationTimestamp": "2021-01-01T00:00:00Z"}});
    let old = (0..OBJECTS_MAX).map(|number| object("z", &number.to_string(), json!({})));
    let names = watched.send(0, Ok(old.chain([Arc::new(serde_json::from_value(newest).unwrap())]).collect())).await.unwrap();
    assert_eq!(names.len(), OBJECTS_MAX);
    assert_eq!(watched.lists.objects().unwrap().problems[0].subject, "PrometheusRule a/new");
}

/// The pools of at most one PodMonitor, `team/app`.
#[derive(Default)]
struct Translated {
    pools: Pools,
    credentials: Credentials,
    reads: Mutex<Vec<String>>,
}

impl Translated {
    async fn round(&mut self, endpoint: Option<&Value>, secret: Result<&str, ReadError>) -> (Option<Vec<Pool>>, Vec<String>) {
        self.round_of(Kind::PodMonitor, endpoint.map(|endpoint| json!({"podMetricsEndpoints": [endpoint]})), secret).await
    }

    async fn round_of(&mut self, kind: Kind, spec: Option<Value>, secret: Result<&str, ReadError>) -> (Option<Vec<Pool>>, Vec<String>) {
        let (source, namespace, name) = ("a".to_owned(), "team".to_owned(), "app".to_owned());
        let id = ObjectId { source, resource: Resource::Monitor(kind), namespace, name, is_qualified: false };
        let objects = spec.map(|spec| Object { id, content: object("team", "app", spec), options: Arc::default() });
        let data = secret.map(|token| Data::from([("token".to_owned(), token.into()), ("other".to_owned(), b"unused".to_vec())]));
        let read = |location: Location| {
            self.reads.lock().push(format!("{}/{}", location.namespace, location.name));
            std::future::ready(data.clone()).boxed()
        };
        let pools = std::mem::take(&mut self.pools);
        self.pools = translate(pools, objects.into_iter().collect(), &mut self.credentials, read).await.unwrap();
        (self.pools.pools(), self.pools.problems().map(|problem| format!("{}: {}", problem.subject, problem.message)).collect())
    }
}

fn with_token() -> Value {
    json!({"port": "web", "authorization": {"credentials": {"name": "login", "key": "token"}}})
}

fn token(pools: Option<Vec<Pool>>) -> String {
    match &pools.unwrap()[0].job.http.authentication {
        Some(Authentication::Header { credentials: Text::Inline(token), .. }) => token.expose().to_owned(),
        other => panic!("{other:?}"),
    }
}

fn unreachable() -> ReadError {
    ReadError::Unreachable { cause: "refused".to_owned() }
}

#[tokio::test(start_paused = true)]
async fn an_invalid_edit_keeps_the_previous_version_which_follows_its_secret() {
    let mut state = Translated::default();
    let (first, problems) = state.round(Some(&with_token()), Ok("one")).await;
    let pool = &first.as_ref().unwrap()[0];
    assert_eq!((pool.name.as_str(), &pool.access, problems.len()), ("podMonitor/team/app/0", &Access::Source("a".to_owned()), 0));
    let invalid = json!({"port": "web", "proxyUrl": "http://proxy"});
    let message = "PodMonitor team/app: spec.podMetricsEndpoints[0].proxyUrl is not supported; the previous version stays in use";
    assert_eq!(state.round(Some(&invalid), Ok("two")).await, (first, vec![message.to_owned()]));
    tokio::time::advance(REFRESH).await;
    let (pools, problems) = state.round(Some(&invalid), Ok("two")).await;
    assert_eq!((token(pools).as_str(), problems), ("two", vec![message.to_owned()]));
    assert_eq!(*state.reads.lock(), ["team/login"; 2]);
    assert_eq!(state.round(None, Ok("two")).await, (Some(Vec::new()), Vec::new()));
    assert_eq!(state.credentials.next_read(), None, "the Secret is forgotten with its monitor");
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_continues_the_pools_of_a_monitor_that_is_invalid_or_cannot_be_listed() {
    let published = Translated::default().round(Some(&json!({"port": "web"})), Ok("")).await.0.unwrap();
    let spec = serde_json::to_string(&crate::list::Spec::new(Origin::Monitors, &published[0])).unwrap();
    let spec: crate::list::Spec = serde_json::from_str(&spec).unwrap();
    let unread =
        |kind, namespace: &str| Unread { source: "a".to_owned(), resource: Resource::Monitor(kind), namespace: Some(namespace.into()) };
    for (endpoint, unread, is_kept) in [
        (Some(json!({"port": "web", "proxyUrl": "http://proxy"})), vec![], true),
        (None, vec![unread(Kind::PodMonitor, "team")], true),
        (None, vec![unread(Kind::PodMonitor, "other"), unread(Kind::Probe, "team")], false),
    ] {
        let mut state = Translated::default();
        state.round(endpoint.as_ref(), Ok("")).await;
        state.pools.inherit([(&published[0].name, &spec)].into_iter(), &unread);
        assert_eq!(state.pools.pools().unwrap(), if is_kept { &published[..] } else { &[] });
        assert!(state.pools.problems().all(|problem| problem.message.ends_with("the previous version stays in use")));
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_knows_no_pools_until_the_api_server_has_answered_for_every_secret() {
    let mut state = Translated::default();
    assert_eq!(state.round(Some(&with_token()), Err(unreachable())).await.0, None);
    tokio::time::advance(RETRY).await;
    let (pools, problems) = state.round(Some(&with_token()), Err(ReadError::NoObject)).await;
    let message =
        r#"PodMonitor team/app: the key "token" of the Secret login cannot be read: the object does not exist; it is not scraped"#;
    assert_eq!((pools, problems), (Some(Vec::new()), vec![message.to_owned()]));
    tokio::time::advance(RETRY).await;
    assert_eq!(token(state.round(Some(&with_token()), Ok("one")).await.0), "one");
    tokio::time::advance(REFRESH).await;
    assert_eq!(token(state.round(Some(&with_token()), Err(unreachable())).await.0), "one");
    assert_eq!(state.credentials.problems().next().unwrap().subject, "Secret team/login");
}

#[tokio::test(start_paused = true)]
async fn a_read_that_hangs_ends_the_round_and_is_reported() {
    let location = Location { source: "a".to_owned(), namespace: "team".to_owned(), store: monitor::Store::Secret, name: "x".to_owned() };
    let wanted = BTreeMap::from([(location.clone(), BTreeSet::from(["token".to_owned()]))]);
    let mut credentials = Credentials::default();
    credentials.refresh(wanted.clone(), |_| std::future::pending().boxed()).await;
    assert!(matches!(credentials.get(&location, "token"), Err(ReadError::Unreachable { .. })));
    assert_eq!(credentials.problems().count(), 1);
    let binary = |_| std::future::ready(Ok(Data::from([("token".to_owned(), vec![0xff])]))).boxed();
    assert_eq!(credentials.refresh(wanted, binary).await, BTreeSet::from([location.clone()]));
    assert_eq!((credentials.get(&location, "token"), credentials.problems().count()), (Err(ReadError::NotText), 0));
}

#[tokio::test]
async fn definitions_are_yielded_only_when_they_change_and_their_problems_are_bounded() {
    let many: Vec<Problem> = (0..PROBLEMS_MAX + 5).map(|number| problem(number, "x".repeat(2 * MESSAGE_CHARS_MAX))).collect();
    let all: Vec<Definitions> = combine(stream::empty().boxed(), stream::iter([many.clone(), many, Vec::new()]).boxed()).collect().await;
    assert_eq!(all.iter().map(|definitions| definitions.problems.len()).collect::<Vec<_>>(), [PROBLEMS_MAX + 1, 0]);
    assert_eq!(all[0].problems[0].message.len(), MESSAGE_CHARS_MAX);
    assert_eq!(all[0].problems[PROBLEMS_MAX].message, "5 more problems are not listed");
}

#[test]
fn the_newer_kinds_are_listed_only_if_a_selection_names_them() {
    let watches = |kinds: &[&str]| {
        let selection = MonitorSelection { kinds: kinds.iter().map(ToString::to_string).collect(), ..selection("team", "") };
        let (_, sources) = watch::channel(Arc::new(Sources { sources: vec![source("a", vec![selection])] }));
        let started = Arc::<Mutex<Vec<String>>>::default();
        let log = Arc::clone(&started);
        let watch: lists::Watch = Box::new(move |_, resource, _| {
            log.lock().push(format!("{}/{}", resource.version, resource.plural));
            stream::empty().boxed()
        });
        Lists::new(sources, "team", MONITORS, watch);
        started.lock().join(" ")
    };
    assert_eq!(watches(&[]), "v1/servicemonitors v1/podmonitors v1/probes");
    assert_eq!(watches(&["ScrapeConfig", "Probe"]), "v1/probes v1alpha1/scrapeconfigs");
}

#[tokio::test(start_paused = true)]
async fn every_kind_of_receiver_of_an_alertmanager_config_parses_and_a_problem_quotes_no_secret() {
    let key = json!({"name": "login", "key": "token"});
    let email = json!({
        "to": "a@example.org", "from": "b@example.org", "smarthost": "mail:25", "authUsername": "u", "authPassword": key, "html": "",
        "requireTLS": false, "headers": [{"key": "Subject", "value": "s"}], "threading": {"threadByDate": "Daily"},
    });
    let spec = json!({"route": {"receiver": "all", "activeTimeIntervals": ["t"]}, "receivers": [{
        "name": "all",
        "webhookConfigs": [{"urlSecret": key, "maxAlerts": 1, "httpConfig": {"basicAuth": {"username": key, "password": key}}}],
        "slackConfigs": [{"apiURL": key, "iconURL": "i", "callbackId": "c", "fields": [{"title": "t", "value": "v"}]}],
        "discordConfigs": [{"apiURL": key, "sendResolved": false}],
        "msteamsv2Configs": [{"webhookURL": key}],
        "pagerdutyConfigs": [{"routingKey": key, "pagerDutyImageConfigs": [{"src": "s", "alt": "a"}]}],
        "opsgenieConfigs": [{"apiKey": key, "responders": [{"name": "n", "type": "team"}]}],
        "telegramConfigs": [{"botToken": key, "chatID": -5, "messageThreadID": 1}],
        "snsConfigs": [{"topicARN": "arn:aws:sns:us-east-1:000000000000:t", "sigv4": {"accessKey": key, "secretKey": key}}],
        "emailConfigs": [email],
    }], "muteTimeIntervals": [{"name": "t", "timeIntervals": [{"weekdays": ["Monday:Friday"], "daysOfMonth": [{"start": 1}]}]}]});
    let mut state = Translated::default();
    assert_eq!(state.round_of(Kind::AlertmanagerConfig, Some(spec.clone()), Ok("http://127.0.0.1:1/\n")).await.1, [""; 0]);
    let valid = state.pools.additions();
    assert_eq!(valid.len(), 1);

    tokio::time::advance(REFRESH).await;
    let (_, problems) = state.round_of(Kind::AlertmanagerConfig, Some(spec), Ok("hunter2")).await;
    let [problem] = &problems[..] else { panic!("{problems:?}") };
    assert!(problem.starts_with("AlertmanagerConfig team/app: ") && problem.ends_with("stays in use"), "{problem}");
    assert!(!problem.contains("hunter2") && !problem.contains("line 1"), "{problem}");
    assert_eq!(state.pools.additions(), valid);
}
