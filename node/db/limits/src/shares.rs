//! How a limit of active series is split over the shards of a workspace (`invariants.md` C9): each has what it uses and an equal part of the rest, and
//! none gets more before others have given it up.

/// What one shard uses of a limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Use {
    /// Its active series.
    pub active: u64,
    /// Its share in force; none if it may use all it wants yet.
    pub share: Option<u64>,
    /// Existing series that a new generation assigns to it, including those that stay. None of them must be refused.
    pub coming: u64,
}

impl Use {
    fn need(&self) -> u64 {
        self.active.max(self.coming)
    }

    /// Whether it should have more than `share`, if it can get `target`.
    fn is_pressed(&self, share: u64, target: u64) -> bool {
        let is_near = self.need().saturating_mul(5) >= share.saturating_mul(4);
        target > share && (self.need() >= share || is_near && target - share > share / 64)
    }
}

/// The shares that should follow those in force. `has_begun` tells whether what is coming is counted no more where it comes from.
///
/// They add up to no more than the limit, or than what is there and coming if that is more. So do, at any moment, the shares in force
/// while some of those that follow have been taken over and others not.
#[must_use]
pub fn next(limit: u64, uses: &[Use], has_begun: bool) -> Vec<u64> {
    let targets = targets(limit, uses, has_begun);
    let most: u64 = targets.iter().sum();
    let in_force: u64 = uses.iter().filter_map(|of| of.share).sum();
    let are_all_limited = uses.iter().all(|of| of.share.is_some());
    let pairs = || uses.iter().zip(&targets);
    let is_any_pressed = pairs().any(|(of, target)| of.is_pressed(of.share.unwrap_or(0), *target));
    if are_all_limited && in_force <= most && !is_any_pressed {
        return uses.iter().map(|of| of.share.unwrap_or(0)).collect();
    }
    let mut free = if are_all_limited { most.saturating_sub(in_force) } else { 0 };
    let follow = pairs().map(|(of, target)| match of.share {
        Some(share) if share < *target => {
            let more = free.min(target - share);
            free -= more;
            share + more
        }
        _ => *target,
    });
    follow.collect()
}

/// What each shard should have in the end.
fn targets(limit: u64, uses: &[Use], has_begun: bool) -> Vec<u64> {
    let taken: u64 = uses.iter().map(|of| if has_begun { of.need() } else { of.active }).sum();
    if taken > limit {
        // Less than each has, so that no new series comes before enough of the old ones are gone.
        let part = |of: &Use| u64::try_from(u128::from(of.active) * u128::from(limit) / u128::from(taken)).unwrap_or(limit);
        return uses.iter().map(|of| part(of).max(of.coming)).collect();
    }
    let (room, shards) = (limit - taken, uses.len().max(1) as u64);
    let rest = |at: usize| u64::from((at as u64) < room % shards);
    uses.iter().enumerate().map(|(at, of)| of.need() + room / shards + rest(at)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn plain(active: &[u64], shares: &[u64]) -> Vec<Use> {
        active.iter().zip(shares).map(|(active, share)| Use { active: *active, share: Some(*share), coming: 0 }).collect()
    }

    #[test]
    fn c9_shares_begin_equal_and_follow_what_is_used() {
        let fresh = [Use::default(); 3];
        assert_eq!(next(100, &fresh, true), [34, 33, 33]);
        assert_eq!(next(100, &plain(&[20, 20, 20], &[34, 33, 33]), true), [34, 33, 33], "nobody is pressed");
        let first = next(100, &plain(&[34, 10, 10], &[34, 33, 33]), true);
        assert_eq!(first, [34, 25, 25], "others give up first");
        assert_eq!(next(100, &plain(&[34, 10, 10], &first), true), [50, 25, 25]);
        assert_eq!(next(100, &plain(&[60, 60, 0], &[100, 100, 0]), true), [50, 50, 0], "over the limit nobody begins a series");
    }

    #[test]
    fn c8_series_that_move_find_a_share_where_they_come() {
        // Two shards become three: before, what leaves is counted where it is, and afterwards no more.
        let before = [(50, 50, 0), (50, 50, 0), (0, 0, 33)].map(|(active, share, coming)| Use { active, share: Some(share), coming });
        assert_eq!(next(100, &before, false), [50, 50, 33]);
        let begun = [(34, 50, 0), (33, 50, 0), (5, 33, 33)].map(|(active, share, coming)| Use { active, share: Some(share), coming });
        let shares = next(100, &begun, true);
        assert_eq!(shares[2], 33);
        assert!(shares.iter().sum::<u64>() <= 100, "{shares:?}");
    }

    proptest! {
        #[test]
        fn c9_shares_in_force_never_allow_more_than_the_limit_and_all_of_it_can_be_used(
            limit in 1u64..10_000,
            shards in 1usize..8,
            rounds in prop::collection::vec((0usize..8, 1u64..500, any::<u8>()), 1..60),
        ) {
            let mut uses = vec![Use::default(); shards];
            let settle = |uses: &mut [Use], takes_over: u8| {
                let follow = next(limit, uses, true);
                for (at, (of, share)) in uses.iter_mut().zip(follow).enumerate() {
                    // Some shards have no leader now.
                    if takes_over >> at & 1 == 1 {
                        of.share = Some(share);
                    }
                }
            };
            settle(&mut uses, 255);
            for (at, series, takes_over) in rounds {
                let of = &mut uses[at % shards];
                of.active = of.share.unwrap_or(0).min(of.active + series).max(of.active);
                prop_assert!(uses.iter().filter_map(|of| of.share).sum::<u64>() <= limit);
                prop_assert!(uses.iter().map(|of| of.active).sum::<u64>() <= limit);
                settle(&mut uses, takes_over);
            }
            // One shard alone gets whatever the others do not use.
            for _ in 0..200 {
                uses[0].active = uses[0].share.unwrap_or(0).max(uses[0].active);
                settle(&mut uses, 255);
            }
            let used: u64 = uses.iter().map(|of| of.active).sum();
            prop_assert!(used + shards as u64 * shards as u64 >= limit, "{used} of {limit} in {uses:?}");
        }
    }
}
