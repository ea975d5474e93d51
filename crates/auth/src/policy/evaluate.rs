//! What policies decide: an explicit denial wins; then a permission of the identity's or the resource's policies; else no.

use super::context::Context;
use super::labels::{LabelScope, TooManySets};
use super::principal::Match;
use super::{Condition, Effect, Key, Policy, Resources, Statement};

/// A policy under the name by which decisions tell of it.
pub(crate) type NamedPolicy<'a> = (&'a str, &'a Policy);

/// The policies that count for a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PolicySet<'a> {
    /// Of the identity and its groups.
    pub(crate) identity: &'a [NamedPolicy<'a>],
    /// Of what the action is done to; only if the action honours such.
    pub(crate) resource: Option<NamedPolicy<'a>>,
    /// Of the session or token: both must allow.
    pub(crate) session: Option<NamedPolicy<'a>>,
}

impl<'a> PolicySet<'a> {
    /// The policies that can allow the action.
    pub(super) fn granting(&self, context: &Context<'_>) -> impl Iterator<Item = NamedPolicy<'a>> + Clone + use<'a> {
        self.identity.iter().copied().chain(self.resource.filter(|_| context.action.honours_resource_policy()))
    }
}

/// The statement that decided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatementName {
    /// The policy it stands in.
    pub policy: String,
    /// Its Sid.
    pub sid: Option<String>,
}

/// Why a request is denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    /// A statement denies it.
    Explicit,
    /// Nothing allows it.
    NotAllowed,
    /// The identity may, its session or token may not.
    NotInSession,
    /// The root user must not write samples unless it is set up to.
    RootMustNotWrite,
    /// The series allowed are made of more lists of matchers than are served.
    TooManyMatchers,
}

/// Whether a request may be served, and how far.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// Why not; none if it may.
    pub denial: Option<Denial>,
    /// The statement that decided, if one did.
    pub statement: Option<StatementName>,
    /// Series that may be read: to be forced into every selector.
    pub label_matchers: LabelScope,
    /// What every series written must fit.
    pub required_labels: LabelScope,
}

impl Decision {
    /// Whether the request may be served.
    #[must_use]
    pub fn is_allowed(&self) -> bool {
        self.denial.is_none()
    }

    pub(crate) fn allowed() -> Self {
        Self { denial: None, statement: None, label_matchers: LabelScope::All, required_labels: LabelScope::All }
    }

    pub(crate) fn denied(denial: Denial, statement: Option<StatementName>) -> Self {
        Self { denial: Some(denial), statement, ..Self::allowed() }
    }
}

/// What some policies say together.
#[derive(Clone, Debug)]
struct Allowance {
    statement: StatementName,
    matchers: LabelScope,
    required: LabelScope,
}

/// A statement denies.
struct Denied(StatementName);

/// Why there is no plain answer.
enum Stop {
    Denied(StatementName),
    TooManySets,
}

impl From<Denied> for Stop {
    fn from(denied: Denied) -> Self {
        Self::Denied(denied.0)
    }
}

impl From<TooManySets> for Stop {
    fn from(_: TooManySets) -> Self {
        Self::TooManySets
    }
}

/// Decides. Costs one look at every statement.
pub(crate) fn evaluate(policies: &PolicySet<'_>, context: &Context<'_>, resource: &str) -> Decision {
    match weigh_all(policies, context, resource) {
        Ok(decision) => decision,
        Err(Stop::Denied(statement)) => Decision::denied(Denial::Explicit, Some(statement)),
        Err(Stop::TooManySets) => Decision::denied(Denial::TooManyMatchers, None),
    }
}

fn weigh_all(policies: &PolicySet<'_>, context: &Context<'_>, resource: &str) -> Result<Decision, Stop> {
    let granting = policies.granting(context);
    // Every denial counts before the first permission does.
    for (name, policy) in granting.clone().chain(policies.session) {
        policy.check_denials(name, context, resource)?;
    }
    let mut granted: Option<Allowance> = None;
    for (name, policy) in granting {
        granted = widened(granted, policy.allowance(name, context, resource, true)?)?;
    }
    let Some(mut granted) = granted else { return Ok(Decision::denied(Denial::NotAllowed, None)) };
    if let Some((name, policy)) = policies.session {
        let Some(session) = policy.allowance(name, context, resource, false)? else {
            return Ok(Decision::denied(Denial::NotInSession, None));
        };
        granted.matchers = granted.matchers.and(&session.matchers)?;
        granted.required = granted.required.and(&session.required)?;
    }
    let Allowance { statement, matchers, required } = granted;
    Ok(Decision { denial: None, statement: Some(statement), label_matchers: matchers, required_labels: required })
}

/// What either allows; the first one's statement names it.
fn widened(granted: Option<Allowance>, more: Option<Allowance>) -> Result<Option<Allowance>, TooManySets> {
    match (granted, more) {
        (Some(granted), Some(more)) => {
            let matchers = granted.matchers.or(&more.matchers)?;
            let required = granted.required.or(&more.required)?;
            Ok(Some(Allowance { statement: granted.statement, matchers, required }))
        }
        (granted, more) => Ok(granted.or(more)),
    }
}

