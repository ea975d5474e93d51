//! Divides the memory of a node among classes. Has no locks, clocks or I/O, so that a model can drive it.
//!
//! Each class has a floor that it always gets, and borrows up to its ceiling from what the others leave. The ledger says how much a class
//! may have. Whom to refuse within a class is up to the owner of that class.

#[cfg(test)]
mod tests;

/// A class of state is promised one in this many bytes more than it holds, so that others cannot leave it without room.
const HEADROOM_DIVISOR: u64 = 4;

/// What memory is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// The pools of a fixed size. They count as full.
    Buffers,
    /// The labels, open chunks and HA elections of the heads.
    Series,
    /// The series of the targets that the node scrapes.
    ScrapedSeries,
    /// Alerts, silences and their histories.
    Alerts,
    /// The exemplars of all shards.
    Exemplars,
    /// The records of the audit log.
    AuditLog,
    /// Kubernetes objects and the lists of targets.
    Discovery,
    /// Chunks that wait for a checkpoint.
    UnflushedSamples,
    /// Large evaluations, notifications and posts of alerts.
    AlertWork,
    /// Samples that cannot be stored, and that alerts read during an outage.
    RecentSamples,
    /// The response of a target that exceeds the pool for responses.
    LargeScrape,
    /// What a write takes beyond the pool for writes.
    LargeWrite,
    /// Queries and other reads.
    Reads,
    /// What the series cache takes beyond its own pool.
    SeriesCache,
}

/// The order of refusal. A class gets what the earlier ranks hold above their floors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Cache,
    Reads,
    LargeWrite,
    /// Follows from admitted state, and ends by itself.
    Work,
    /// Cannot be taken back.
    State,
}

impl Class {
    /// All classes, in the order of their declaration.
    pub const ALL: [Self; 14] = [
        Self::Buffers,
        Self::Series,
        Self::ScrapedSeries,
        Self::Alerts,
        Self::Exemplars,
        Self::AuditLog,
        Self::Discovery,
        Self::UnflushedSamples,
        Self::AlertWork,
        Self::RecentSamples,
        Self::LargeScrape,
        Self::LargeWrite,
        Self::Reads,
        Self::SeriesCache,
    ];

    /// Its label in metrics.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Buffers => "buffers",
            Self::Series => "series",
            Self::ScrapedSeries => "scraped_series",
            Self::Alerts => "alerts",
            Self::Exemplars => "exemplars",
            Self::AuditLog => "audit_log",
            Self::Discovery => "discovery",
            Self::UnflushedSamples => "unflushed_samples",
            Self::AlertWork => "alert_work",
            Self::RecentSamples => "recent_samples",
            Self::LargeScrape => "large_scrape",
            Self::LargeWrite => "large_write",
            Self::Reads => "reads",
            Self::SeriesCache => "series_cache",
        }
    }

    fn rank(self) -> Rank {
        match self {
            Self::Buffers | Self::Series | Self::ScrapedSeries | Self::Alerts | Self::Exemplars | Self::AuditLog | Self::Discovery => {
                Rank::State
            }
            Self::UnflushedSamples | Self::AlertWork | Self::RecentSamples | Self::LargeScrape => Rank::Work,
            Self::LargeWrite => Rank::LargeWrite,
            Self::Reads => Rank::Reads,
            Self::SeriesCache => Rank::Cache,
        }
    }

    /// How many bytes each borrowed byte sets aside. Admitted series grow by their samples, which nobody may refuse.
    fn weight(self) -> u64 {
        if self == Self::Series { 2 } else { 1 }
    }
}

/// The least and the most that a class is granted.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    pub(super) floor: u64,
    pub(super) ceiling: u64,
}

#[derive(Clone, Copy, Debug)]
struct Account {
    bounds: Bounds,
    /// Can exceed the limit, because state that was admitted is always charged.
    held: u64,
    /// What the other classes of its rank leave to it. It is at least the floor, and at most the limit.
    promised: u64,
}

/// The accounts of one node, in bytes.
#[derive(Clone, Debug)]
pub(super) struct Ledger {
    total: u64,
    accounts: [Account; Class::ALL.len()],
}

impl Ledger {
    pub(super) fn new(total: u64, bounds_of: impl Fn(Class) -> Bounds) -> Self {
        Self { total, accounts: Class::ALL.map(bounds_of).map(|bounds| Account { bounds, held: 0, promised: bounds.floor }) }
    }

    pub(super) fn bounds(&self, class: Class) -> Bounds {
        self.accounts[class as usize].bounds
    }

    pub(super) fn held(&self, class: Class) -> u64 {
        self.accounts[class as usize].held
    }

    /// Records what a class holds, whether or not it fits.
    pub(super) fn set_held(&mut self, class: Class, held: u64) {
        let limit = self.limit(class);
        let account = &mut self.accounts[class as usize];
        account.held = held;
        account.promised = held.saturating_add(held / HEADROOM_DIVISOR).clamp(account.bounds.floor, limit);
    }

    /// Returns the most that a class may hold now.
    pub(super) fn limit(&self, class: Class) -> u64 {
        self.limit_beside(class, |_| true)
    }

    /// Returns the limit that a class has once the work in progress has ended.
    pub(super) fn lasting_limit(&self, class: Class) -> u64 {
        self.limit_beside(class, |other| other.rank() == Rank::State || other.rank() <= class.rank())
    }

    fn limit_beside(&self, class: Class, counts: impl Fn(Class) -> bool) -> u64 {
        let others = Class::ALL.into_iter().filter(|other| *other != class && counts(*other));
        let taken = others.fold(0, |sum: u64, other| sum.saturating_add(self.kept_from(class, other)));
        let Bounds { floor, ceiling } = self.bounds(class);
        (floor + self.total.saturating_sub(taken).saturating_sub(floor) / class.weight()).min(ceiling)
    }

    /// Returns the memory that `class` cannot have because of `other`.
    fn kept_from(&self, class: Class, other: Class) -> u64 {
        let Account { bounds: Bounds { floor, .. }, held, promised } = self.accounts[other as usize];
        match other.rank().cmp(&class.rank()) {
            std::cmp::Ordering::Less => floor,
            std::cmp::Ordering::Equal => floor + (promised - floor) * other.weight(),
            std::cmp::Ordering::Greater => held,
        }
    }
}
