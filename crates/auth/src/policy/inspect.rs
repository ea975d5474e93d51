//! What policies say about actions and resources other than those of the request itself.
//!
//! Each answer depends either on the statements that deny or on those that allow, never on both. A caller that only restricts a
//! decision with them therefore never allows more because of a further `Deny`.

use super::context::{Context, Found};
use super::evaluate::{Decision, Denial, NamedPolicy, PolicySet};
use super::labels::{LabelScope, MatcherSet};
use super::principal::Match;
use super::{Effect, Key, Policy, Statement};
use crate::action::{Action, ResourceType};
use crate::arn::{Arn, Home};

/// Which policies allow an action by its full name, as opposed to a pattern.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Naming {
    /// A policy of the identity or of the resource does.
    pub is_by_identity: bool,
    /// The policy of the session or token does. Its holder may have written it.
    pub is_by_session: bool,
}

impl Policy {
    /// Returns the keys of all its conditions.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.statements.iter().flat_map(|statement| &statement.conditions).map(|condition| &condition.key)
    }

    /// Returns the labels by which its statements restrict access to `resource`.
    pub fn label_names<'a>(&'a self, resource: &'a str) -> impl Iterator<Item = &'a str> {
        let applies = move |statement: &&Statement| statement.resources.as_ref().is_none_or(|resources| resources.contain(resource));
        let conditions = self.statements.iter().filter(applies).flat_map(|statement| &statement.conditions);
        let sets = conditions.filter_map(|condition| if let LabelScope::AnyOf(sets) = condition.scope()? { Some(sets) } else { None });
        sets.flatten().flat_map(MatcherSet::matchers).map(|matcher| matcher.name.as_str())
    }

    /// Whether a statement treats the workspace `id` or its namespaces differently from other workspaces.
    #[must_use]
    pub fn singles_out(&self, home: &Home, id: &str) -> bool {
        // No workspace can have this ID, so only patterns for all workspaces match it.
        const OTHER: &str = "~";
        let arns = |id: &str| [home.workspace(id), home.rule_groups_namespace(id, OTHER)].map(|arn| arn.to_string());
        let (own, others, namespaces) = (arns(id), arns(OTHER), format!("rulegroupsnamespace/{id}/"));
        self.statements.iter().filter_map(|statement| statement.resources.as_ref()).any(|list| {
            own.iter().zip(&others).any(|(own, other)| list.contain(own) != list.contain(other))
                || list.globs.iter().any(|glob| glob.as_str().contains(&namespaces))
        })
    }

    /// Whether an `Allow` names a user, a role or a session of that role: as its principal, or by a condition that others fail.
    #[must_use]
    pub fn allows_by_name(&self, home: &Home, principal: &Arn) -> bool {
        let own = principal.to_string();
        let sessions = home.role_of(principal).map(|role| home.assumed_role(role, "").to_string());
        // No user or role can have this name.
        let other = if sessions.is_some() { home.role("~") } else { home.user("~") }.to_string();
        let is_named = |text: &str| text == own || sessions.as_ref().is_some_and(|prefix| text.starts_with(prefix));
        self.statements.iter().filter(|statement| statement.effect == Effect::Allow).any(|statement| {
            let mut conditions = statement.conditions.iter().filter(|condition| condition.key == Key::PrincipalArn);
            statement.principals.iter().flat_map(|principals| principals.texts().0).any(is_named)
                || conditions.any(|condition| condition.passes(&Found::Text(&own)) && !condition.passes(&Found::Text(&other)))
        })
    }

    /// Returns a resource of a `Deny` that is almost that of a workspace or a namespace, and so denies nothing.
    #[must_use]
    pub fn misspelt_denial(&self) -> Option<&str> {
        let is_misspelt = |arn: &&str| {
            let parts: Vec<&str> = arn.splitn(6, ':').collect();
            let ["arn", _, "aps", _, _, resource] = parts[..] else { return false };
            let kind = resource.split('/').next().unwrap_or_default();
            let is_similar = ["workspace", "rule"].iter().any(|start| kind.to_ascii_lowercase().starts_with(start));
            is_similar && !kind.contains(['*', '?']) && !["workspace", "rulegroupsnamespace"].contains(&kind)
        };
        let denials = self.statements.iter().filter(|statement| statement.effect == Effect::Deny);
        let lists = denials.filter_map(|statement| statement.resources.as_ref()).filter(|list| !list.is_negated);
        lists.flat_map(|list| &list.globs).map(|glob| glob.as_str()).find(is_misspelt)
    }

    /// Returns an issuer whose claims a `Deny` of a trust policy tests, although it does not apply to the sign-ins of that issuer.
    #[must_use]
    pub fn issuer_of_idle_denial(&self) -> Option<&str> {
        self.statements.iter().filter(|statement| statement.effect == Effect::Deny).find_map(|statement| {
            let has_action = statement.actions.set.contains(Action::AssumeRoleWithWebIdentity);
            let applies = |issuer: &str| has_action && statement.principals.as_ref().is_some_and(|named| named.has_issuer(issuer));
            statement.conditions.iter().filter_map(|condition| condition.key.issuer()).find(|issuer| !applies(issuer))
        })
    }
}

