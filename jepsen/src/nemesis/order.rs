//! Which kind of fault comes next.

use super::Fault;
use crate::util::dice::Dice;
use std::collections::VecDeque;

/// A fault that could not happen is tried again behind so many others.
const RETRY_BEHIND: usize = 4;

/// Every kind comes once before any comes again, but for those that wait for their moment: they hold up nobody.
#[derive(Debug)]
pub(super) struct Order {
    kinds: Vec<Fault>,
    due: VecDeque<Fault>,
    /// Kinds that could not happen when it was their turn.
    waiting: VecDeque<Fault>,
    /// How many others came since one of those was tried.
    others: usize,
    /// Whether one that must be alone was tried since the last of the others.
    is_alone_tried: bool,
    /// The same of one that waits only for nodes to run.
    is_ordinary_tried: bool,
}

fn take_first(from: &mut VecDeque<Fault>, is_wanted: fn(Fault) -> bool) -> Option<Fault> {
    let at = from.iter().copied().position(is_wanted)?;
    from.remove(at)
}

impl Order {
    /// Begins with one fault of each class, then each other kind.
    pub(super) fn new(kinds: &[Fault], dice: &mut Dice) -> Self {
        let mut mixed = kinds.to_vec();
        dice.shuffle(&mut mixed);
        // What waits for the cluster to be whole comes before what may delay that, and stands for its class only if nothing else can.
        mixed.sort_by_key(|fault| fault.needs_whole());
        let is_first = |i: usize| mixed[..i].iter().all(|earlier| earlier.class() != mixed[i].class());
        let (mut first, mut rest): (Vec<usize>, Vec<usize>) = (0..mixed.len()).partition(|i| is_first(*i));
        first.sort_by_key(|i| !mixed[*i].needs_whole());
        dice.shuffle(&mut rest);
        let due = first.into_iter().chain(rest).map(|i| mixed[i]).collect();
        Self { kinds: mixed, due, waiting: VecDeque::new(), others: RETRY_BEHIND, is_alone_tried: false, is_ordinary_tried: false }
    }

    /// The next kind: one that must be alone as soon as it `can_be_alone`. That is the best moment for others that wait, too.
    pub(super) fn next(&mut self, can_be_alone: bool, dice: &mut Dice) -> Option<Fault> {
        if can_be_alone
            && !self.is_alone_tried
            && let Some(alone) = take_first(&mut self.waiting, Fault::is_alone).or_else(|| take_first(&mut self.due, Fault::is_alone))
        {
            self.is_alone_tried = true;
            return Some(alone);
        }
        if self.due.is_empty() {
            let mut again: Vec<Fault> = self.kinds.iter().copied().filter(|kind| !self.waiting.contains(kind)).collect();
            dice.shuffle(&mut again);
            self.due.extend(again);
        }
        let behind = if can_be_alone { 1 } else { RETRY_BEHIND };
        if (self.others >= behind || self.due.is_empty())
            && let Some(waiting) = self.waiting.pop_front()
        {
            self.others = 0;
            return Some(waiting);
        }
        // Those that need a whole cluster are many, and may wait for minutes: no other stands in line behind them.
        if !self.is_ordinary_tried
            && let Some(ordinary) = take_first(&mut self.waiting, |fault| !fault.needs_whole())
        {
            self.is_ordinary_tried = true;
            return Some(ordinary);
        }
        self.others += 1;
        (self.is_alone_tried, self.is_ordinary_tried) = (false, false);
        self.due.pop_front()
    }

    /// A kind whose moment has not come waits for it.
    pub(super) fn postpone(&mut self, fault: Fault) {
        self.waiting.push_back(fault);
    }

    /// A kind cannot happen here.
    pub(super) fn forget(&mut self, fault: Fault) {
        self.kinds.retain(|kind| *kind != fault);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nemesis::Class;
    use std::collections::{BTreeMap, BTreeSet};

    #[test]
    fn one_of_each_class_comes_first_and_every_kind_as_often_as_any_other() {
        let mut dice = Dice::new(3, 3);
        let mut order = Order::new(&Fault::ALL, &mut dice);
        let mut counts: BTreeMap<Fault, u32> = BTreeMap::new();
        let mut first = BTreeSet::new();
        for n in 0..10 * Fault::ALL.len() {
            let fault = order.next(false, &mut dice).unwrap();
            *counts.entry(fault).or_default() += 1;
            if n < 6 {
                first.insert(fault.class());
            }
        }
        assert_eq!(first.len(), 6);
        assert!(counts.len() == Fault::ALL.len() && counts.values().all(|n| *n == 10), "{counts:?}");
    }

    #[test]
    fn what_waits_for_a_whole_cluster_stands_for_its_class_only_if_nothing_else_can() {
        for seed in 0..50 {
            let mut dice = Dice::new(seed, 3);
            let mut order = Order::new(&Fault::ALL, &mut dice);
            let first: Vec<Fault> = (0..6).filter_map(|_| order.next(false, &mut dice)).collect();
            let waits: Vec<Fault> = first.into_iter().filter(|fault| fault.needs_whole()).collect();
            assert!(waits.len() == 1 && waits[0].class() == Class::Files, "{waits:?}");
        }
    }

    #[test]
    fn a_kind_that_must_be_alone_and_never_happens_takes_no_turn_of_those_that_wait() {
        let mut dice = Dice::new(3, 3);
        let mut order = Order::new(&[Fault::Pause], &mut dice);
        order.postpone(Fault::DiskFull);
        order.postpone(Fault::PowerAll);
        assert_eq!(order.next(true, &mut dice), Some(Fault::DiskFull));
        order.postpone(Fault::DiskFull);
        assert_eq!(order.next(true, &mut dice), Some(Fault::PowerAll));
        assert_eq!(order.next(true, &mut dice), Some(Fault::Pause));
    }

    #[test]
    fn an_ordinary_kind_does_not_wait_behind_those_that_need_a_whole_cluster() {
        let mut dice = Dice::new(3, 3);
        let mut order = Order::new(&[Fault::Pause], &mut dice);
        Fault::ALL.into_iter().filter(|fault| fault.needs_whole()).for_each(|fault| order.postpone(fault));
        order.postpone(Fault::PowerAll);
        assert!((0..2).any(|_| order.next(false, &mut dice) == Some(Fault::PowerAll)));
        order.postpone(Fault::PowerAll);
        assert_eq!(order.next(false, &mut dice), Some(Fault::Pause));
    }

    #[test]
    fn kinds_that_wait_for_their_moment_hold_up_no_other_and_come_when_it_is_there() {
        let mut dice = Dice::new(3, 3);
        let mut order = Order::new(&Fault::ALL, &mut dice);
        let mut done = 0;
        for _ in 0..400 {
            let fault = order.next(false, &mut dice).unwrap();
            if fault.needs_whole() { order.postpone(fault) } else { done += 1 }
        }
        assert!(done > 250, "{done}");
        assert!((0..2).any(|_| order.next(true, &mut dice).unwrap().is_alone()));
        assert!((0..40).any(|_| order.next(false, &mut dice).unwrap().is_destructive()));
        order.forget(Fault::Pause);
        let mut only = Order::new(&[Fault::Pause], &mut dice);
        assert_eq!((only.next(false, &mut dice), only.next(true, &mut dice)), (Some(Fault::Pause), Some(Fault::Pause)));
        only.forget(Fault::Pause);
        assert_eq!(only.next(false, &mut dice), None);
    }
}
