//! Executes requests on the leader.

use super::{Command, Loaded, Outcome, Query, Rejected, Request, Response, State, admit, definition, metrics};
use crate::RulesHandle;
use crate::group::Leader;
use alerting::alertmanager::alert::PostedAlert;
use alerting::alertmanager::matchers::compile;
use alerting::alertmanager::silence::{Silence, SilenceError};
use alerting::alertmanager::view::{Page, View};
use base::task;
use db_client::CallError;
use model::{Matcher, Timestamp};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Invalid alerts of one post whose faults are returned.
pub(super) const INVALID_LISTED_MAX: usize = 10;

pub(crate) async fn serve(node: &Arc<RulesHandle>, leader: &Arc<Leader>, request: Request) -> Result<Response, CallError> {
    let command = match request {
        Request::PostAlerts(alerts) => return post_alerts(node, leader, alerts).await.map(Response::Posted),
        Request::Read(query) => return read(node, leader, query).await,
        Request::PutSilence { new_id, id, silence, expected, editor } => {
            return put_silence(node, leader, new_id, id, silence, expected, editor).await;
        }
        Request::ExpireSilence(id) => Command::ExpireSilence(id),
        Request::Record(attempts) => Command::Record(attempts),
    };
    propose(leader, command).await
}

async fn put_silence(
    node: &RulesHandle,
    leader: &Leader,
    new_id: String,
    id: Option<String>,
    silence: Silence,
    expected: Option<Vec<u64>>,
    editor: Option<String>,
) -> Result<Response, CallError> {
    let measure = move || (silence.memory_if_large(), silence.compiled_bytes(), silence);
    let (memory, compiled_bytes, silence) = task::blocking(measure).await.map_err(CallError::unavailable)?;
    let now_ms = leader.now()?;
    let held_bytes = leader.read(|state| state.alertmanager.memory(now_ms).silence_bytes) + leader.alertmanager().compiled_bytes();
    let growth_bytes = silence.memory_bytes() + compiled_bytes;
    let fits = growth_bytes <= admit::room_bytes(node, leader, held_bytes);
    let reservation = if fits { admit::reserve(node, leader, held_bytes, growth_bytes).await } else { None };
    let Some(_reservation) = reservation else {
        return Ok(Response::SilenceId(Err(SilenceError::PoolFull)));
    };
    // The next tick of the dispatcher corrects this if the silence is not stored.
    leader.alertmanager().compiled_bytes.fetch_add(compiled_bytes, Ordering::Relaxed);
    let (replaced, command) = (id.clone(), Command::PutSilence { new_id, id, silence, expected, editor });
    let Some(memory) = memory else { return propose(leader, command).await };
    let _turn = leader.alertmanager().large_silence.lock().await;
    let (loaded, (state, now_ms)) = (definition::current(node, leader).await?, snapshot(leader)?);
    let check = move || loaded.muter(&state, now_ms).silencer.check_room(state.silences(), replaced.as_deref(), memory, now_ms);
    match task::blocking(check).await.map_err(CallError::unavailable)? {
        Ok(()) => propose(leader, command).await,
        Err(error) => Ok(Response::SilenceId(Err(error))),
    }
}

async fn propose(leader: &Leader, command: Command) -> Result<Response, CallError> {
    Ok(match leader.propose_alertmanager(command).await? {
        Outcome::Silence(result) => Response::SilenceId(result),
        Outcome::Done | Outcome::Dropped(_) | Outcome::Begun(_) => Response::Done,
    })
}

/// Returns the state and a time that is not before its last change.
pub(super) fn snapshot(leader: &Leader) -> Result<(State, Timestamp), CallError> {
    let state = leader.read(|state| state.alertmanager.clone());
    Ok((state, leader.now()?))
}

