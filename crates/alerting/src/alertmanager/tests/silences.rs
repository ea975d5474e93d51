use super::{MINUTE, START, labels, silence};
use crate::alertmanager::limits::{SILENCE_RETENTION_MS, SILENCES_MAX, SILENCES_MEMORY_BYTES_MAX};
use crate::alertmanager::log::Mark;
use crate::alertmanager::matchers::{all_match, compile};
use crate::alertmanager::silence::{Silence, SilenceError, SilenceState, Silencer, Silences};
use crate::alertmanager::state::{Command, Outcome, State};
use proptest::prelude::*;

const END: i64 = START + 60 * MINUTE;

fn put(state: &mut State, now_ms: i64, new_id: &str, id: Option<&str>, silence: Silence) -> Result<String, SilenceError> {
    match state
        .apply(now_ms, Command::PutSilence { new_id: new_id.to_owned(), id: id.map(str::to_owned), silence, expected: None, editor: None })
    {
        Outcome::Silence(result) => result,
        other => panic!("{other:?}"),
    }
}

#[test]
fn invalid_silences_are_refused() {
    assert_eq!(silence("a=1", END, END).validate(), Err(SilenceError::EndsBeforeStart));
    for matchers in ["", "a=", "a=~.*,b="] {
        assert_eq!(silence(matchers, START, END).validate(), Err(SilenceError::MatchesEverything), "{matchers}");
    }
    assert!(matches!(silence("a=1,b=~(", START, END).validate(), Err(SilenceError::Matcher { index: 1, .. })));
    assert!(matches!(
        Silence { comment: "x".repeat(1 << 20), ..silence("a=1", START, END) }.validate(),
        Err(SilenceError::TooLarge { .. })
    ));
    assert_eq!(silence(r#"a=~"(\\w+-){1000}""#, START, END).validate(), Err(SilenceError::RegexTooLarge));
    assert_eq!(silence(r#"a!=1,b=~"db-[0-9]+\\..*|web-.{1,63}""#, START, END).validate(), Ok(()));
    assert_eq!(put(&mut State::default(), END + 1, "x", None, silence("a=1", START, END)), Err(SilenceError::EndsInThePast));
    assert_eq!(put(&mut State::default(), START, "x", Some("y"), silence("a=1", START, END)), Err(SilenceError::NotFound));
}

#[test]
fn a_silence_may_list_hundreds_of_hosts_while_the_workspace_has_memory_for_it() {
    for dot in [".", r"\."] {
        let hosts: Vec<_> = (0..800).map(|n| format!("ip-10-0-{n}-23.eu-west-1.compute.internal:9100").replace('.', dot)).collect();
        let large = silence(&format!(r#"instance=~"{}""#, hosts.join("|")), START, END);
        assert_eq!(large.validate(), Ok(()));
        let memory = large.memory_if_large().unwrap();
        let silences = Silences::from([("1".to_owned(), large.into())]);
        let index = Silencer::new(&silences, START, &Silencer::default());
        assert_eq!(index.silences_of(&labels("instance=ip-10-0-799-23.eu-west-1.compute.internal:9100"), START).count(), 1);
        let left = SILENCES_MEMORY_BYTES_MAX - memory;
        assert_eq!(index.check_room(&silences, None, left, START), Ok(()));
        assert_eq!(index.check_room(&silences, None, left + 1, START), Err(SilenceError::NoMemory));
        assert_eq!(index.check_room(&silences, Some("1"), left + 1, START), Ok(()));
    }
    assert_eq!(silence("a=~b.*", START, END).memory_if_large(), None);
}

#[test]
fn an_edit_keeps_the_id_unless_it_would_change_the_past_and_repeated_requests_change_nothing() {
    let (mut state, now) = (State::default(), START + MINUTE);
    assert_eq!(put(&mut state, START, "1", None, silence("a=1", START - MINUTE, END)).unwrap(), "1");
    assert_eq!(state.silences()["1"].starts_at_ms, START);
    assert_eq!(put(&mut state, now, "2", Some("1"), silence("a=1", START, END + MINUTE)).unwrap(), "1");
    assert_eq!(put(&mut state, now, "3", Some("1"), silence("a=2", START, END)).unwrap(), "3");
    assert_eq!((state.silences()["1"].state(now), state.silences()["3"].starts_at_ms), (SilenceState::Expired, now));
    state.apply(now, Command::ExpireSilence("3".to_owned()));

    let before = state.clone();
    assert_eq!(put(&mut state, now, "2", Some("1"), silence("a=1", START, END + MINUTE)).unwrap(), "1");
    assert_eq!(put(&mut state, now, "3", Some("1"), silence("a=2", START, END)).unwrap(), "3");
    state.apply(now + 1, Command::ExpireSilence("3".to_owned()));
    assert_eq!(state, before);

    assert!(!state.has_expired(now + SILENCE_RETENTION_MS - 1));
    state.apply(now + SILENCE_RETENTION_MS, Command::Collect { alerts: Vec::new(), mark: Mark::default(), groups: Vec::new() });
    assert!(state.silences().is_empty());
}

#[test]
fn only_silences_that_have_not_expired_fill_the_limit() {
    let (mut state, content) = (State::default(), silence("a=1", START, END));
    for number in 0..SILENCES_MAX {
        put(&mut state, START, &number.to_string(), None, content.clone()).unwrap();
    }
    assert_eq!(put(&mut state, START, "new", None, content.clone()), Err(SilenceError::TooMany));
    assert_eq!(put(&mut state, START, "edit", Some("7"), silence("a=2", START, END)).unwrap(), "edit");
    state.apply(START, Command::ExpireSilence("8".to_owned()));
    assert_eq!(put(&mut state, START, "new", None, content).unwrap(), "new");
    assert_eq!(state.silences().len(), SILENCES_MAX);
}

proptest! {
    #[test]
    fn the_index_equals_a_search_of_all_silences(
        specs in prop::collection::vec(("(a|b|alertname)(=|!=|=~|!~)[12]?(,[ab](=|!=)[12]?)?", 0..3i64, 0..3i64), 0..8),
        alert in "(a=[12],)?(b=[12],)?alertname=[12]",
    ) {
        let make = |(id, (matchers, start, length)): (usize, &(String, i64, i64))| {
            (id.to_string(), silence(matchers, *start, start + length).into())
        };
        let (silences, labels): (Silences, _) = (specs.iter().enumerate().map(make).collect(), labels(&alert));
        let index = Silencer::new(&silences, 0, &Silencer::new(&silences, 0, &Silencer::default()));
        let mut found: Vec<&str> = index.silences_of(&labels, 1).collect();
        found.sort_unstable();
        let applies = |s: &Silence| s.state(1) == SilenceState::Active && all_match(&compile(&s.matchers).unwrap(), &labels);
        prop_assert_eq!(found, silences.iter().filter(|(_, silence)| applies(silence)).map(|(id, _)| id.as_str()).collect::<Vec<_>>());
    }
}
