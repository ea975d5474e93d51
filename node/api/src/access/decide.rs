//! Decides on a request of a known principal. The decision depends only on the meta state and on the request.
//!
//! The route's own action must be allowed, or for a dashboard `aps:PutDashboard`. Everything else here only restricts that decision:
//!
//! - A `Deny` under another name of the same operation applies too ([`aliases`]).
//! - A `Deny` on a workspace applies to all that belongs to it: its namespaces, its scrapers, and the cluster's routes that name it.
//! - A principal whose reads or writes are restricted to some series is restricted on every route of the workspace ([`effect`]).

use super::classify::{Effect, aliases, effect};
use super::subject::Subject;
use crate::routes::{Endpoint, Operation, PrometheusEndpoint};
use auth::action::ResourceType;
use auth::policy::{Denial, Environment, PolicyDocument};
use auth::{Action, Decision, Principal, Question, Resource, View, denial_message};
use base::scope::Scope;
use meta::MetaState;
use model::WorkspaceId;
use std::borrow::Cow;
use std::sync::Arc;

mod scrapers;
#[cfg(test)]
mod tests;

/// The actions whose label conditions restrict a principal. If the first is allowed for all series, the others restrict only themselves.
const READS: [Action; 5] = [Action::QueryMetrics, Action::GetSeries, Action::GetLabels, Action::QueryExemplars, Action::RemoteRead];
const WRITES: [Action; 3] = [Action::RemoteWrite, Action::ImportSamples, Action::WriteOtlp];

/// The decision on one subject of a request.
#[derive(Clone, Debug)]
pub(crate) struct Verdict {
    /// The action that was decided on.
    pub(crate) action: Action,
    /// What the policies say, with the deciding statement.
    pub(crate) decision: Decision,
    /// The series that the request may read.
    pub(crate) reads: Scope,
    /// The series that the request may write.
    pub(crate) writes: Scope,
    /// The message for the client if the request is denied.
    pub(crate) denial: Option<String>,
}

impl Verdict {
    pub(crate) fn is_allowed(&self) -> bool {
        self.denial.is_none()
    }

    /// Whether a label condition narrows or rules out what the policies allow.
    pub(crate) fn is_restricted(&self) -> bool {
        self.decision.is_allowed() && !(self.is_allowed() && self.reads.is_all() && self.writes.is_all())
    }
}

/// Decides for one principal.
#[derive(Clone, Copy)]
pub(crate) struct Decider<'a> {
    pub(crate) view: &'a View<'a>,
    pub(crate) meta: &'a MetaState,
    pub(crate) principal: &'a Principal,
    /// The circumstances of the request, without tags.
    pub(crate) environment: Environment<'static>,
    /// Returns the resource policy of a workspace.
    pub(crate) resource_policy: &'a dyn Fn(&str) -> Option<Arc<PolicyDocument>>,
}

