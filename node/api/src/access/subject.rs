//! What a request does to what, as policies see it.

use super::Refusal;
use crate::amp::scrapers;
use crate::http::params::Params;
use crate::http::user_json;
use crate::routes::{Endpoint, Operation, Route, WorkspaceSource};
use auth::action::ResourceType;
use auth::{Action, Home, Resource};
use axum::http::request::Parts;
use meta::MetaState;
use model::WorkspaceId;
use model::limits::WORKSPACES_PER_QUERY_MAX;
use serde::Deserialize;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// What is asked for.
#[derive(Clone, Debug, PartialEq)]
pub struct Subject {
    /// What is to be done.
    pub action: Action,
    /// To what.
    pub resource: Resource,
    /// The workspace whose resource policy counts.
    pub workspace: Option<String>,
    /// The rule groups namespace that the request names.
    pub namespace: Option<String>,
    /// Whether it names one group of that namespace.
    pub has_group: bool,
    /// Tags that the request brings.
    pub request_tags: BTreeMap<String, String>,
    /// Names of tags that the request takes away.
    pub removed_tags: Vec<String>,
    /// For a version of a deleted namespace, the tags that take the place of the namespace's own.
    pub former_tags: Option<BTreeMap<String, String>>,
}

/// The member of a body that names what is to be made.
#[derive(Debug, Deserialize)]
struct Named {
    name: Option<String>,
}

/// The tags that a body brings. They are read alone: an operation that takes them may pass over other members, whatever those are.
#[derive(Debug, Default, Deserialize)]
struct Tagged {
    #[serde(default)]
    tags: BTreeMap<String, String>,
}

/// A request that is to be judged.
pub(super) struct Asked<'a> {
    pub(super) action: Action,
    pub(super) route: &'a Route,
    pub(super) path: &'a HashMap<String, String>,
    pub(super) head: &'a Parts,
    /// The workspaces that it names, each once; none if it concerns none.
    pub(super) workspaces: BTreeSet<String>,
}

impl<'a> Asked<'a> {
    /// Reads which workspaces a request names.
    pub(super) fn new(action: Action, route: &'a Route, path: &'a HashMap<String, String>, head: &'a Parts) -> Result<Self, Refusal> {
        let workspaces = workspaces(route, path, head);
        if workspaces.len() > WORKSPACES_PER_QUERY_MAX {
            return Err(Refusal::TooManyWorkspaces { named: workspaces.len() });
        }
        Ok(Self { action, route, path, head, workspaces })
    }

    /// What it does to what: to each of its workspaces if it concerns any, so that there is at least one subject. `body` is that of a
    /// control-plane request.
    pub(super) fn subjects(&self, body: &[u8], home: &Home) -> Vec<Subject> {
        let workspaces = self.workspaces.iter().map(|id| Subject::of(self, Some(id), body, home));
        if self.workspaces.is_empty() { vec![Subject::of(self, None, body, home)] } else { workspaces.collect() }
    }
}

/// The ids of workspaces in path or header and in the parameter `workspaces`: `a|b`, as Mimir's clients write them. A request of the
/// data plane that names none concerns `default`.
fn workspaces(route: &Route, path: &HashMap<String, String>, head: &Parts) -> BTreeSet<String> {
    let of_path = || path.get("workspace").map_or("", String::as_str);
    let named: Cow<'_, str> = match (route.workspace, route.endpoint) {
        (WorkspaceSource::None, _) => return BTreeSet::new(),
        (_, Endpoint::Control(_)) => return BTreeSet::from([of_path().to_owned()]),
        (WorkspaceSource::Path, _) => of_path().into(),
        // One that is no text names a workspace that there is not, rather than none.
        (WorkspaceSource::Header, _) => {
            head.headers.get("x-scope-orgid").map_or("".into(), |name| String::from_utf8_lossy(name.as_bytes()))
        }
    };
    // What does not parse is refused later, by whoever serves it.
    let params = head.uri.query().and_then(|query| Params::new(query, None).ok()).unwrap_or_default();
    let ids = std::iter::once(&*named).chain(params.all("workspaces")).flat_map(|ids| ids.split('|')).filter(|id| !id.is_empty());
    let ids: BTreeSet<String> = ids.map(str::to_owned).collect();
    if ids.is_empty() { BTreeSet::from([WorkspaceId::DEFAULT.to_owned()]) } else { ids }
}