/// Returns the denial of the action and resource of `context`, which are other names for what a request does as `own`.
pub(crate) fn alias_denial(policies: &PolicySet<'_>, context: &Context<'_>, resource: &str, own: (Action, &str)) -> Option<Decision> {
    statements(policies.granting(context).chain(policies.session), Effect::Deny)
        .find(|(_, statement)| statement.reach(context, resource).is_some() && !statement.spares(own, resource))
        .map(|(name, statement)| Decision::denied(Denial::Explicit, Some(statement.name(name))))
}

/// Returns the series for which statements allow the action, whatever others deny. Returns `None` if the action is not allowed and no
/// statement restricts it.
pub(crate) fn granted_series(policies: &PolicySet<'_>, context: &Context<'_>, resource: &str) -> Option<LabelScope> {
    let identity = series_of(statements(policies.granting(context), Effect::Allow), context, resource, true);
    let Some(session) = policies.session else { return identity };
    match (identity, series_of(statements([session].into_iter(), Effect::Allow), context, resource, false)) {
        (Some(identity), Some(session)) => Some(identity.and(&session).unwrap_or(NOTHING)),
        (identity, session) => identity.or(session).filter(|scope| *scope != LabelScope::All),
    }
}

/// Returns which policies allow the action by its name.
pub(crate) fn naming(policies: &PolicySet<'_>, context: &Context<'_>, resource: &str) -> Naming {
    let names = |(_, statement): (&str, &Statement)| {
        let is_listed = statement.actions.texts.iter().any(|text| text.eq_ignore_ascii_case(context.action.as_str()));
        is_listed && statement.reach(context, resource) == Some(Match::Direct)
    };
    Naming {
        is_by_identity: statements(policies.granting(context), Effect::Allow).any(names),
        is_by_session: statements(policies.session.into_iter(), Effect::Allow).any(names),
    }
}

/// Stands for a scope with too many selectors.
const NOTHING: LabelScope = LabelScope::AnyOf(Vec::new());

fn statements<'a>(policies: impl Iterator<Item = NamedPolicy<'a>>, effect: Effect) -> impl Iterator<Item = (&'a str, &'a Statement)> {
    let all = policies.flat_map(|(name, policy)| policy.statements.iter().map(move |statement| (name, statement)));
    all.filter(move |(_, statement)| statement.effect == effect)
}

fn series_of<'a>(
    allows: impl Iterator<Item = (&'a str, &'a Statement)>,
    context: &Context<'_>,
    resource: &str,
    guards_system: bool,
) -> Option<LabelScope> {
    let key = if context.action.takes_required_labels() { Key::RequiredLabels } else { Key::LabelMatchers };
    let scopes = allows.filter_map(|(_, statement)| {
        let scope = statement.scope(&key, true).unwrap_or(NOTHING);
        let applies = if scope == LabelScope::All {
            statement.reach(context, resource) == Some(Match::Direct) && !(guards_system && statement.omits_system(context, resource))
        } else {
            // A restriction also holds at times and from addresses at which its statement allows nothing.
            let is_lasting = |key: &Key| !matches!(key, Key::SourceIp | Key::SecureTransport | Key::CurrentTime);
            statement.reach_by(context, resource, is_lasting) == Some(Match::Direct)
        };
        applies.then_some(scope)
    });
    scopes.reduce(|all, scope| all.or(&scope).unwrap_or(NOTHING))
}

impl Statement {
    /// Whether a statement that denies another name of the request on `resource` is evidently not meant for the request.
    fn spares(&self, (action, own): (Action, &str), resource: &str) -> bool {
        if self.actions.is_negated && !self.actions.set.contains(action) {
            return true;
        }
        if own == resource {
            return false;
        }
        if resource.split(':').nth(5).is_some_and(|name| name.starts_with("workspace/")) {
            return match &self.resources {
                Some(list) if !list.contain(own) => list.is_negated,
                // A statement that covers `own` and has no action of workspaces is about the tags of `own`, not those of its workspace.
                _ => self.actions.set.iter().all(|listed| listed.resource_type() != ResourceType::Workspace),
            };
        }
        // `NotResource` exempts the namespaces of an exempt workspace, unless it chooses among namespaces.
        self.resources.as_ref().is_some_and(|list| {
            list.is_negated && !list.contain(own) && !list.globs.iter().any(|glob| glob.as_str().contains("rulegroupsnamespace/"))
        })
    }
}
