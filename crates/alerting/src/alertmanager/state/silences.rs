//! Applies the commands that change silences.

use super::State;
use crate::LabelSet;
use crate::alertmanager::history::{Kind, Subject};
use crate::alertmanager::limits::SILENCES_MAX;
use crate::alertmanager::matchers;
use crate::alertmanager::matchers::format_list;
use crate::alertmanager::silence::{Silence, SilenceError, SilenceState};
use model::Timestamp;
use model::time::format_time;

/// Requests that are remembered. A node repeats a request for a few seconds at most.
const REQUESTS_MAX: usize = 1024;

impl State {
    /// Whether one silence has muted an alert from `start_ms` to `end_ms`.
    #[must_use]
    pub fn was_silenced(&self, labels: &LabelSet, start_ms: Timestamp, end_ms: Timestamp) -> bool {
        let mut covering = self.silences.values().filter(|silence| silence.starts_at_ms <= start_ms && end_ms <= silence.ends_at_ms);
        covering.any(|silence| matchers::compile(&silence.matchers).is_ok_and(|compiled| matchers::all_match(&compiled, labels)))
    }

    pub(super) fn put_silence(
        &mut self,
        now_ms: Timestamp,
        new_id: String,
        id: Option<String>,
        mut silence: Silence,
        expected: Option<Vec<u64>>,
        editor: Option<String>,
    ) -> Result<String, SilenceError> {
        if let Some((_, stored)) = self.silence_requests.iter().find(|(request, _)| *request == new_id) {
            return Ok(stored.clone());
        }
        if self.silences.contains_key(&new_id) {
            return Ok(new_id);
        }
        if silence.ends_at_ms < now_ms {
            return Err(SilenceError::EndsInThePast);
        }
        let previous = id.as_ref().map(|id| self.silences.get(id).ok_or(SilenceError::NotFound)).transpose()?;
        if expected.is_some_and(|versions| !previous.is_some_and(|previous| versions.contains(&previous.version()))) {
            return Err(SilenceError::Changed);
        }
        let id = match id {
            Some(id) if previous.is_some_and(|previous| previous.can_become(&silence, now_ms)) => id,
            replaced => {
                if let Some(replaced) = replaced {
                    self.expire_silence(now_ms, &replaced)?;
                }
                self.make_room(now_ms)?;
                silence.starts_at_ms = silence.starts_at_ms.max(now_ms);
                new_id.clone()
            }
        };
        let credit = match editor.as_deref() {
            None => String::new(),
            Some("") => ", edited; created".to_owned(),
            Some(editor) => format!(", edited by {editor}; created"),
        };
        let (matchers, end) = (format_list(&silence.matchers), format_time(silence.ends_at_ms));
        let detail = format!("{matchers} until {end}{credit} by {}", silence.created_by);
        self.history.record(now_ms, Kind::SilenceSet, Subject::Silence(id.clone()), detail);
        self.silences.make_mut().insert(id.clone(), Silence { updated_at_ms: now_ms, ..silence }.into());
        self.silences_revision += 1;
        let requests = self.silence_requests.make_mut();
        requests.push_back((new_id, id.clone()));
        if requests.len() > REQUESTS_MAX {
            requests.pop_front();
        }
        Ok(id)
    }

    /// Cannot fail after a silence has been expired, so a failed edit leaves the old silence in force.
    fn make_room(&mut self, now_ms: Timestamp) -> Result<(), SilenceError> {
        if self.silences.len() < SILENCES_MAX {
            return Ok(());
        }
        let expired = self.silences.iter().filter(|(_, silence)| silence.state(now_ms) == SilenceState::Expired);
        let oldest = expired.min_by_key(|(_, silence)| silence.ends_at_ms).map(|(id, _)| id.clone()).ok_or(SilenceError::TooMany)?;
        self.silences.make_mut().remove(&oldest);
        Ok(())
    }

    pub(super) fn expire_silence(&mut self, now_ms: Timestamp, id: &str) -> Result<(), SilenceError> {
        let silence = self.silences.make_mut().get_mut(id).ok_or(SilenceError::NotFound)?;
        if silence.state(now_ms) != SilenceState::Expired {
            let silence = silence.make_mut();
            (silence.starts_at_ms, silence.ends_at_ms, silence.updated_at_ms) = (silence.starts_at_ms.min(now_ms), now_ms, now_ms);
            self.silences_revision += 1;
            self.history.record(now_ms, Kind::SilenceExpired, Subject::Silence(id.to_owned()), format_list(&silence.matchers));
        }
        Ok(())
    }
}
