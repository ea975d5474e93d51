//! What nearly all of a request is: series that its sender repeats in their order, each with one sample.

use super::Splitting;
use super::parts::{Adding, Identified};
use crate::decode::{RawSeries, Version};

impl Splitting<'_, '_> {
    /// Adds a series that is known, comes in its place and brings one sample, which is admitted. Else this does nothing and says no: then
    /// the series must be looked for, and comes to the same end by [`Splitting::known`] if it is found.
    #[inline]
    pub(super) fn expected(&mut self, ordinal: u32, raw: &RawSeries<'_>) -> bool {
        let Some(lookup) = self.lookup.as_mut().filter(|_| self.version == Version::V1) else { return false };
        let Some((known, sample)) = lookup.expected(raw) else { return false };
        // Also those that rules drop have another number there.
        if known.twin != self.twin.0 {
            return false;
        }
        let identified = Identified { ordinal, fp128: known.fp128, placement: known.placement, region: &[], twin: self.twin.1 };
        let mut adding = Adding { series: &identified, current: None, refused: None };
        let Ok(part) = self.parts.place(&mut adding, sample, self.rules.admit) else { return false };
        self.parts.rows(part).sample(sample);
        lookup.found_expected();
        self.request.series += 1;
        self.request.samples += 1;
        true
    }
}
