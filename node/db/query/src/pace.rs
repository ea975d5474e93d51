//! A workspace that goes on asking for more queries than it may run at once gets the processor time that others can spare.
//!
//! A limit of concurrency bounds no rate: one place runs a thousand short queries a second, and what they cost beside their evaluation (requests,
//! read barriers, answers) is spent on the threads that serve everybody. So its places rest between two queries, the longer the longer these
//! threads have had to wait for a core. Nothing rests while cores are free, nobody else uses the node, or no query waits for the place. See
//! `docs/internals/queries.md`.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::thread::{self, ThreadId};
use std::time::Duration;
use tokio::time::Instant;

/// Share of its time that a thread of the reactor waits for a core where cores are scarce.
const SCARCE: f64 = 0.01;
/// Time between two changes of a rest, and the least over which a thread's waiting is measured.
const STEP: Duration = Duration::from_millis(100);
/// The first rest; timers know no shorter one.
const REST_MIN: Duration = Duration::from_millis(1);
/// The longest rest.
const REST_MAX: Duration = Duration::from_millis(250);
/// What a rest is multiplied by at a step with scarce cores, and at one without.
const LONGER: f64 = 2.0;
const SHORTER: f64 = 0.9;
/// What a thread has waited within a longer time says too little of now.
const MEASURED_MAX: Duration = Duration::from_secs(10);
/// A workspace whose queries end further apart floods nobody.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(1);
/// Time between two trials whether a workspace whose queries are refused would catch up without rests.
const TRIAL_EVERY: Duration = Duration::from_secs(60);
/// For so long after a request its workspace counts as a user of the node. Prometheus sends every five seconds at least.
const PRESENT_FOR: Duration = Duration::from_secs(10);

/// Decides how long places rest; one a node.
#[derive(Debug, Default)]
pub struct Pace {
    users: Mutex<Users>,
    cores: Mutex<Cores>,
    /// Of workspaces with more queries than places.
    rests: Mutex<HashMap<String, Rest>>,
}

impl Pace {
    /// Takes note of a request to a workspace.
    pub fn serves(&self, workspace: &str) {
        self.users.lock().note(workspace, Instant::now());
    }

    /// Takes note that no query of a workspace waits for its limit: a queue that runs empty is no flood.
    pub fn caught_up(&self, workspace: &str) {
        self.rests.lock().remove(workspace);
    }

    /// Takes note that the queue of a workspace has run over. Rests alone may be why, and would keep it so: they begin anew, once a minute.
    pub fn overflowed(&self, workspace: &str, now: Instant) {
        if let Some(rest) = self.rests.lock().get_mut(workspace)
            && !rest.time.is_zero()
            && rest.tried.is_none_or(|at| now - at >= TRIAL_EVERY)
        {
            *rest = Rest { time: Duration::ZERO, since: now, tried: Some(now) };
        }
    }

    /// How long a place of `workspace` is to rest that another of its queries waits for. Call it on a thread of the reactor.
    #[must_use]
    pub fn rest(&self, workspace: &str) -> Duration {
        let now = Instant::now();
        // What this machine's cores do is not a simulated node's own.
        let waited = || if model::threads::are_inline() { None } else { sched::waited().ok() };
        self.rest_at(workspace, now, || self.cores.lock().are_scarce(thread::current().id(), now, waited))
    }

    fn rest_at(&self, workspace: &str, now: Instant, are_cores_scarce: impl FnOnce() -> bool) -> Duration {
        if !self.users.lock().has_other_than(workspace, now) {
            return Duration::ZERO;
        }
        let is_scarce = are_cores_scarce();
        let mut rests = self.rests.lock();
        rests.retain(|_, rest| now - rest.since < FORGOTTEN_AFTER);
        let rest = rests.entry(workspace.to_owned()).or_insert(Rest { time: Duration::ZERO, since: now, tried: None });
        if now - rest.since >= STEP {
            let time = if is_scarce { rest.time.mul_f64(LONGER).clamp(REST_MIN, REST_MAX) } else { rest.time.mul_f64(SHORTER) };
            (rest.time, rest.since) = (if time < REST_MIN { Duration::ZERO } else { time }, now);
        }
        rest.time
    }
}

/// How long the places of one workspace rest, and since when that is so.
#[derive(Debug)]
struct Rest {
    time: Duration,
    since: Instant,
    /// When it was ended last for a trial.
    tried: Option<Instant>,
}

/// Who was served last and when, and when anybody else was.
#[derive(Debug, Default)]
struct Users {
    latest: String,
    latest_at: Option<Instant>,
    other_at: Option<Instant>,
}

