//! The label pairs of one series.

use model::varint;

/// Numbers of pairs in [`super::Index`], in name order. They are varints, because the common pairs come first and so have low numbers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pairs<'a>(pub(crate) &'a [u8]);

impl<'a> Pairs<'a> {
    #[inline]
    pub(crate) fn iter(self) -> impl Iterator<Item = u32> + Clone + 'a {
        let mut rest = self.0;
        std::iter::from_fn(move || varint::take(&mut rest).map(|number| number as u32))
    }
}
