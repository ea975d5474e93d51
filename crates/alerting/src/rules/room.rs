//! What the alerts of a rule take, and what an evaluation leaves out if they would take too much.

use crate::LabelSet;
use model::Labels;
use serde::{Deserialize, Serialize};
use std::iter::Sum;
use std::ops::{Add, Sub};

/// What an alert counts for in the limit of its workspace, in addition to its labels and annotations.
const STORED_OVERHEAD_BYTES: usize = 200;
/// What each label counts for there in addition to its text.
const LABEL_OVERHEAD_BYTES: usize = 8;
/// The records of a firing alert in its rule, in Alertmanager, in the dispatcher and in the tracker of stale series.
const MEMORY_OVERHEAD_BYTES: usize = 1024;
/// The rule, Alertmanager, and the series `ALERTS` and `ALERTS_FOR_STATE` each have a copy of the labels. Annotations are shared.
const LABEL_COPIES: usize = 4;

/// The size of some alerts in each of the units in which they are limited. Subtraction stops at 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AlertLoad {
    /// Their number.
    pub alerts: usize,
    /// What they count for in the limit of their workspace. Apply reads this, so it is part of the log format.
    pub stored_bytes: usize,
    /// The memory that they take while they fire.
    pub memory_bytes: usize,
}

impl AlertLoad {
    /// More than any alerts take.
    pub const UNLIMITED: Self = Self { alerts: usize::MAX, stored_bytes: usize::MAX, memory_bytes: usize::MAX };

    /// Returns the load of one alert.
    #[must_use]
    pub fn of(labels: &Labels, annotations: &LabelSet) -> Self {
        let label_bytes: usize = labels.iter().map(|(name, value)| LABEL_OVERHEAD_BYTES + name.len() + value.len()).sum();
        Self {
            alerts: 1,
            stored_bytes: STORED_OVERHEAD_BYTES + label_bytes + annotations.bytes(),
            memory_bytes: MEMORY_OVERHEAD_BYTES + LABEL_COPIES * label_bytes + annotations.bytes(),
        }
    }

    /// Whether it exceeds `room` in no unit.
    #[must_use]
    pub fn fits(self, room: Self) -> bool {
        self - room == Self::default()
    }

    fn combine(self, other: Self, each: fn(usize, usize) -> usize) -> Self {
        Self {
            alerts: each(self.alerts, other.alerts),
            stored_bytes: each(self.stored_bytes, other.stored_bytes),
            memory_bytes: each(self.memory_bytes, other.memory_bytes),
        }
    }
}

impl Add for AlertLoad {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.combine(other, usize::saturating_add)
    }
}

impl Sub for AlertLoad {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        self.combine(other, usize::saturating_sub)
    }
}

impl Sum for AlertLoad {
    fn sum<I: Iterator<Item = Self>>(loads: I) -> Self {
        loads.fold(Self::default(), Add::add)
    }
}

/// What an evaluation has left out for lack of room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Omissions {
    /// The results that have no alert.
    pub alerts: u64,
    /// The alerts that keep their previous annotations, because the new ones are longer.
    pub annotations: u64,
    /// Whether memory was short. Otherwise it was a limit of the workspace.
    pub lacks_memory: bool,
}

impl Omissions {
    /// Whether nothing was left out.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.alerts == 0 && self.annotations == 0
    }

    /// Takes `growth` from `room` if it fits. Otherwise notes what is short.
    pub(super) fn take(&mut self, room: &mut AlertLoad, growth: AlertLoad) -> bool {
        self.lacks_memory |= growth.memory_bytes > room.memory_bytes;
        let fits = growth.fits(*room);
        if fits {
            *room = *room - growth;
        }
        fits
    }
}
