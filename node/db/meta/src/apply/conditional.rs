//! Applies a command if its precondition holds, and recognizes a repetition of one that took effect.

use super::tokens;
use crate::conditional::{Conditional, Expectation, Part};
use crate::state::TokenRecord;
use crate::{MetaCommand, MetaResponse, MetaState};
use auth::directory::Outcome;

impl MetaState {
    /// A change leaves a client token with the version that it made. A node that proposes the command again finds its own time there.
    /// A client that repeats its request finds the same token, and succeeds as long as the part still has that version.
    pub(super) fn apply_conditional(&mut self, Conditional { expectation, command, now_ms }: Conditional) -> MetaResponse {
        let Expectation { part, precondition, .. } = &expectation;
        if let Some(id) = part.workspace().filter(|id| !self.workspaces.contains_key(*id)) {
            return MetaResponse::NotFound { id: id.to_owned() };
        }
        let digest = match &command {
            // Its token and time differ between the attempts of a client.
            MetaCommand::Serve { command, .. } => tokens::digest(&(&expectation, command.request())),
            other => tokens::digest(&(&expectation, other)),
        };
        let token = format!("conditional/{digest:016x}");
        self.forget_old_tokens(now_ms);
        let before = self.version_of(part);
        let holds = precondition.holds(before);
        if self.tokens.get(&token).is_some_and(|known| known.created_ms == now_ms || (!holds && known.digest == tokens::digest(&before))) {
            return self.unchanged(part);
        }
        if !holds {
            return MetaResponse::PreconditionFailed { reason: precondition.failure(part) };
        }
        let response = self.apply(command);
        let after = self.version_of(part);
        if after != before {
            let workspace = part.workspace().unwrap_or_default().to_owned();
            self.remember(token, TokenRecord { workspace, digest: tokens::digest(&after), created_ms: now_ms });
        }
        response
    }

    /// Returns the response of a successful change of `part`.
    fn unchanged(&self, part: &Part) -> MetaResponse {
        match part.workspace().and_then(|id| self.workspaces.get(id)) {
            Some(workspace) => MetaResponse::Workspace { workspace: Box::new(workspace.clone()) },
            None => MetaResponse::Access { outcome: Outcome::Unchanged },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{decode, encode};
    use crate::precondition::{Precondition, Version};
    use crate::quotas::Quotas;
    use crate::service::ServiceCommand;
    use crate::{LEVEL_CONDITIONAL, testing};

    fn cluster() -> MetaState {
        let mut state = MetaState { level: LEVEL_CONDITIONAL, ..testing::founded(&[""]) };
        testing::workspace(&mut state, "w", 1);
        state
    }

    fn limit(max_rules: u64) -> MetaCommand {
        MetaCommand::SetQuotas { id: "w".into(), quotas: Quotas { max_rules: Some(max_rules), ..Quotas::default() } }
    }

    fn serve(command: ServiceCommand) -> MetaCommand {
        MetaCommand::Serve { id: "w".into(), command, token: None, now_ms: 1 }
    }

    fn settings(text: &str) -> MetaCommand {
        serve(ServiceCommand::PutRuleSettings { text: Some(text.to_owned()) })
    }

    fn read(state: &MetaState, part: Part, author: &str) -> Expectation {
        let precondition = Precondition::OneOf(state.version_of(&part).into_iter().collect());
        Expectation { part, precondition, author: Some(author.to_owned()) }
    }

    fn conditional(expectation: &Expectation, command: MetaCommand, now_ms: i64) -> MetaCommand {
        MetaCommand::Conditional { change: Box::new(Conditional { expectation: expectation.clone(), command, now_ms }) }
    }

    fn succeeds(state: &mut MetaState, expectation: &Expectation, command: MetaCommand, now_ms: i64) -> bool {
        match state.apply(decode(&encode(&conditional(expectation, command, now_ms))).unwrap()) {
            MetaResponse::Workspace { .. } => true,
            MetaResponse::PreconditionFailed { .. } => false,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_repeated_change_succeeds_and_a_concurrent_one_fails() {
        let mut state = cluster();
        let expected = read(&state, Part::Quotas("w".into()), "a");
        assert!(succeeds(&mut state, &expected, limit(1), 10));
        let once = state.clone();
        assert!(!succeeds(&mut state, &expected, limit(2), 11));
        assert!(succeeds(&mut state, &expected, limit(1), 12), "the client repeats it");
        assert_eq!(state, once);

        state.apply(limit(3));
        assert!(succeeds(&mut state, &expected, limit(1), 10), "the node proposes it again");
        assert!(!succeeds(&mut state, &expected, limit(1), 13), "a new request would not be in effect");
        assert_eq!(state.workspaces["w"].quotas.max_rules, Some(3));

        state.apply(MetaCommand::SetQuotas { id: "w".into(), quotas: Quotas::default() });
        assert!(succeeds(&mut state, &expected, limit(1), 14));
        assert_eq!(state.workspaces["w"].quotas.max_rules, Some(1), "it is made again after it was undone");
    }

    #[test]
    fn neither_a_version_nor_a_repetition_confirms_a_guess_of_a_secret() {
        let (mut state, mut other, part) = (cluster(), cluster(), Part::RuleSettings("w".into()));
        let (owner, guesser) = (read(&state, part.clone(), "owner"), read(&state, part.clone(), "guesser"));
        assert!(succeeds(&mut state, &owner, settings("password: a"), 10));
        assert!(succeeds(&mut other, &owner, settings("password: b"), 10));
        assert_eq!(state.version_of(&part), other.version_of(&part));
        assert!(!succeeds(&mut state, &guesser, settings("password: a"), 11));
    }

    #[test]
    fn rule_settings_get_no_revision_while_older_binaries_apply_the_log() {
        let mut state = MetaState { level: LEVEL_CONDITIONAL - 1, ..cluster() };
        state.apply(settings("global:"));
        assert!(!String::from_utf8_lossy(&encode(&state)).contains("rule_settings_revision"));
    }

    #[test]
    fn a_batch_changes_everything_or_nothing() {
        let mut state = cluster();
        let create = |name: &str| ServiceCommand::SwapNamespace { name: name.to_owned(), expected: None, data: Some("x".to_owned()) };
        state.apply(serve(create("b")));
        let before = state.clone();
        let batch = |names: [&str; 2]| decode::<MetaCommand>(&encode(&serve(ServiceCommand::Batch { commands: names.map(create).into() })));
        assert!(matches!(state.apply(batch(["a", "b"]).unwrap()), MetaResponse::Conflict { .. }));
        assert_eq!(state, before);
        state.apply(batch(["a", "c"]).unwrap());
        assert_eq!(state.workspaces["w"].service.rules.len(), 3);
    }

    #[test]
    fn a_conditional_command_has_golden_bytes() {
        let expectation = Expectation { part: Part::Quotas("w".into()), precondition: Precondition::OneOf(vec![Version(7)]), author: None };
        let golden = concat!(
            r#"{"kind":"conditional","change":{"expectation":{"part":{"quotas":"w"},"precondition":{"one_of":[7]},"author":null},"#,
            r#""command":{"kind":"set_quotas","id":"w","quotas":{"max_rules":1}},"now_ms":5}}"#
        );
        assert_eq!(encode(&conditional(&expectation, limit(1), 5))[1..], *golden.as_bytes());
    }
}
