//! Finds a node that dies in a loop. Each of its processes may look healthy.

use super::{Duty, HOUR, State, Work};
use model::Timestamp;
use model::time::millis;
use serde::{Deserialize, Serialize};

/// So many deaths within an hour are a loop.
const DEATHS: usize = 3;

/// The times of the last starts, as far as no clean stop has followed them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Starts(Vec<Timestamp>);

impl Starts {
    pub(super) fn add(&mut self, now_ms: Timestamp) {
        self.0.retain(|start_ms| *start_ms <= now_ms);
        self.0.push(now_ms);
        self.0.drain(..self.0.len().saturating_sub(DEATHS + 1));
    }

    /// The loop is over when this process has lived twice as long as any of those that have died.
    pub(super) fn unfinished(&self, now_ms: Timestamp) -> Option<Work> {
        let [.., first_death_ms, _, newest_ms] = *self.0.as_slice() else { return None };
        let longest_ms = self.0.windows(2).map(|pair| pair[1] - pair[0]).max()?.min(millis(HOUR));
        let is_loop = self.0.len() > DEATHS && newest_ms - first_death_ms < millis(HOUR) && now_ms - newest_ms < 2 * longest_ms;
        let what = format!("a process that has died {DEATHS} times within an hour");
        is_loop.then(|| Work { due_ms: Some(first_death_ms), ..Work::in_state(Duty::Uptime, State::Failing, what) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_deaths_in_an_hour_are_a_loop_until_a_process_outlives_them() {
        let is_loop = |minutes: &[i64], now: i64| {
            let mut starts = Starts::default();
            minutes.iter().for_each(|minute| starts.add(minute * 60_000));
            starts.unfinished(now * 60_000).is_some()
        };
        assert!(is_loop(&[0, 10, 20, 30], 30) && is_loop(&[0, 10, 20, 30], 49) && is_loop(&[-9000, 10, 20, 30], 31));
        assert!(!is_loop(&[0, 10, 20], 20) && !is_loop(&[0, 10, 20, 30], 50) && !is_loop(&[0, 40, 80, 120], 120));
        assert!(!is_loop(&[0, 10, 20, 5], 5), "the clock has gone back");
    }
}