impl Policy {
    fn check_denials(&self, name: &str, context: &Context<'_>, resource: &str) -> Result<(), Denied> {
        let denies = |statement: &&Statement| statement.effect == Effect::Deny && statement.reach(context, resource).is_some();
        self.statements.iter().find(denies).map_or(Ok(()), |statement| Err(Denied(statement.name(name))))
    }

    /// `guards_system` is false for a session policy, which only narrows and so need not name `system`.
    fn allowance(&self, name: &str, context: &Context<'_>, resource: &str, guards_system: bool) -> Result<Option<Allowance>, TooManySets> {
        let mut granted = None;
        for statement in &self.statements {
            // A resource policy that names the account leaves it to the account's own policies who may.
            let allows = statement.effect == Effect::Allow && statement.reach(context, resource) == Some(Match::Direct);
            if allows && !(guards_system && statement.omits_system(context, resource)) {
                let matchers = statement.scope(&Key::LabelMatchers, context.action.takes_label_matchers())?;
                let required = statement.scope(&Key::RequiredLabels, context.action.takes_required_labels())?;
                granted = widened(granted, Some(Allowance { statement: statement.name(name), matchers, required }))?;
            }
        }
        Ok(granted)
    }
}

impl Statement {
    pub(super) fn name(&self, policy: &str) -> StatementName {
        StatementName { policy: policy.to_owned(), sid: self.sid.clone() }
    }

    /// How the statement is about the request, if it is.
    pub(super) fn reach(&self, context: &Context<'_>, resource: &str) -> Option<Match> {
        self.reach_by(context, resource, |_| true)
    }

    /// As [`Statement::reach`], with only the conditions whose keys count.
    pub(super) fn reach_by(&self, context: &Context<'_>, resource: &str, counts: impl Fn(&Key) -> bool) -> Option<Match> {
        if !self.actions.set.contains(context.action) || !self.resources.as_ref().is_none_or(|resources| resources.contain(resource)) {
            return None;
        }
        let found = self.principals.as_ref().map_or(Some(Match::Direct), |principals| principals.find(context))?;
        // An unknown claim could have any value, so it gains nothing: its condition holds in a `Deny` and fails in an `Allow`.
        let holds = |condition: &Condition| {
            if context.is_unknown(&condition.key) {
                self.effect == Effect::Deny || condition.holds_for_joined(context)
            } else {
                condition.holds(context)
            }
        };
        self.conditions.iter().all(|condition| !counts(&condition.key) || holds(condition)).then_some(found)
    }

    /// Whether the request changes series of the workspace `system`, and the statement does not name that workspace.
    pub(super) fn omits_system(&self, context: &Context<'_>, resource: &str) -> bool {
        let is_system = |name: &str| name == "workspace/system" || name.starts_with("rulegroupsnamespace/system/");
        // In a pattern, one `*` can stand for several parts of an ARN.
        let names_system = |list: &Resources| !list.is_negated && list.globs.iter().any(|glob| glob.as_str().split(':').any(is_system));
        context.action.changes_series()
            && resource.split(':').nth(5).is_some_and(is_system)
            && !self.resources.as_ref().is_some_and(names_system)
    }

    /// The series that the statement's conditions on `key` leave.
    pub(super) fn scope(&self, key: &Key, is_asked: bool) -> Result<LabelScope, TooManySets> {
        let conditions = self.conditions.iter().filter(|condition| is_asked && condition.key == *key);
        conditions.filter_map(|condition| condition.scope()).try_fold(LabelScope::All, LabelScope::and)
    }
}

/// What a trust policy says of one who wants to assume its role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trust {
    /// No.
    Refused,
    /// Yes, if the policies of the one who asks allow it too.
    IfAllowed,
    /// Yes.
    Granted,
}

/// Asks a trust policy.
pub(crate) fn evaluate_trust(policy: &Policy, context: &Context<'_>) -> Trust {
    let statements = |effect: Effect| policy.statements.iter().filter(move |statement| statement.effect == effect);
    // A text with commas is known to be one group if an `Allow` spells it out.
    let single = statements(Effect::Allow).flat_map(|statement| &statement.conditions).find_map(|condition| {
        let group = context.joined_groups(&condition.key).filter(|group| condition.texts.iter().any(|text| text == group))?;
        Some(super::WebIdentity { groups: Some(vec![group.to_owned()]), unclear_groups: None, ..context.web_identity?.clone() })
    });
    let context = &Context { web_identity: single.as_ref().or(context.web_identity), ..*context };
    let is_trusted = |issuer: &str| {
        let mut principals = statements(Effect::Allow).filter_map(|statement| statement.principals.as_ref());
        principals.any(|principals| principals.issuers().any(|trusted| trusted == issuer))
    };
    // Nobody who may be admitted has the claims of another issuer, so such a key is misspelled. It counts as an unknown claim.
    let is_misspelled = |key: &Key| context.web_identity.is_some() && key.issuer().is_some_and(|issuer| !is_trusted(issuer));
    if statements(Effect::Deny).any(|statement| statement.reach_by(context, "*", |key| !is_misspelled(key)).is_some()) {
        return Trust::Refused;
    }
    let allows = statements(Effect::Allow).filter(|statement| !statement.conditions.iter().any(|one| is_misspelled(&one.key)));
    match allows.filter_map(|statement| statement.reach(context, "*")).max() {
        Some(Match::Direct) => Trust::Granted,
        Some(Match::Account) => Trust::IfAllowed,
        None => Trust::Refused,
    }
}
