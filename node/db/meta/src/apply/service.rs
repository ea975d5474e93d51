//! What the users of a workspace set beside its data.

use crate::apply::tokens;
use crate::content::Content;
use crate::service::{DOCUMENT_BYTES_MAX, Definition, DefinitionVersion, LoggingRecord, NO_POLICY, PolicyRecord, ServiceCommand, TAGS_MAX};
use crate::state::{TokenRecord, WorkspaceRecord};
use crate::{LEVEL_CONDITIONAL, LEVEL_RETENTION_GRACE, LEVEL_SMALL_STATE, MetaResponse, MetaState, forwarding, retention};
use std::collections::BTreeMap;

/// Why nothing changed.
enum Refusal {
    NotFound(&'static str),
    Exists(&'static str),
    Stale,
    NamespaceChanged,
    TooManyTags,
}

impl From<forwarding::Refusal> for Refusal {
    fn from(refusal: forwarding::Refusal) -> Self {
        match refusal {
            forwarding::Refusal::NotFound => Self::NotFound("destination"),
            forwarding::Refusal::Taken => Self::Exists("API and prometheus.yml cannot share the name of a destination, and this name"),
        }
    }
}

impl MetaState {
    /// Changes what a workspace's users set. A repeated `token` changes nothing more and is answered as the first time.
    pub(super) fn serve(&mut self, id: String, command: ServiceCommand, token: Option<String>, now_ms: i64) -> MetaResponse {
        if !self.workspaces.contains_key(&id) {
            return MetaResponse::NotFound { id };
        }
        let digest = tokens::digest(&("change", &id, command.request()));
        if let Some(answer) = self.answered(token.as_deref(), digest, now_ms) {
            return answer;
        }
        let Some(known) = self.workspaces.get(&id) else { return MetaResponse::NotFound { id } };
        if let ServiceCommand::SetAlias { alias } = &command
            && let Some(conflict) = self.alias_conflict(&id, alias.as_deref())
        {
            return MetaResponse::Conflict { id, reason: conflict.to_string() };
        }
        let mut changed = known.clone();
        if let Err(refusal) = change(&mut changed, command, now_ms, self.revision + 1) {
            return answer(id, &refusal);
        }
        if changed.service.rule_authors != known.service.rule_authors {
            // A source may have been deleted since it was admitted.
            let is_hidden = |source: &str| self.hidden_with_id(source).any(|(_, hidden)| hidden.is_last_holder);
            changed.service.retain_sources(|source| self.workspaces.contains_key(source) || is_hidden(source));
        }
        if self.level >= LEVEL_CONDITIONAL && changed.service.rule_settings != known.service.rule_settings {
            changed.service.rule_settings_revision = if changed.service.rule_settings.is_some() { self.revision + 1 } else { 0 };
        }
        if let Some(reason) = self.ceilings_of(&id).refuses(known.limits, changed.limits) {
            return MetaResponse::Full { id, reason };
        }
        let added_bytes = changed.service.document_bytes().saturating_sub(known.service.document_bytes());
        if added_bytes > 0 && self.limited_document_bytes(&id) + added_bytes > DOCUMENT_BYTES_MAX {
            let scope = if self.level >= LEVEL_SMALL_STATE { "the workspace" } else { "all workspaces" };
            let reason = format!("the definitions of {scope} would take more than {DOCUMENT_BYTES_MAX} bytes");
            return MetaResponse::Full { id, reason };
        }
        if self.level >= LEVEL_RETENTION_GRACE && changed.limits.retention_ms < known.limits.retention_ms {
            self.backup.note_lowered_retention(&id, now_ms);
        }
        if let Some(token) = token {
            self.remember(token, TokenRecord { workspace: id.clone(), digest, created_ms: now_ms });
        }
        self.workspaces.insert(id, changed.clone());
        self.revision += 1;
        MetaResponse::Workspace { workspace: Box::new(changed) }
    }

    /// Returns the bytes that count towards [`DOCUMENT_BYTES_MAX`] when the workspace `id` adds a document.
    pub(super) fn limited_document_bytes(&self, id: &str) -> usize {
        let counted = self.workspaces.values().filter(|workspace| self.level < LEVEL_SMALL_STATE || workspace.id == id);
        counted.map(|workspace| workspace.service.document_bytes()).sum()
    }
}

fn answer(id: String, refusal: &Refusal) -> MetaResponse {
    match refusal {
        Refusal::NotFound(what) => MetaResponse::Missing { id, what: (*what).to_owned() },
        Refusal::Exists(what) => MetaResponse::Conflict { id, reason: format!("the {what} exists") },
        Refusal::Stale => MetaResponse::Conflict { id, reason: "the resource policy has another revision".to_owned() },
        Refusal::NamespaceChanged => MetaResponse::Conflict { id, reason: format!("the {NAMESPACE} has changed") },
        Refusal::TooManyTags => MetaResponse::Full { id, reason: format!("more than {TAGS_MAX} tags") },
    }
}

const NAMESPACE: &str = "rule groups namespace";
const ALERT_MANAGER: &str = "alert manager definition";

fn change(workspace: &mut WorkspaceRecord, command: ServiceCommand, now_ms: i64, revision: u64) -> Result<(), Refusal> {
    match command {
        ServiceCommand::SetAlias { alias } => workspace.alias = alias,
        ServiceCommand::ResumeRules => workspace.service.are_rules_paused = false,
        ServiceCommand::EndGaps { before_ms } => workspace.service.end_gaps(before_ms),
        ServiceCommand::Tag { namespace, tags } => {
            let known = tags_of(workspace, namespace)?;
            known.extend(tags);
            if known.len() > TAGS_MAX {
                return Err(Refusal::TooManyTags);
            }
        }
        ServiceCommand::Untag { namespace, keys } => {
            tags_of(workspace, namespace)?.retain(|key, _| !keys.contains(key));
        }
        configure @ ServiceCommand::Configure { .. } => self::configure(workspace, configure),
        ServiceCommand::SetColdAfter { days } => workspace.service.cold_after_days = days,
        ServiceCommand::PutRetentionRules { rules } => {
            workspace.service.retention_rules = retention::replace(&workspace.service.retention_rules, rules, now_ms);
        }
        ServiceCommand::AdvanceRetention { from, deleted_before_ms } => {
            let record = workspace.service.retention_rules.iter_mut().find(|record| **record == from);
            record.ok_or(Refusal::NotFound("retention rule"))?.deleted_before_ms = Some(deleted_before_ms);
        }
        ServiceCommand::PutPolicy { document, expected } => {
            check_policy(workspace, expected)?;
            workspace.service.policy = Some(PolicyRecord { document, revision: format!("{revision:016x}") });
        }
        ServiceCommand::DeletePolicy { expected } => {
            if workspace.service.policy.is_none() {
                return Err(Refusal::NotFound("resource policy"));
            }
            check_policy(workspace, expected)?;
            workspace.service.policy = None;
        }
        ServiceCommand::PutDefinition { namespace, data, is_new, tags } => {
            put_definition(workspace, namespace, data, tags, is_new, now_ms)?
        }
        ServiceCommand::SwapNamespace { name, expected, data } => swap_namespace(workspace, name, expected, data, now_ms)?,
        ServiceCommand::Batch { commands } => commands.into_iter().try_for_each(|one| change(workspace, one, now_ms, revision))?,
        ServiceCommand::Authored { command, authors } => {
            let authors = workspace.service.authors_after(authors);
            change(workspace, *command, now_ms, revision)?;
            workspace.service.rule_authors.extend(authors);
        }
        ServiceCommand::Signed { command, document, standing } => {
            change(workspace, *command, now_ms, revision)?;
            workspace.service.egress.authors.insert(document, standing);
        }
        ServiceCommand::Egress { command } => workspace.service.egress.apply(command),
        ServiceCommand::TakeOver { grants } => grants.into_iter().for_each(|grant| workspace.service.take_over(grant)),
        ServiceCommand::PutRuleSettings { text } => workspace.service.rule_settings = text,
        ServiceCommand::DeleteDefinition { namespace: Some(name) } => remove_namespace(workspace, &name)?,
        ServiceCommand::DeleteDefinition { namespace: None } => {
            workspace.service.alert_manager.take().ok_or(Refusal::NotFound(ALERT_MANAGER))?;
        }
        ServiceCommand::PutLogging { is_query, log_group_arn, threshold, is_new } => {
            let (place, what) = logging_of(workspace, is_query);
            let created_ms = match (&*place, is_new) {
                (Some(_), true) => return Err(Refusal::Exists(what)),
                (None, false) => return Err(Refusal::NotFound(what)),
                (known, _) => known.as_ref().map_or(now_ms, |known| known.created_ms),
            };
            *place = Some(LoggingRecord { log_group_arn, threshold, created_ms, modified_ms: now_ms });
        }
        ServiceCommand::PutIngestRules { rules } => {
            // Shards compare versions, so that a leader with outdated metadata does not restore earlier settings.
            let stored = &workspace.service.ingest;
            let changes_shards =
                rules.ha_failover_timeout != stored.ha_failover_timeout || rules.ha_keep_unmatched != stored.ha_keep_unmatched;
            workspace.limits.version += u64::from(changes_shards);
            workspace.service.ingest = rules;
        }
        ServiceCommand::Forward { command } => workspace.service.forwarding.apply(*command, now_ms)?,
        ServiceCommand::PutLoopbackHosts { hosts } => workspace.service.loopback_hosts = hosts,
        ServiceCommand::PutOtlp { settings } => workspace.service.otlp = settings,
        ServiceCommand::DeleteLogging { is_query } => {
            let (place, what) = logging_of(workspace, is_query);
            place.take().ok_or(Refusal::NotFound(what))?;
        }
    }
    Ok(())
}

fn configure(workspace: &mut WorkspaceRecord, command: ServiceCommand) {
    let ServiceCommand::Configure { retention_ms, out_of_order_window_ms, late_window_ms, rule_query_offset_s, label_set_limits } = command
    else {
        return;
    };
    let before = workspace.limits;
    workspace.limits.retention_ms = retention_ms.unwrap_or(before.retention_ms);
    workspace.limits.out_of_order_window_ms = out_of_order_window_ms.unwrap_or(before.out_of_order_window_ms);
    workspace.limits.late_window_ms = late_window_ms.unwrap_or(before.late_window_ms);
    if workspace.limits != before {
        workspace.limits.version += 1;
    }
    let service = &mut workspace.service;
    service.is_configured = true;
    service.rule_query_offset_s = rule_query_offset_s.or(service.rule_query_offset_s);
    if let Some(limits) = label_set_limits {
        service.label_set_limits = limits;
    }
}

fn tags_of(workspace: &mut WorkspaceRecord, namespace: Option<String>) -> Result<&mut BTreeMap<String, String>, Refusal> {
    match namespace {
        None => Ok(&mut workspace.tags),
        Some(name) => workspace.service.rules.get_mut(&name).map(|rules| &mut rules.tags).ok_or(Refusal::NotFound(NAMESPACE)),
    }
}

fn logging_of(workspace: &mut WorkspaceRecord, is_query: bool) -> (&mut Option<LoggingRecord>, &'static str) {
    if is_query {
        (&mut workspace.service.query_logging, "query logging configuration")
    } else {
        (&mut workspace.service.logging, "logging configuration")
    }
}

fn check_policy(workspace: &WorkspaceRecord, expected: Option<String>) -> Result<(), Refusal> {
    let known = workspace.service.policy.as_ref().map_or(NO_POLICY, |policy| policy.revision.as_str());
    if expected.is_none_or(|expected| expected == known) { Ok(()) } else { Err(Refusal::Stale) }
}

fn swap_namespace(
    workspace: &mut WorkspaceRecord,
    name: String,
    expected: Option<DefinitionVersion>,
    data: Option<String>,
    now_ms: i64,
) -> Result<(), Refusal> {
    if workspace.service.rules.get(&name).map(DefinitionVersion::from) != expected {
        return Err(Refusal::NamespaceChanged);
    }
    match data {
        Some(data) => {
            // A revert is such an upload.
            let tags = workspace.service.versions.former_tags(&name, &Content::Inline(data.clone()));
            if let Some(successor) = workspace.service.rules.get_mut(&name) {
                successor.tags = tags.clone().into_iter().chain(std::mem::take(&mut successor.tags)).collect();
            }
            put_definition(workspace, Some(name), data, tags, expected.is_none(), now_ms)
        }
        None => remove_namespace(workspace, &name),
    }
}

fn remove_namespace(workspace: &mut WorkspaceRecord, name: &str) -> Result<(), Refusal> {
    workspace.service.rule_authors.remove(name);
    workspace.service.rules.remove(name).map(drop).ok_or(Refusal::NotFound(NAMESPACE))
}

fn put_definition(
    workspace: &mut WorkspaceRecord,
    namespace: Option<String>,
    data: String,
    tags: BTreeMap<String, String>,
    is_new: bool,
    now_ms: i64,
) -> Result<(), Refusal> {
    let service = &mut workspace.service;
    let (known, what) = match &namespace {
        Some(name) => (service.rules.get(name), NAMESPACE),
        None => (service.alert_manager.as_ref(), ALERT_MANAGER),
    };
    let data = Content::Inline(data);
    let definition = match (known, is_new) {
        (Some(_), true) => return Err(Refusal::Exists(what)),
        (None, false) => return Err(Refusal::NotFound(what)),
        (None, true) => Definition { data, version: 1, created_ms: now_ms, modified_ms: now_ms, tags },
        (Some(known), false) => Definition { data, version: known.version + 1, modified_ms: now_ms, ..known.clone() },
    };
    match namespace {
        Some(name) => {
            service.rule_authors.remove(&name);
            service.rules.insert(name, definition);
        }
        None => service.alert_manager = Some(definition),
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::tokens::{TOKEN_MS, TOKENS_MAX};
    use crate::command::{decode, encode};
    use crate::testing;

    const W: &str = "w";

    fn state() -> MetaState {
        let mut state = testing::founded(&["", "", ""]);
        testing::workspace(&mut state, W, 1);
        state
    }

    fn put(name: &str, data: &str, is_new: bool) -> ServiceCommand {
        ServiceCommand::PutDefinition { namespace: Some(name.to_owned()), data: data.to_owned(), is_new, tags: BTreeMap::new() }
    }

    fn serve(state: &mut MetaState, command: ServiceCommand, token: &str, now_ms: i64) -> MetaResponse {
        state.serve(W.to_owned(), command, Some(token.to_owned()), now_ms)
    }

    #[test]
    fn a_repeated_token_changes_nothing_more_and_a_reused_one_is_refused_for_a_day() {
        let mut state = state();
        assert!(matches!(serve(&mut state, put("a", "x", true), "t1", 1), MetaResponse::Workspace { .. }));
        let before = state.clone();
        assert!(matches!(serve(&mut state, put("a", "x", true), "t1", 2), MetaResponse::Workspace { .. }), "as the first time");
        assert_eq!(state, before);
        assert!(matches!(serve(&mut state, put("a", "y", true), "t1", 3), MetaResponse::Conflict { .. }));
        assert!(matches!(serve(&mut state, put("a", "x", true), "t2", 4), MetaResponse::Conflict { .. }), "it exists");
        assert_eq!(state, before);
        assert!(
            matches!(serve(&mut state, put("a", "y", false), "t1", 1 + TOKEN_MS), MetaResponse::Workspace { .. }),
            "forgotten after a day"
        );
        let known = &state.workspaces[W].service.rules["a"];
        assert_eq!((known.version, known.created_ms, known.modified_ms), (2, 1, 1 + TOKEN_MS));
        for n in 0..TOKENS_MAX + 10 {
            serve(&mut state, put("a", &n.to_string(), false), &format!("n{n}"), 2 + TOKEN_MS);
        }
        assert_eq!(state.tokens.len(), TOKENS_MAX, "memory is bounded");
        assert_eq!(decode::<MetaState>(&encode(&state)).unwrap(), state);
    }

    #[test]
    fn a_policy_is_replaced_only_by_whoever_knows_its_revision() {
        let mut state = state();
        let put = |expected: Option<&str>| ServiceCommand::PutPolicy { document: "{}".into(), expected: expected.map(str::to_owned) };
        assert!(matches!(serve(&mut state, put(Some("other")), "1", 1), MetaResponse::Conflict { .. }));
        serve(&mut state, put(Some(NO_POLICY)), "2", 1);
        let first = state.workspaces[W].service.policy.clone().unwrap().revision;
        assert!(matches!(serve(&mut state, put(Some(NO_POLICY)), "3", 1), MetaResponse::Conflict { .. }));
        serve(&mut state, put(Some(&first)), "4", 1);
        let second = state.workspaces[W].service.policy.clone().unwrap().revision;
        assert_ne!(first, second);
        let delete = |expected: &str| ServiceCommand::DeletePolicy { expected: Some(expected.to_owned()) };
        assert!(matches!(serve(&mut state, delete(&first), "5", 1), MetaResponse::Conflict { .. }));
        serve(&mut state, delete(&second), "6", 1);
        assert!(matches!(serve(&mut state, ServiceCommand::DeletePolicy { expected: None }, "7", 1), MetaResponse::Missing { .. }));
        assert!(state.workspaces[W].service.is_empty());
    }

    #[test]
    fn documents_of_all_workspaces_are_bounded_and_what_shrinks_them_passes() {
        let mut state = state();
        let large = "x".repeat(DOCUMENT_BYTES_MAX / 4);
        for n in 0..4 {
            assert!(matches!(serve(&mut state, put(&n.to_string(), &large, true), &n.to_string(), 1), MetaResponse::Workspace { .. }));
        }
        assert!(matches!(serve(&mut state, put("5", "x", true), "5", 1), MetaResponse::Full { .. }));
        assert!(matches!(serve(&mut state, put("0", "x", false), "6", 1), MetaResponse::Workspace { .. }));
        assert!(matches!(serve(&mut state, put("5", "x", true), "7", 1), MetaResponse::Workspace { .. }));
    }

    #[test]
    fn a_full_workspace_blocks_others_only_before_level_9() {
        for (level, is_blocked) in [(LEVEL_SMALL_STATE - 1, true), (LEVEL_SMALL_STATE, false)] {
            let mut state = MetaState { level, ..state() };
            testing::workspace(&mut state, "other", 1);
            let filled = state.serve(W.to_owned(), put("a", &"x".repeat(DOCUMENT_BYTES_MAX), true), None, 1);
            assert!(matches!(filled, MetaResponse::Workspace { .. }));
            state.detach_contents();
            assert!(matches!(serve(&mut state, put("b", "x", true), "1", 1), MetaResponse::Full { .. }));
            assert_eq!(matches!(state.serve("other".to_owned(), put("a", "x", true), None, 1), MetaResponse::Full { .. }), is_blocked);
        }
    }

    #[test]
    fn what_nobody_set_is_not_stored_so_that_older_binaries_can_read_it() {
        let text = String::from_utf8_lossy(&encode(&state())).into_owned();
        assert!(!text.contains("service"), "{text}");
    }
}
