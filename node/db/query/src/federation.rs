//! What a request reads: one workspace, or several together.
//!
//! Of several every series has the label `__workspace__`, as if it were stored. Conditions on it choose workspaces and reach no shard; the
//! label is set where the series are read, so that shards compute their shares of such a query as of any other.
//!
//! Cortex and Mimir call that label `__tenant_id__`. A request that uses this name gets the label under it. Unlike `__workspace__`, it can
//! also be stored, and the request then knows the stored one as [`DISPLACED_LABEL`].

use crate::QueryHandle;
use base::scope::Scope;
use cluster::view::Workspace;
use db_client::query::Barriers;
use futures::future::try_join_all;
use meta::otlp::Delta;
use meta::quotas::Quotas;
use model::{Labels, Matcher};
use promql::Fragment;
use promql::ast::Expr;
use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use storage::read::fragment_service::{Found, ReadError, ReadKind, ReadSpec};
use storage::read::scatter::{scatter, shards_in_range};
use storage::read::stale::StaleReads;
use tokio::time::Instant;

pub use base::scope::{TENANT_LABEL, WORKSPACE_LABEL};

/// The name of a stored [`TENANT_LABEL`] where that label means the workspace.
pub const DISPLACED_LABEL: &str = "original___tenant_id__";
/// A request that has one of these names gets [`TENANT_LABEL`].
const TENANT_NAMES: [&str; 2] = [TENANT_LABEL, DISPLACED_LABEL];

/// One workspace of a request.
#[derive(Clone, Debug)]
pub struct Member {
    /// The workspace.
    pub workspace: Arc<Workspace>,
    /// Its series that may be read.
    reads: Scope,
    /// The label under which its series carry its id, if they do.
    label: Option<&'static str>,
    /// See [`Federation::with_barriers`].
    pub(crate) barriers: Option<Arc<Barriers>>,
    /// See [`Federation::with_stale_reads`]. All members share it.
    pub(crate) stale_reads: Option<Arc<StaleReads>>,
}

/// The workspaces of a request, in the order of their ids.
#[derive(Clone, Debug)]
pub struct Federation(Vec<Member>);

impl Federation {
    /// Takes workspaces with what may be read of them.
    #[must_use]
    pub fn new(workspaces: Vec<(Arc<Workspace>, Scope)>) -> Self {
        let label = (workspaces.len() > 1).then_some(WORKSPACE_LABEL);
        Self(
            workspaces
                .into_iter()
                .map(|(workspace, reads)| Member { workspace, reads, label, barriers: None, stale_reads: None })
                .collect(),
        )
    }

    /// Takes the `source_tenants` of a rule group. As in Mimir, their series have [`TENANT_LABEL`] even if there is only one.
    #[must_use]
    pub fn of_sources(workspaces: Vec<Arc<Workspace>>) -> Self {
        Self(
            workspaces
                .into_iter()
                .map(|workspace| Member {
                    workspace,
                    reads: Scope::default(),
                    label: Some(TENANT_LABEL),
                    barriers: None,
                    stale_reads: None,
                })
                .collect(),
        )
    }

