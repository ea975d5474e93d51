//! A node fails at one step of bootstrapping a group or moving a replica. `sim many --nodes --steps` runs all cases.

use crate::seeds::{hold, sweep};
use sim::nodes::Case;

/// Runs the case with this description.
fn holds(case: &str) {
    let seed = Case::all().iter().position(|one| format!("{one:?}") == format!("Case {{ {case} }}")).unwrap() + 1;
    hold(seed as u64, 1, &["--nodes", "--steps"]);
}

#[test]
#[ignore = "slow"]
fn c12_a_failure_at_one_step_is_survived_in_every_seed() {
    sweep(2, &["--nodes", "--steps"]);
}

#[test]
fn c12_groups_that_are_placed_on_a_stopped_node_bootstrap_while_it_is_drained() {
    holds("operation: BootstrapSole, step: Before, victim: Target, failure: Stop");
}

#[test]
fn c12_a_move_survives_a_crash_of_its_target_before_the_uniform_entry() {
    holds("operation: MoveSole, step: Uniform, victim: Target, failure: Stop");
}

#[test]
fn c12_a_deposed_leader_does_not_finish_a_cancelled_change() {
    holds("operation: MoveFollower, step: Uniform, victim: Leader, failure: Depose");
}

#[test]
fn a_leader_that_moves_just_after_a_follower_died_keeps_the_group_available() {
    holds("operation: MoveLeader, step: Learner, victim: Follower, failure: Stop");
}

#[test]
fn c12_a_drain_does_not_shrink_a_group_onto_a_node_that_just_died() {
    holds("operation: Shrink, step: Recorded, victim: Follower, failure: Stop");
}
