//! The list of cases: every step of every operation, with every fault on every node that takes part.

/// What the cluster is asked to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    /// Bootstrap groups of one replica on two nodes. The failed node is drained before it returns.
    BootstrapSole,
    /// Bootstrap a group on three nodes. The failed node is drained before it returns.
    Bootstrap,
    /// Move the only replica of a group to the other of two nodes.
    MoveSole,
    /// Move a follower, on five nodes.
    MoveFollower,
    /// Move the leader, on five nodes.
    MoveLeader,
    /// Drain the leader's node, on three nodes.
    Shrink,
}

/// How far an operation has come. The steps of each operation are in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    /// It has not been requested.
    Before,
    /// The meta group has recorded the new group or the change.
    Recorded,
    /// A replica of the new group is open.
    Opened,
    /// The new group has a leader.
    Elected,
    /// The leader has appended the entry that adds the learner.
    Learner,
    /// The leader has appended the joint membership.
    Joint,
    /// The leader has appended the new membership.
    Uniform,
    /// The meta group has finished the change.
    Finished,
}

/// Whose node fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Victim {
    /// The group's leader at that moment.
    Leader,
    /// A follower that stays in the group.
    Follower,
    /// The node that receives a replica.
    Target,
}

/// How it fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// It loses power.
    Stop,
    /// It reaches no other node.
    Isolate,
    /// It loses power, and the change is cancelled.
    StopAndCancel,
    /// The first leader is isolated from the start. At the step, its successor is isolated and the change is cancelled. Then the first leader
    /// reaches the meta group again, but not its followers.
    Depose,
}

/// One run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Case {
    pub(super) operation: Operation,
    pub(super) step: Step,
    pub(super) victim: Victim,
    pub(super) failure: Failure,
}

impl Operation {
    pub(super) fn is_bootstrap(self) -> bool {
        matches!(self, Self::BootstrapSole | Self::Bootstrap)
    }
}

impl Case {
    /// All cases. Seed 1 runs the first, and seeds beyond the last repeat the list with other timing.
    #[must_use]
    pub fn all() -> Vec<Self> {
        use Failure::{Depose, Isolate, Stop, StopAndCancel};
        use Operation::{Bootstrap, BootstrapSole, MoveFollower, MoveLeader, MoveSole, Shrink};
        use Step::{Before, Elected, Finished, Joint, Learner, Opened, Recorded, Uniform};
        use Victim::{Follower, Leader, Target};
        let (bootstrap, moving) = ([Before, Recorded, Opened, Elected], [Before, Recorded, Learner, Joint, Uniform, Finished]);
        let in_progress = [Recorded, Learner, Joint, Uniform];
        let mut all = Vec::new();
        let mut add = |operation, steps: &[Step], victims: &[Victim], failures: &[Failure]| {
            for &step in steps {
                for &victim in victims {
                    all.extend(failures.iter().map(|&failure| Self { operation, step, victim, failure }));
                }
            }
        };
        add(BootstrapSole, &bootstrap, &[Target], &[Stop, Isolate]);
        add(MoveFollower, &in_progress, &[Leader], &[Depose]);
        add(MoveSole, &moving, &[Leader, Target], &[Stop, Isolate]);
        add(Bootstrap, &bootstrap, &[Target], &[Stop, Isolate]);
        add(Shrink, &[Before, Recorded, Joint, Uniform, Finished], &[Leader, Follower], &[Stop, Isolate]);
        add(MoveLeader, &moving, &[Leader, Follower, Target], &[Stop, Isolate]);
        add(MoveFollower, &moving, &[Leader, Follower, Target], &[Stop, Isolate]);
        add(MoveFollower, &in_progress, &[Leader, Target], &[StopAndCancel]);
        all
    }

    /// The case that a seed runs.
    #[must_use]
    pub fn of(seed: u64) -> Self {
        let all = Self::all();
        all[usize::try_from(seed.wrapping_sub(1) % all.len() as u64).unwrap_or(0)]
    }

    /// The size of its cluster.
    #[must_use]
    pub fn stores(self) -> u64 {
        match self.operation {
            Operation::BootstrapSole | Operation::MoveSole => 2,
            Operation::Bootstrap | Operation::Shrink => 3,
            Operation::MoveFollower | Operation::MoveLeader => 5,
        }
    }

    /// Whether writes must succeed during the failure. A group of one or two voters needs them all.
    pub(super) fn stays_available(self) -> bool {
        match self.operation {
            Operation::BootstrapSole | Operation::MoveSole => false,
            Operation::Shrink => self.step <= Step::Recorded,
            Operation::Bootstrap | Operation::MoveFollower | Operation::MoveLeader => self.failure != Failure::Depose,
        }
    }
}
