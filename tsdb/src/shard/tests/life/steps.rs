//! Every step at which a checkpoint or a rewrite may be over.

use super::*;

/// What is cut short.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Work {
    Checkpoint,
    /// A rewrite of flushes of a day that goes on.
    Merge,
    /// The last rewrite of a day.
    LastRewrite,
}

impl Story {
    /// Plays one action after the other, each of which must leave the shard as the model has it.
    pub(super) fn tell(&mut self, actions: impl IntoIterator<Item = Action>) {
        for action in actions {
            self.play(action);
            self.check();
        }
    }

    /// A day with two parts, late samples and deletes in both, of which some are not flushed yet.
    fn before(work: Work) -> Self {
        let mut story = Self::new();
        let late = |from: i64| Action::Write((0..6).map(|n| (n, from + i64::from(n) * 61_001, (n % 2) as u8)).collect());
        // To the next day's first hours.
        story.tell([Action::Advance(3 * HOUR), Action::Run(399), late(0), Action::Checkpoint, Action::Delete(1, 2 * HOUR, HOUR)]);
        story.tell([late(HOUR / 2), Action::Run(390), late(7), Action::Checkpoint, Action::Delete(2, 4 * HOUR, 3 * HOUR)]);
        if work == Work::LastRewrite {
            story.tell([Action::Advance(30 * HOUR), Action::Evict, Action::Checkpoint, Action::Run(130), Action::Checkpoint]);
        }
        story.tell([Action::Run(130), late(11)]);
        story
    }

    /// Has the work end at a step, and goes on from what is on disk.
    fn stop(&mut self, work: Work, step: Step) {
        let replica = self.replica();
        replica.faults.stop_after(step);
        let outcome = match work {
            Work::Checkpoint => replica.shard.checkpoint().map(drop),
            Work::Merge | Work::LastRewrite => replica.shard.rewrite_due(true, &RUNNING).map(drop),
        };
        assert!(matches!(&outcome, Err(StoreError::Stopped(at)) if *at == step), "{work:?} at {step:?}: {outcome:?}");
        self.replica = self.replica.take().map(Replica::restart);
    }
}

#[test]
fn c14_whatever_step_is_the_last_of_a_checkpoint_or_a_rewrite_the_shard_is_as_a_plain_model() {
    for work in [Work::Checkpoint, Work::Merge, Work::LastRewrite] {
        for step in Step::CHECKPOINT {
            let mut story = Story::before(work);
            story.stop(work, step);
            story.check();
            // What was left half done is in nobody's way.
            story.tell([Action::Write(vec![(1, 0, 1), (5, 40_000, 1)]), Action::Checkpoint, Action::Rewrite, Action::Rewrite]);
            story.tell([Action::Run(20), Action::Restart, Action::Clean, Action::Restart]);
        }
    }
}