impl Subject {
    /// Whether it names a scraper, whose workspace only the meta state knows.
    pub(super) fn is_scraper(&self) -> bool {
        matches!(&self.resource, Resource::Named(arn) if arn.resource.starts_with("scraper/"))
    }

    /// An action on a workspace as a whole, or on the cluster.
    pub(super) fn plain(action: Action, workspace: Option<&str>, home: &Home) -> Self {
        Self {
            action,
            resource: workspace.map_or(Resource::Any, |id| home.workspace(id).into()),
            workspace: workspace.map(str::to_owned),
            namespace: None,
            has_group: false,
            request_tags: BTreeMap::new(),
            removed_tags: Vec::new(),
            former_tags: None,
        }
    }

    fn of(asked: &Asked<'_>, workspace: Option<&String>, body: &[u8], home: &Home) -> Self {
        let Asked { action, route, path, head, .. } = *asked;
        // What does not parse is refused later, by whoever serves it.
        let Tagged { tags: request_tags } = user_json::parse(body).unwrap_or_default();
        let part = |name: &str| path.get(name).cloned().unwrap_or_default();
        let destination = (action == Action::CreateScraper).then(|| scrapers::request::named(body).0).flatten();
        let workspace = destination.as_ref().or(workspace);
        let id = workspace.cloned().unwrap_or_default();
        let namespace = match route.endpoint {
            Endpoint::Control(Operation::CreateRuleGroupsNamespace) => user_json::parse::<Named>(body).ok().and_then(|named| named.name),
            Endpoint::Control(_) | Endpoint::Ruler(_) | Endpoint::Undo(_) => path.get("name").cloned(),
            _ => None,
        };
        let resource = match action.resource_type() {
            ResourceType::Any if path.contains_key("scraper") => home.scraper(&part("scraper")).into(),
            ResourceType::Workspace => home.workspace(&id).into(),
            ResourceType::RuleGroupsNamespace => home.rule_groups_namespace(&id, namespace.as_deref().unwrap_or("")).into(),
            ResourceType::AnomalyDetector => home.anomaly_detector(&id, &part("detector")).into(),
            ResourceType::Scraper => home.scraper(&part("scraper")).into(),
            ResourceType::Tagged => part("resource").parse().map_or(Resource::Any, Resource::Named),
            ResourceType::Any | ResourceType::Role | ResourceType::ScrapeSource => Resource::Any,
        };
        let removed_tags = match route.endpoint {
            Endpoint::Control(Operation::UntagResource) => removed(head),
            _ => Vec::new(),
        };
        Self {
            action,
            resource,
            workspace: workspace.cloned().or_else(|| named_by_operator(asked)),
            namespace,
            has_group: path.contains_key("group"),
            request_tags,
            removed_tags,
            former_tags: None,
        }
    }
}

/// Returns the workspace that a route of the cluster acts on.
fn named_by_operator(&Asked { route, path, head, .. }: &Asked<'_>) -> Option<String> {
    if route.path.starts_with("/cluster/workspaces/{id}") {
        return path.get("id").cloned();
    }
    let query = head.uri.query().filter(|_| matches!(route.endpoint, Endpoint::Backup(_) | Endpoint::Cold(_)))?;
    Some(Params::new(query, None).ok()?.get("workspace").to_owned()).filter(|id| !id.is_empty())
}

