//! The results of the function `query`, which the templates of one evaluation share.

use super::budget::{Budget, Result};
use super::value::ListKind;
use super::{ExecuteCause, Limits, Value};
use crate::rules::Query;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// Distinct queries in the labels of one rule and evaluation. The annotations may run as many again.
pub const QUERIES_MAX: usize = 1000;

/// Runs each distinct query once.
pub(crate) struct Queries<'a> {
    run: Query<'a>,
    results: RefCell<BTreeMap<String, Result<Value>>>,
    left: Cell<usize>,
}

impl<'a> Queries<'a> {
    pub(crate) fn new(run: Query<'a>) -> Self {
        Self { run, results: RefCell::default(), left: Cell::new(QUERIES_MAX) }
    }

    /// Allows [`QUERIES_MAX`] new queries from now on.
    pub(crate) fn renew_limit(&self) {
        self.left.set(QUERIES_MAX);
    }

    pub(super) fn get(&self, text: &str) -> Result<Value> {
        if let Some(result) = self.results.borrow().get(text) {
            return result.clone();
        }
        let exceeded =
            || ExecuteCause::argument(format_args!("the labels or annotations of a rule may run {QUERIES_MAX} distinct queries"));
        self.left.set(self.left.get().checked_sub(1).ok_or_else(exceeded)?);
        let result = self.fetch(text);
        self.results.borrow_mut().insert(text.to_owned(), result.clone());
        result
    }

    /// A result has a budget of its own, so that the first template that asks for it pays no more than the others.
    fn fetch(&self, text: &str) -> Result<Value> {
        let (samples, budget) = ((self.run)(text).map_err(ExecuteCause::argument)?, Budget::new(Limits::RULE));
        budget.steps(samples.len())?;
        samples.iter().try_for_each(|sample| budget.bytes(sample.labels.heap_bytes()))?;
        Ok(Value::list(ListKind::Samples, samples.iter().map(Value::sample).collect()))
    }
}