    /// Returns the workspaces with the label by which a query tells them apart. If it uses both names, it is left with [`TENANT_LABEL`].
    #[must_use]
    pub fn for_query(&self, expr: &mut Expr) -> Cow<'_, Self> {
        // Renaming a label to itself only looks for it.
        if self.only().is_some() || !TENANT_NAMES.iter().any(|name| expr.rename_label(name, name)) {
            return Cow::Borrowed(self);
        }
        expr.rename_label(WORKSPACE_LABEL, TENANT_LABEL);
        Cow::Owned(self.with_tenant_label())
    }

    /// As [`Self::for_query`], for selectors. Not for a [scan](crate::scan), whose shards sort by [`WORKSPACE_LABEL`].
    #[must_use]
    pub fn for_selectors(&self, selectors: &mut [Vec<Matcher>]) -> Cow<'_, Self> {
        if self.only().is_some() || !selectors.iter().flatten().any(|matcher| TENANT_NAMES.contains(&matcher.name.as_str())) {
            return Cow::Borrowed(self);
        }
        for matcher in selectors.iter_mut().flatten().filter(|matcher| matcher.name == WORKSPACE_LABEL) {
            TENANT_LABEL.clone_into(&mut matcher.name);
        }
        Cow::Owned(self.with_tenant_label())
    }

    fn with_tenant_label(&self) -> Self {
        Self(self.0.iter().map(|member| Member { label: Some(TENANT_LABEL), ..member.clone() }).collect())
    }

    /// Makes the queries of these workspaces share their read barriers.
    #[must_use]
    pub fn with_barriers(mut self, barriers: &Arc<Barriers>) -> Self {
        self.0.iter_mut().for_each(|member| member.barriers = Some(Arc::clone(barriers)));
        self
    }

    /// Allows or forbids [stale reads](storage::read::stale). A request that allows them must return [`Self::with_stale_warning`].
    #[must_use]
    pub fn with_stale_reads(mut self, are_allowed: bool) -> Self {
        let stale_reads = are_allowed.then(Arc::default);
        self.0.iter_mut().for_each(|member| member.stale_reads.clone_from(&stale_reads));
        self
    }

    /// Puts the warning about stale reads, if there were any, before `warnings`. Call it after the reads.
    #[must_use]
    pub fn with_stale_warning(&self, warnings: Vec<String>) -> Vec<String> {
        self.0.first().and_then(|member| member.stale_reads.as_ref()?.report()).into_iter().chain(warnings).collect()
    }

    /// Whether a stale read has found no replica of a shard. Call it after the reads.
    #[must_use]
    pub fn has_omitted_shards(&self) -> bool {
        self.0.iter().flat_map(|member| &member.stale_reads).any(|reads| reads.has_omitted_shards())
    }

    /// All of them.
    #[must_use]
    pub fn members(&self) -> &[Member] {
        &self.0
    }

    /// The only one; none if there are several.
    #[must_use]
    pub fn only(&self) -> Option<&Member> {
        if let [only] = &*self.0 { Some(only) } else { None }
    }

    /// The ids, as a request names them: `a|b`.
    #[must_use]
    pub fn name(&self) -> String {
        self.0.iter().map(Member::id).collect::<Vec<_>>().join("|")
    }

    /// A limit that the workspaces have; of several the least.
    #[must_use]
    pub fn least(&self, limit: impl Fn(&Quotas) -> Option<u64>) -> Option<u64> {
        self.0.iter().filter_map(|member| limit(&member.workspace.record.quotas)).min()
    }

    /// Whether any of the workspaces stores OTLP deltas as counters, whose rates need start timestamps.
    #[must_use]
    pub fn has_delta_counters(&self) -> bool {
        self.0.iter().any(|member| member.workspace.record.service.otlp.delta == Delta::Counter)
    }

    /// Reads `spec`, whose labels are named as in the request, from every workspace in which it can find something. Tells what each
    /// found, without the label of several.
    ///
    /// # Errors
    /// As [`scatter`]; the first error of any workspace.
    pub async fn read(
        &self,
        node: &QueryHandle,
        spec: &ReadSpec,
        deadline: Instant,
        cancelled: &Arc<AtomicBool>,
    ) -> Result<Vec<(&Member, Vec<Found>)>, ReadError> {
        let mut reads = Vec::with_capacity(self.0.len());
        for member in &self.0 {
            let Some(matcher_sets) = member.selectors(&spec.matcher_sets) else { continue };
            let mut spec = ReadSpec { matcher_sets, stale_reads: member.stale_reads.clone(), ..spec.clone() };
            if let ReadKind::LabelValues { label } = &mut spec.kind {
                *label = member.stored_name(label).unwrap_or(WORKSPACE_LABEL).to_owned();
            }
            reads.push(async move { Ok((member, scatter(node.storage(), &member.workspace.record, spec, deadline, cancelled).await?)) });
        }
        try_join_all(reads).await
    }
}