impl Decider<'_> {
    /// Decides on a request to `endpoint`. Without an endpoint, only the subject's own action counts.
    pub(crate) fn decide(&self, endpoint: Option<Endpoint>, subject: &Subject) -> Verdict {
        let mut verdict = self.decide_action(endpoint, subject);
        if verdict.is_allowed() || !endpoint.is_some_and(Endpoint::changes_dashboard) {
            return verdict;
        }
        // A wildcard does not count. A policy that allows all but `aps:PutIngestRules` would otherwise gain access with an upgrade.
        let narrow = Subject { action: Action::PutDashboard, ..subject.clone() };
        if self.is_named_or(&narrow, |identity| identity.decide_action(endpoint, subject).is_allowed()) {
            return self.decide_action(endpoint, &narrow);
        }
        if let Some(message) = verdict.denial.as_mut().filter(|_| verdict.decision.denial == Some(Denial::NotAllowed)) {
            message.push_str("; to allow only dashboards, name aps:PutDashboard in full");
        }
        verdict
    }

    fn decide_action(&self, endpoint: Option<Endpoint>, subject: &Subject) -> Verdict {
        let decision = self.authorise(subject, subject.action, &subject.resource);
        let workspace = subject.workspace.as_deref().unwrap_or("");
        let (reads, writes) = (Scope::of(&decision.label_matchers, workspace), Scope::of(&decision.required_labels, workspace));
        let mut verdict = Verdict { action: subject.action, decision, reads, writes, denial: None };
        if !verdict.decision.is_allowed() {
            let mut message = denial_message(self.principal, self.view.home, subject.action, &subject.resource);
            if verdict.decision.denial == Some(Denial::NotAllowed) && workspace == WorkspaceId::SYSTEM && subject.action.changes_series() {
                message.push_str("; only a policy that names the workspace system in its Resource allows this");
            }
            verdict.denial = Some(message);
        } else if let Some(endpoint) = endpoint {
            let subject = self.with_workspace(subject);
            match self.alias_denial(endpoint, &subject) {
                Some((decision, message)) => (verdict.decision, verdict.denial) = (decision, Some(message)),
                None => verdict.denial = self.restrict(effect(endpoint, subject.action), &subject, &mut verdict).err(),
            }
            if subject.action == Action::PutForwarding && verdict.is_allowed() {
                verdict.denial = self.source_denial(workspace);
            }
            if subject.action == Action::ReadDiagnostics && verdict.is_allowed() {
                verdict.denial = self.diagnostics_denial(subject.as_ref());
            }
        }
        verdict
    }

    /// A wildcard counts only for those who can grant themselves any action. `flotilla:Read*` would otherwise gain access with an upgrade.
    fn diagnostics_denial(&self, subject: &Subject) -> Option<String> {
        let is_administrator = |decider: &Decider<'_>| decider.authorise(subject, Action::ChangeIdentities, &subject.resource).is_allowed();
        let is_allowed = self.is_named_or(subject, is_administrator);
        (!is_allowed).then(|| format!("without {}, a policy must name {} in full", Action::ChangeIdentities, subject.action))
    }

    /// Adds the workspace to a subject that names a part of it only by an ARN.
    fn with_workspace<'s>(&self, subject: &'s Subject) -> Cow<'s, Subject> {
        let (None, Resource::Named(arn)) = (&subject.workspace, &subject.resource) else { return Cow::Borrowed(subject) };
        let workspace = match arn.resource.split_once('/') {
            Some(("scraper", id)) => self.meta.scraper(id).map(|(workspace, _)| workspace.id.clone()),
            Some(("rulegroupsnamespace", rest)) => rest.split_once('/').map(|(id, _)| id.to_owned()),
            _ => None,
        };
        Cow::Owned(Subject { workspace, ..subject.clone() })
    }

    /// Whether a list at `endpoint` must leave out a namespace.
    pub(crate) fn hides_namespace(&self, endpoint: Endpoint, subject: &Subject, name: &str) -> bool {
        self.alias_denial(endpoint, &Subject { namespace: Some(name.to_owned()), ..subject.clone() }).is_some()
    }

    /// Returns why the principal may not have rules or destinations read the workspace `id`. They run without a principal, so they cannot
    /// apply a label scope.
    pub(crate) fn source_denial(&self, id: &str) -> Option<String> {
        let query = Subject::plain(Action::QueryMetrics, Some(id), self.view.home);
        let Verdict { denial, reads, .. } = self.decide(Some(Endpoint::Prometheus(PrometheusEndpoint::Query)), &query);
        denial.or_else(|| (!reads.is_all()).then(|| format!("{} is allowed for only some series of workspace {id}", Action::QueryMetrics)))
    }

    /// Whether a principal that may describe the Alertmanager definition may see its secrets.
    pub(crate) fn shows_secrets(&self, subject: &Subject) -> bool {
        let replace = Subject { action: Action::PutAlertManagerDefinition, ..subject.clone() };
        let endpoint = Endpoint::Control(Operation::PutAlertManagerDefinition);
        self.is_named_or(subject, |replacer| replacer.decide(Some(endpoint), &replace).is_allowed())
    }

    /// Whether a policy allows the subject's action by its name, or the principal may replace the document that the action shows.
    fn is_named_or(&self, subject: &Subject, may_replace: impl FnOnce(&Decider<'_>) -> bool) -> bool {
        let naming = self.ask(subject, subject.action, &subject.resource, |question| self.view.naming(self.principal, question));
        // A session policy can only narrow, so naming the action there helps only if the identity may see the secrets.
        let identity = Principal { session_policy: None, ..self.principal.clone() };
        let replacer = if naming.is_by_session { Decider { principal: &identity, ..*self } } else { *self };
        naming.is_by_identity || may_replace(&replacer)
    }

    fn ask<T>(&self, subject: &Subject, action: Action, resource: &Resource, ask: impl FnOnce(&Question<'_>) -> T) -> T {
        let is_namespace = matches!(resource, Resource::Named(arn) if arn.resource.starts_with("rulegroupsnamespace/"));
        let former_tags = subject.former_tags.clone().filter(|_| is_namespace);
        let resource_tags = former_tags.unwrap_or_else(|| super::subject::resource_tags(resource, self.meta));
        let policy = subject.workspace.as_deref().and_then(self.resource_policy);
        let environment = Environment {
            resource_tags: &resource_tags,
            request_tags: &subject.request_tags,
            removed_tags: &subject.removed_tags,
            ..self.environment
        };
        ask(&Question { action, resource, resource_policy: policy.as_deref(), environment: &environment })
    }

    fn authorise(&self, subject: &Subject, action: Action, resource: &Resource) -> Decision {
        self.ask(subject, action, resource, |question| self.view.authorise(self.principal, question))
    }

    /// Returns the first denial of the request under another action or resource, with its message.
    fn alias_denial(&self, endpoint: Endpoint, subject: &Subject) -> Option<(Decision, String)> {
        let (id, home) = (subject.workspace.as_deref()?, self.view.home);
        let is_new = self.meta.workspaces.get(id).is_none_or(|workspace| match &subject.namespace {
            Some(name) => !workspace.service.rules.contains_key(name),
            None => workspace.service.alert_manager.is_none(),
        });
        let aliases = aliases(endpoint, subject.has_group, is_new);
        let workspace = Resource::from(home.workspace(id));
        let namespace = subject.namespace.as_ref().map(|name| Resource::from(home.rule_groups_namespace(id, name)));
        // Each entry has an action, the resource on which it may be denied, and the resource that a statement can exempt.
        let mut names: Vec<(Action, &Resource, &Resource)> = Vec::new();
        if let Some(namespace) = &namespace {
            // Series belong to the workspace, so only its ARN and its tags decide on queries and writes.
            let of_namespace = aliases.iter().filter(|action| !matches!(**action, Action::QueryMetrics | Action::RemoteWrite));
            for action in of_namespace.chain([&subject.action]) {
                names.extend([(*action, namespace, &subject.resource), (*action, &workspace, namespace)]);
            }
        } else if subject.resource != workspace {
            names.push((subject.action, &workspace, &subject.resource));
        }
        let of_workspace = aliases.iter().filter(|action| action.resource_type() == ResourceType::Workspace);
        names.extend(of_workspace.map(|action| (*action, &workspace, &subject.resource)));
        names.into_iter().find_map(|(action, resource, own)| {
            let own = (subject.action, own);
            let decision = self.ask(subject, action, resource, |question| self.view.alias_denial(self.principal, question, own))?;
            Some((decision, denial_message(self.principal, home, action, resource)))
        })
    }

    /// Applies the principal's label restrictions to an allowed request, or returns why they rule it out.
    fn restrict(&self, effect: Effect, subject: &Subject, verdict: &mut Verdict) -> Result<(), String> {
        let action = subject.action;
        if (!verdict.reads.is_all() && effect != Effect::ReadsInScope) || (!verdict.writes.is_all() && effect != Effect::WritesInScope) {
            return Err(format!("{action} cannot be restricted by labels on this endpoint"));
        }
        let inherit = |scope: &mut Scope, actions: &[Action]| {
            if scope.is_all() && actions.first() != Some(&action) {
                *scope = self.restriction(subject, actions).map(|(_, scope)| scope).unwrap_or_default();
            }
        };
        let restriction = match effect {
            Effect::None => None,
            Effect::ReadsInScope => {
                inherit(&mut verdict.reads, &READS);
                None
            }
            Effect::WritesInScope => {
                inherit(&mut verdict.writes, &WRITES);
                None
            }
            Effect::ReadsAll => self.restriction(subject, &READS),
            Effect::ChangesAll => self.restriction(subject, &READS).or_else(|| self.restriction(subject, &WRITES)),
        };
        restriction.map_or(Ok(()), |(other, _)| Err(format!("{action} concerns all series, but {other} is allowed for some series only")))
    }

    /// Returns the first of `actions` that is allowed for only some series of the subject's workspace, with those series.
    fn restriction(&self, subject: &Subject, actions: &[Action]) -> Option<(Action, Scope)> {
        let id = subject.workspace.as_deref()?;
        let workspace = Resource::from(self.view.home.workspace(id));
        for (at, action) in actions.iter().copied().enumerate() {
            let granted = self.ask(subject, action, &workspace, |question| self.view.granted_series(self.principal, question));
            match granted.map(|series| Scope::of(&series, id)) {
                Some(scope) if !scope.is_all() => return Some((action, scope)),
                Some(_) if at == 0 => return None,
                _ => {}
            }
        }
        None
    }
}