/// The tags that a resource has now.
pub(super) fn resource_tags(resource: &Resource, meta: &MetaState) -> BTreeMap<String, String> {
    let Resource::Named(arn) = resource else { return BTreeMap::new() };
    let parts: Vec<&str> = arn.resource.splitn(3, '/').collect();
    match parts.as_slice() {
        ["workspace", id] => meta.workspaces.get(*id).map(|workspace| workspace.tags.clone()),
        ["scraper", id] => meta.scraper(id).map(|(_, scraper)| scraper.definition.tags.clone()),
        ["rulegroupsnamespace", id, name] => {
            meta.workspaces.get(*id).and_then(|workspace| workspace.service.rules.get(*name)).map(|rules| rules.tags.clone())
        }
        _ => None,
    }
    .unwrap_or_default()
}

fn removed(head: &Parts) -> Vec<String> {
    let params = Params::new(head.uri.query().unwrap_or(""), None).unwrap_or_default();
    params.all("tagKeys").map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::{self, PrometheusEndpoint};
    use axum::http::Request;

    fn named(endpoint: Endpoint, source: WorkspaceSource, uri: &str, header: Option<&str>) -> Vec<String> {
        let route = routes::all().find(|route| route.endpoint == endpoint && route.workspace == source).unwrap();
        let mut request = Request::get(uri);
        if let Some(header) = header {
            request = request.header("X-Scope-OrgID", header);
        }
        let path = HashMap::from([("workspace".to_owned(), "ws-1".to_owned())]);
        workspaces(route, &path, &request.body(()).unwrap().into_parts().0).into_iter().collect()
    }

    #[test]
    fn workspaces_are_named_by_path_or_header_and_by_parameter() {
        use WorkspaceSource::{Header, Path};
        let query = |source, uri, header| named(Endpoint::Prometheus(PrometheusEndpoint::Query), source, uri, header);
        assert_eq!(query(Header, "/?query=m", None), ["default"]);
        assert_eq!(query(Header, "/?query=m", Some("")), ["default"]);
        assert_eq!(query(Header, "/?query=m", Some("b|a|b")), ["a", "b"]);
        assert_eq!(query(Header, "/?workspaces=b%7Cc&workspaces=d", Some("a")), ["a", "b", "c", "d"]);
        assert_eq!(query(Header, "/?workspaces=b", None), ["b"]);
        assert_eq!(query(Path, "/?query=m", Some("a")), ["ws-1"]);
        assert_eq!(query(Path, "/?workspaces=a", None), ["a", "ws-1"]);
        assert_eq!(named(Endpoint::Control(Operation::DescribeWorkspace), Path, "/?workspaces=a", None), ["ws-1"]);
    }

    #[test]
    fn a_header_that_is_no_ascii_does_not_name_the_default_workspace() {
        let route =
            routes::all().find(|route| route.endpoint == Endpoint::RemoteWrite && route.workspace == WorkspaceSource::Header).unwrap();
        for (value, named) in [("m\u{fc}".as_bytes(), "m\u{fc}"), (&b"m\xfc"[..], "m\u{fffd}")] {
            let request = Request::post("/").header("X-Scope-OrgID", value).body(()).unwrap();
            assert_eq!(workspaces(route, &HashMap::new(), &request.into_parts().0), BTreeSet::from([named.to_owned()]));
        }
    }

    #[test]
    fn no_member_that_an_operation_passes_over_hides_the_tags_that_it_takes() {
        let team = BTreeMap::from([("team".to_owned(), "a".to_owned())]);
        for operation in [Operation::CreateWorkspace, Operation::TagResource] {
            let route = routes::all().find(|route| route.endpoint == Endpoint::Control(operation)).unwrap();
            let (path, head) = (HashMap::new(), Request::post("/").body(()).unwrap().into_parts().0);
            let asked = Asked::new(route.action.unwrap(), route, &path, &head).unwrap();
            for more in ["", r#""name":1,"#, r#""name":"a","name":"b","#] {
                let body = format!(r#"{{{more}"tags":{{"team":"a"}}}}"#);
                assert_eq!(asked.subjects(body.as_bytes(), &Home::default())[0].request_tags, team, "{operation:?}: {body}");
            }
        }
    }
}
