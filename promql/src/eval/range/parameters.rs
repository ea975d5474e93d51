//! The scalar arguments of functions over ranges. As in Prometheus, a value out of range is reported only if it is applied to samples.

use super::window::{Samples, Windows};
use super::{RangeFunction, regression};
use crate::ast::Span;
use crate::error::EvalError;
use crate::eval::Evaluator;
use crate::eval::aggregate::quantile::warn_about;
use crate::plan::NodeId;

/// The scalar arguments of one call.
pub(super) struct Parameters {
    function: RangeFunction,
    /// The values of each argument at each step.
    pub(super) values: Vec<Vec<f64>>,
    /// For each step, whether its values were applied to samples. Empty if all values are in range.
    used: Vec<bool>,
}

impl Parameters {
    pub(super) fn evaluate(evaluator: &mut Evaluator<'_>, function: RangeFunction, args: &[NodeId]) -> Result<Self, EvalError> {
        let scalars = args.iter().enumerate().filter(|(i, _)| *i != function.range_argument());
        let values = scalars.map(|(_, arg)| evaluator.scalar(*arg)).collect::<Result<Vec<_>, _>>()?;
        let are_in_range = match (function, &values[..]) {
            (RangeFunction::Quantile, [quantiles]) => quantiles.iter().all(|q| (0.0..=1.0).contains(q)),
            (RangeFunction::DoubleExponentialSmoothing, [smoothing, trend]) => {
                smoothing.iter().zip(trend).all(|(smoothing, trend)| regression::check_factors(*smoothing, *trend).is_ok())
            }
            _ => true,
        };
        let used = if are_in_range { Vec::new() } else { vec![false; values[0].len()] };
        Ok(Self { function, values, used })
    }

    /// Notes the steps at which the function is applied to a series.
    pub(super) fn note_use(&mut self, windows: &Windows, samples: Samples<'_>) {
        if !self.used.is_empty() {
            let needs_floats = self.function == RangeFunction::Quantile;
            windows.slide_both(samples, |step, floats, _| self.used[step] |= !needs_floats || !floats.is_empty());
        }
    }

    /// Warns of invalid quantiles at `span`, and fails on the first invalid smoothing factor.
    pub(super) fn report(&self, evaluator: &mut Evaluator<'_>, span: Span) -> Result<(), EvalError> {
        let mut steps = (0..self.used.len()).filter(|step| self.used[*step]);
        if self.function == RangeFunction::Quantile {
            warn_about(evaluator, &steps.map(|step| self.values[0][step]).collect::<Vec<_>>(), span);
            return Ok(());
        }
        steps.try_for_each(|step| {
            regression::check_factors(self.values[0][step], self.values[1][step]).inspect_err(|_| evaluator.fail_at(step))
        })
    }
}
