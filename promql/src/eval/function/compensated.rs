//! Sums inside one series, in exactly Prometheus's order of operations (Kahan's with Neumaier's improvement).

/// Sums that [`Compensated::of_each`] computes at once.
pub(crate) const LANES: usize = 4;

/// A running sum and what rounding took from it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Compensated {
    sum: f64,
    rest: f64,
}

impl Compensated {
    /// The sum of `values`, from left to right.
    pub(crate) fn of(values: &[f64]) -> Self {
        let mut sum = Self::default();
        values.iter().for_each(|v| sum.add(*v));
        sum
    }

    /// As [`Compensated::of`] for several slices. The additions of one sum wait for each other, but those of different sums do not.
    /// A result is `None` if anything in it is not finite.
    pub(crate) fn of_each(slices: [&[f64]; LANES]) -> [Option<Self>; LANES] {
        let common = slices.iter().map(|values| values.len()).min().unwrap_or(0);
        let [sums, rests] = side_by_side(slices);
        std::array::from_fn(|lane| {
            let mut sum = Self { sum: sums[lane], rest: rests[lane] };
            slices[lane][common..].iter().for_each(|value| sum.add(*value));
            (sum.sum.is_finite() && sum.rest.is_finite()).then_some(sum)
        })
    }

    /// The mean, if this is the finite sum of `count` values.
    pub(crate) fn mean(self, count: usize) -> f64 {
        self.sum / count as f64 + self.rest / count as f64
    }

    /// Adds one value.
    pub(crate) fn add(&mut self, value: f64) {
        let total = self.sum + value;
        if total.is_infinite() {
            self.rest = 0.0;
        } else if self.sum.abs() >= value.abs() {
            self.rest += (self.sum - total) + value;
        } else {
            self.rest += (value - total) + self.sum;
        }
        self.sum = total;
    }

    /// The sum.
    pub(crate) fn total(self) -> f64 {
        if self.sum.is_infinite() { self.sum } else { self.sum + self.rest }
    }
}

/// Returns the sums and their rounding errors, up to the end of the shortest slice. Inlined, the loop is not vectorized.
#[inline(never)]
fn side_by_side([a, b, c, d]: [&[f64]; LANES]) -> [[f64; LANES]; 2] {
    let (mut sums, mut rests) = ([0.0; LANES], [0.0; LANES]);
    for (((a, b), c), d) in a.iter().zip(b).zip(c).zip(d) {
        for ((sum, rest), value) in sums.iter_mut().zip(&mut rests).zip([*a, *b, *c, *d]) {
            // Knuth's TwoSum finds the same exact error as `Compensated::add`, without a branch.
            let total = *sum + value;
            let added = total - *sum;
            *rest += (*sum - (total - added)) + (value - added);
            *sum = total;
        }
    }
    [sums, rests]
}

/// The mean of at least one value; if the sum overflows, by weighing each value in.
pub(crate) fn mean(values: &[f64]) -> f64 {
    let mut sum = Compensated { sum: values[0], rest: 0.0 };
    for (i, value) in values.iter().enumerate().skip(1) {
        let mut next = sum;
        next.add(*value);
        if next.sum.is_infinite() {
            return incremental_mean(sum, i, &values[i..]);
        }
        sum = next;
    }
    sum.mean(values.len())
}

/// Continues a mean of `count` values, whose sum is `sum`, over `values`.
fn incremental_mean(sum: Compensated, count: usize, values: &[f64]) -> f64 {
    let n = count as f64;
    let mut mean = Compensated { sum: sum.sum / n, rest: sum.rest / n };
    for (i, value) in values.iter().enumerate() {
        let n = (count + i + 1) as f64;
        let weight = (n - 1.0) / n;
        mean = Compensated { sum: weight * mean.sum, rest: weight * mean.rest };
        mean.add(value / n);
    }
    mean.sum + mean.rest
}

/// The population variance of at least one value, by Welford's method.
pub(crate) fn variance(values: &[f64]) -> f64 {
    let (mut mean, mut squares) = (Compensated::default(), Compensated::default());
    for (i, value) in values.iter().enumerate() {
        let delta = value - (mean.sum + mean.rest);
        mean.add(delta / (i + 1) as f64);
        squares.add(delta * (value - (mean.sum + mean.rest)));
    }
    (squares.sum + squares.rest) / values.len() as f64
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn values() -> impl Strategy<Value = Vec<f64>> {
        let special = || prop::sample::select(vec![0.0, -0.0, f64::MAX, f64::MIN, 5e-324, 1e100, -1e100, f64::INFINITY, f64::NAN]);
        let mixed = prop_oneof![20 => -1e3..1e3, 2 => any::<f64>(), 1 => special()];
        prop_oneof![4 => prop::collection::vec(mixed, 1..40), 1 => prop::collection::vec(special(), 1..4)]
    }

    proptest! {
        #[test]
        fn sums_side_by_side_have_the_bits_of_single_sums(all in prop::array::uniform4(values())) {
            for (sum, values) in Compensated::of_each(all.each_ref().map(Vec::as_slice)).into_iter().zip(&all) {
                prop_assert!(sum.is_some() || !values.iter().all(|value| value.abs() < 1e300));
                if let Some(sum) = sum {
                    prop_assert_eq!(sum.total().to_bits(), Compensated::of(values).total().to_bits());
                    prop_assert_eq!(sum.mean(values.len()).to_bits(), mean(values).to_bits());
                }
            }
        }
    }
}