impl Member {
    /// Its id.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.workspace.record.id
    }

    /// Whether a read of some of its shards would be stale now.
    pub(crate) fn expects_stale_reads(&self, node: &QueryHandle) -> bool {
        let lacks_majority = |shard| node.cluster().health().missing_majority(shard).is_some();
        self.stale_reads.is_some() && shards_in_range(&self.workspace.record, i64::MIN, i64::MAX).into_iter().any(lacks_majority)
    }

    /// The same with a newer record.
    #[must_use]
    pub fn renewed(&self, workspace: Arc<Workspace>) -> Self {
        Self { workspace, ..self.clone() }
    }

    /// The label under which its series carry its id, if they do.
    #[must_use]
    pub fn label(&self) -> Option<&'static str> {
        self.label
    }

    /// Returns the stored label that the request means by `name`, or `None` if it means the workspace.
    #[must_use]
    pub fn stored_name<'a>(&self, name: &'a str) -> Option<&'a str> {
        match (self.label, name) {
            (Some(_), WORKSPACE_LABEL | TENANT_LABEL) => None,
            (Some(_), DISPLACED_LABEL) => Some(TENANT_LABEL),
            _ => Some(name),
        }
    }

    /// Returns the matchers of a selector on stored labels, or `None` if it excludes this workspace.
    pub(crate) fn stored_matchers(&self, selector: &[Matcher]) -> Option<Vec<Matcher>> {
        let mut stored = Vec::with_capacity(selector.len());
        for matcher in selector {
            match self.stored_name(&matcher.name) {
                Some(name) => {
                    let mut matcher = matcher.clone();
                    name.clone_into(&mut matcher.name);
                    stored.push(matcher);
                }
                None if matcher.matches(self.id()) => {}
                None => return None,
            }
        }
        Some(stored)
    }

    /// What is asked of its shards for series that any of `selectors` selects, no selector selecting all; none if there can be no such series.
    #[must_use]
    pub fn selectors(&self, selectors: &[Vec<Matcher>]) -> Option<Vec<Vec<Matcher>>> {
        let left: Vec<_> = selectors.iter().filter_map(|selector| self.stored_matchers(selector)).collect();
        (selectors.is_empty() || !left.is_empty()).then(|| self.reads.cut(left))
    }

    /// What its shards compute for a query; none if they have nothing that it selects.
    #[must_use]
    pub fn fragment(&self, fragment: &Fragment) -> Option<Fragment> {
        let within = fragment.within(self.reads.sets());
        match self.label {
            Some(label) => within.labelled(label, self.id()),
            None => Some(within),
        }
    }

    /// The labels of one of its series as they are shown.
    #[must_use]
    pub fn labels(&self, stored: Labels) -> Labels {
        let Some(label) = self.label else { return stored };
        promql::source::with_common_label(&stored, label, self.id())
    }

    /// Series that may be read.
    #[must_use]
    pub fn reads(&self) -> &Scope {
        &self.reads
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use auth::policy::{LabelScope, MatcherSet};
    use meta::MetaState;
    use meta::testing::{register, workspace};
    use model::MatchOp;

    fn federation(scopes: &[(&str, Scope)]) -> Federation {
        let mut state = MetaState::default();
        register(&mut state, 1, "");
        let of = |(id, reads): &(&str, Scope)| {
            workspace(&mut state, id, 1);
            let record = state.workspaces[*id].clone();
            (Arc::new(Workspace { generations: record.generation_list(), record, relabel: Arc::default() }), reads.clone())
        };
        Federation::new(scopes.iter().map(of).collect())
    }

    fn shown(sets: Option<Vec<Vec<Matcher>>>) -> Option<Vec<String>> {
        sets.map(|sets| sets.iter().map(|set| set.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")).collect())
    }

    #[test]
    fn conditions_on_the_workspace_choose_workspaces_and_each_keeps_its_own_scope() {
        let part = Scope::of(&LabelScope::AnyOf(vec![MatcherSet::parse("{team=\"x\"}").unwrap()]), "b");
        let both = federation(&[("a", Scope::default()), ("b", part.clone())]);
        assert_eq!((both.name().as_str(), both.only().is_none()), ("a|b", true));
        let asked = |selectors: &[Vec<Matcher>]| both.members().iter().map(|member| shown(member.selectors(selectors))).collect::<Vec<_>>();
        let some = |sets: &[&str]| Some(sets.iter().map(|set| (*set).to_owned()).collect::<Vec<_>>());
        let job = Matcher::equal("job", "j");
        assert_eq!(asked(&[]), [some(&[]), some(&["team=\"x\""])]);
        assert_eq!(asked(&[vec![job.clone()]]), [some(&["job=\"j\""]), some(&["job=\"j\",team=\"x\""])]);
        let of_b = Matcher::equal(WORKSPACE_LABEL, "b");
        assert_eq!(asked(&[vec![of_b.clone(), job.clone()]]), [None, some(&["job=\"j\",team=\"x\""])]);
        assert_eq!(asked(&[vec![of_b.clone()]]), [None, some(&["team=\"x\""])]);
        let not_b = Matcher::new(WORKSPACE_LABEL, MatchOp::NotEqual, "b").unwrap();
        assert_eq!(asked(&[vec![not_b], vec![of_b.clone(), job]]), [some(&[""]), some(&["job=\"j\",team=\"x\""])]);

        let stored = Labels::from_pairs([("job", "j")]);
        assert_eq!(both.members()[1].labels(stored.clone()).get(WORKSPACE_LABEL), Some("b"));
        let alone = federation(&[("b", part)]);
        let only = alone.only().unwrap();
        assert_eq!(only.labels(stored.clone()), stored);
        assert_eq!(shown(only.selectors(&[vec![of_b]])), some(&["__workspace__=\"b\",team=\"x\""]), "one workspace has no such label");
    }
}