async fn post_alerts(node: &RulesHandle, leader: &Arc<Leader>, posted: Vec<PostedAlert>) -> Result<Rejected, CallError> {
    let resolve_timeout_ms = definition::current(node, leader).await?.definition.config.resolve_timeout_ms;
    // A post that is coalesced is acknowledged without an entry, so it is a read.
    leader.confirm().await?;
    let ((state, now_ms), this) = (snapshot(leader)?, Arc::clone(leader));
    let held_bytes = state.memory(now_ms).posted_bytes;
    let room_bytes = admit::room_bytes(node, leader, held_bytes);
    let sorted = task::blocking(move || {
        let (mut valid, mut invalid) = (Vec::new(), Vec::new());
        for alert in posted {
            match alert.complete(now_ms, resolve_timeout_ms) {
                Ok(alert) => valid.push(alert),
                Err(error) => invalid.push(error),
            }
        }
        let (received, resolved) = (valid.len(), valid.iter().filter(|alert| alert.is_resolved(now_ms)).count());
        let changed = this.alertmanager().coalescer.lock().filter(&state, now_ms, valid);
        metrics::count_received(this.workspace(), received - resolved, resolved, received - changed.len());
        (admit::select_fitting(&state, changed, room_bytes), invalid)
    });
    let (fitting, mut invalid) = sorted.await.map_err(CallError::unavailable)?;
    let mut over_limit = fitting.refused;
    if !fitting.alerts.is_empty() {
        // The sender repeats the request, which then finds less room.
        let taken = || CallError::unavailable("other alerts have taken the memory for the posted ones");
        let _reservation = admit::reserve(node, leader, held_bytes, fitting.growth_bytes).await.ok_or_else(taken)?;
        if let Outcome::Dropped(count) = leader.propose_alertmanager(Command::PutAlerts(fitting.alerts)).await? {
            over_limit += count;
        }
    }
    metrics::count_rejected(leader.workspace(), invalid.len(), over_limit);
    invalid.truncate(INVALID_LISTED_MAX);
    Ok(Rejected { invalid, over_limit, lacks_memory: fitting.refused > 0 })
}

async fn read(node: &RulesHandle, leader: &Arc<Leader>, query: Query) -> Result<Response, CallError> {
    let loaded = definition::current(node, leader).await?;
    leader.confirm().await?;
    let ((state, now_ms), leader) = (snapshot(leader)?, Arc::clone(leader));
    let answered = node.local.compute(move || {
        let mut response = answer(&loaded, &state, now_ms, &query);
        if let Response::Alerts(page) = &mut response {
            let coalescer = leader.alertmanager().coalescer.lock();
            for view in &mut page.items {
                if let Some(extended) = coalescer.extension(view.fingerprint, view.revision) {
                    (view.alert.ends_at_ms, view.updated_ms) = extended;
                }
            }
        }
        response
    });
    answered.await.map_err(CallError::unavailable)
}

/// Answers a query. Takes too long for the reactor.
pub(super) fn answer(loaded: &Loaded, state: &State, now_ms: Timestamp, query: &Query) -> Response {
    let view = View { config: &loaded.definition.config, state, muter: &loaded.muter(state, now_ms), now_ms };
    let explain = |labels, search: Option<&[Matcher]>| {
        let mut explanation = view.explain(labels, search);
        explanation["definition"] = loaded.status().into();
        Response::Json(explanation)
    };
    let response = match query {
        Query::Alerts { filter, after } => view.alerts(filter, *after).map(Response::Alerts),
        Query::Silences { filter, after } => Ok(Response::Silences(view.silences(filter, after.as_deref()), now_ms)),
        Query::Silence(id) => {
            let items = state.silences().get(id).map(|silence| (id.clone(), (**silence).clone())).into_iter().collect();
            Ok(Response::Silences(Page { items, has_more: false }, now_ms))
        }
        Query::History(filter) => view.history(filter).map(Response::Json),
        Query::Explain(labels) => Ok(explain(labels, None)),
        Query::ExplainMatching(labels, filter) => compile(filter).map(|search| explain(labels, Some(&search))),
    };
    response.unwrap_or_else(|error| Response::InvalidFilter(error.to_string()))
}