impl Users {
    fn note(&mut self, workspace: &str, now: Instant) {
        if self.latest != workspace {
            workspace.clone_into(&mut self.latest);
            self.other_at = self.latest_at;
        }
        self.latest_at = Some(now);
    }

    fn has_other_than(&self, workspace: &str, now: Instant) -> bool {
        let at = if self.latest == workspace { self.other_at } else { self.latest_at };
        at.is_some_and(|at| now - at < PRESENT_FOR)
    }
}

/// What the reactor's threads have seen of the cores.
#[derive(Debug, Default)]
struct Cores {
    /// When each looked last, and how long it had waited by then.
    looks: HashMap<ThreadId, (Instant, Duration)>,
    are_scarce: bool,
}

impl Cores {
    /// The newest verdict of any thread. `waited` is how long `thread` has waited for a core in all; where the system does not tell, cores are free.
    fn are_scarce(&mut self, thread: ThreadId, now: Instant, waited: impl FnOnce() -> Option<Duration>) -> bool {
        let last = self.looks.get(&thread).copied().filter(|(at, _)| now - *at < MEASURED_MAX);
        if last.is_none_or(|(at, _)| now - at >= STEP)
            && let Some(waited) = waited()
        {
            self.looks.insert(thread, (now, waited));
            if let Some((at, before)) = last {
                self.are_scarce = waited.saturating_sub(before) > (now - at).mul_f64(SCARCE);
            }
        }
        self.are_scarce
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rests of `loud`, a step after another, while `others` are served too.
    fn steps(pace: &Pace, now: &mut Instant, count: usize, others: &[&str], is_scarce: bool) -> Vec<u128> {
        let step = |_| {
            *now += STEP;
            others.iter().chain(&["loud"]).for_each(|workspace| pace.users.lock().note(workspace, *now));
            pace.rest_at("loud", *now, || is_scarce).as_millis()
        };
        (0..count).map(step).collect()
    }

    #[test]
    fn a_rest_grows_while_cores_are_scarce_and_goes_when_they_are_free() {
        let (pace, mut now) = (Pace::default(), Instant::now());
        assert_eq!(steps(&pace, &mut now, 3, &["quiet"], false), [0; 3]);
        assert_eq!(steps(&pace, &mut now, 9, &["quiet"], true), [1, 2, 4, 8, 16, 32, 64, 128, 250]);
        assert_eq!(pace.rest_at("quiet", now, || true), Duration::ZERO, "a burst does not pay for another's flood");
        let easing = steps(&pace, &mut now, 60, &["quiet"], false);
        assert_eq!((easing[0], easing[59]), (225, 0));
    }

    #[test]
    fn a_workspace_that_has_the_node_to_itself_never_rests() {
        let (pace, mut now) = (Pace::default(), Instant::now());
        assert_eq!(steps(&pace, &mut now, 20, &[], true), [0; 20]);
        steps(&pace, &mut now, 1, &["quiet"], true);
        assert_eq!(steps(&pace, &mut now, 100, &[], true)[98..], [250, 0]);
    }

    #[test]
    fn a_flood_that_is_over_is_forgotten() {
        let (pace, mut now) = (Pace::default(), Instant::now());
        steps(&pace, &mut now, 20, &["quiet"], true);
        now += FORGOTTEN_AFTER;
        assert_eq!(steps(&pace, &mut now, 3, &["quiet"], true), [0, 1, 2]);
        pace.caught_up("loud");
        assert_eq!(steps(&pace, &mut now, 3, &["quiet"], true), [0, 1, 2]);
    }

    #[test]
    fn a_queue_that_runs_over_is_tried_without_rests_once_a_minute() {
        let (pace, mut now) = (Pace::default(), Instant::now());
        for (before, rest_ms) in [(20, 0), (20, 250), (600, 0)] {
            steps(&pace, &mut now, before, &["quiet"], true);
            pace.overflowed("loud", now);
            assert_eq!(pace.rest_at("loud", now, || true).as_millis(), rest_ms);
        }
    }

    #[test]
    fn cores_are_scarce_by_what_a_thread_waited_of_late() {
        let (mut cores, began) = (Cores::default(), Instant::now());
        let mut look = |at_ms, waited_ms| {
            cores.are_scarce(thread::current().id(), began + Duration::from_millis(at_ms), || Some(Duration::from_millis(waited_ms)))
        };
        assert!(!look(0, 500) && !look(50, 520), "too short to tell");
        assert!(look(100, 520));
        assert!(!look(300, 520));
        assert!(!look(15_000, 3000), "it may have waited long ago");
    }
}
