//! What runs while the nemesis works, and what all of it shares.

mod errand;
mod read;
mod write;

pub(crate) use errand::{Change, Errand, Shown, pause};
pub use write::{RETRY_BUDGET, canary, canary_step, probe_step};

use crate::check::ledger::Ledger;
use crate::check::workload::Workload;
use crate::check::{Breach, Findings};
use crate::client::Client;
use crate::util::history::History;
use crate::workloads::backups::{self, BackupFigures};
use crate::workloads::cold;
use crate::workloads::erase::{self, Erasures};
use crate::workloads::histograms::{self, Histograms};
use crate::workloads::history::Source;
use crate::workloads::meta::{self, MetaLog};
use crate::workloads::quotas::{self, Limited};
use crate::workloads::rivals::{self, Contests};
use crate::workloads::watch::{self, Watch};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio::sync::watch::Receiver;
use tokio::task::JoinSet;
use tokio::time::Instant;
use write::Writer;

/// Readers that query in a loop.
pub const READERS: u64 = 3;

/// Counters of a run.
#[derive(Debug, Default)]
pub struct Stats {
    /// Write requests answered 2xx, duplicates included.
    pub writes_ok: AtomicU64,
    /// Attempts whose outcome nobody knows.
    pub writes_unknown: AtomicU64,
    /// Attempts that provably applied nothing.
    pub writes_failed: AtomicU64,
    /// Requests never acknowledged within their budget.
    pub writes_given_up: AtomicU64,
    /// Requests sent again, on purpose, after or beside their first attempt.
    pub duplicates: AtomicU64,
    /// Complete strong reads that were checked.
    pub reads_ok: AtomicU64,
    /// Reads that came with warnings.
    pub reads_flagged: AtomicU64,
    /// Reads answered with an error, or not.
    pub reads_failed: AtomicU64,
    /// Answers after the last recovery that were errors and had to be asked for again.
    pub asked_again: AtomicU64,
    /// Points that reads during the run returned.
    pub points_read: AtomicU64,
}

/// Workloads beside the samples, which are always written and read.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Beside {
    /// Workspaces are created, read and deleted.
    pub meta: bool,
    /// Writers read what was acknowledged at once, through another node.
    pub sessions: bool,
    /// Samples are deleted, and some of them written anew.
    pub deletes: bool,
    /// Native histograms and exemplars are written.
    pub histograms: bool,
    /// Two clients write different values to one place.
    pub rivals: bool,
    /// A workspace is offered more than it may be sent.
    pub quotas: bool,
    /// Rules are evaluated, and alerts are silenced and delivered.
    pub alerts: bool,
    /// The nodes scrape an exporter.
    pub scrapes: bool,
    /// The samples are forwarded to a receiver.
    pub forward: bool,
    /// A workspace receives imports, and is backed up and restored.
    pub backups: bool,
    /// Some of those backups and restores are cancelled.
    pub cancels: bool,
    /// Old days move to a cold store that has outages, and back.
    pub cold: bool,
    /// At the end, all clocks jump a year ahead and back.
    pub clocks: bool,
}

impl Beside {
    /// Each workload with its name on the command line.
    fn named(&mut self) -> [(&'static str, &mut bool); 13] {
        [
            ("meta", &mut self.meta),
            ("sessions", &mut self.sessions),
            ("deletes", &mut self.deletes),
            ("histograms", &mut self.histograms),
            ("rivals", &mut self.rivals),
            ("quotas", &mut self.quotas),
            ("alerts", &mut self.alerts),
            ("scrapes", &mut self.scrapes),
            ("forward", &mut self.forward),
            ("backups", &mut self.backups),
            ("cancels", &mut self.cancels),
            ("cold", &mut self.cold),
            ("clocks", &mut self.clocks),
        ]
    }
}

impl std::str::FromStr for Beside {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut beside = Self::default();
        for word in text.split(',').map(str::trim).filter(|word| *word != "samples") {
            let names = beside.named().map(|(name, _)| name);
            if word != "all" && !names.contains(&word) {
                return Err(format!("{word:?} is none of samples, {}, all", names.join(", ")));
            }
            beside.named().into_iter().for_each(|(name, is_on)| *is_on |= word == name || word == "all");
        }
        Ok(Self { backups: beside.backups || beside.cancels, ..beside })
    }
}

impl std::fmt::Display for Beside {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("samples")?;
        let mut beside = *self;
        beside.named().into_iter().filter(|(_, is_on)| **is_on).try_for_each(|(name, _)| write!(f, ",{name}"))
    }
}

/// What all tasks of a run share.
#[derive(Debug)]
pub struct Shared {
    /// What is written.
    pub workload: Workload,
    /// What was issued and acknowledged.
    pub ledger: Ledger,
    /// The way to the nodes.
    pub client: Client,
    /// Every operation.
    pub history: History,
    /// Broken promises.
    pub findings: Findings,
    /// Counters.
    pub stats: Stats,
    /// What runs beside the writers and readers.
    pub beside: Beside,
    /// Who led what.
    pub watch: Watch,
    /// What was asked of workspaces.
    pub meta: MetaLog,
    /// What was deleted.
    pub erasures: Erasures,
    /// Which native histograms were written.
    pub histograms: Histograms,
    /// Where two values were written to one place.
    pub contests: Contests,
    /// What came into the workspace with a limit.
    pub limited: Limited,
    /// The workspace that is backed up.
    pub source: Arc<Source>,
    /// What was checked of its backups.
    pub backups: Mutex<BackupFigures>,
    /// The workspace whose days move to the cold store and back.
    pub cold: Arc<Source>,
    /// The canary's next step.
    canary_next: AtomicU64,
}

impl Shared {
    /// Puts the parts together.
    #[must_use]
    pub fn new(workload: Workload, client: Client, history: History) -> Self {
        let ledger = Ledger::new(workload.lanes.len());
        Self {
            source: Source::new(&workload, backups::CLIENT, Breach::Import),
            backups: Mutex::default(),
            cold: Source::new(&workload, cold::CLIENT, Breach::Cold),
            workload,
            ledger,
            client,
            history,
            findings: Findings::default(),
            stats: Stats::default(),
            beside: Beside::default(),
            watch: Watch::default(),
            meta: MetaLog::default(),
            erasures: Erasures::default(),
            histograms: Histograms::default(),
            contests: Contests::default(),
            limited: Limited::default(),
            canary_next: AtomicU64::new(0),
        }
    }

    /// The time, milliseconds, at which what is written now is new.
    pub(crate) fn now_ms(&self) -> i64 {
        self.workload.t0_ms + (self.history.now_us() / 1000) as i64
    }

    /// Samples acknowledged so far.
    #[must_use]
    pub fn acked(&self) -> u64 {
        (0..).zip(&self.workload.lanes).map(|(lane, series)| self.ledger.acked_steps(lane) * u64::from(*series)).sum()
    }
}

/// Starts all writers and readers. They begin nothing new once `stop` is true; the set ends when the last request has its outcome.
#[must_use]
pub fn start(shared: &Arc<Shared>, stop: &Receiver<bool>) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    let began = Instant::now();
    for lane in 0..shared.workload.canary() {
        tasks.spawn(Writer { shared: Arc::clone(shared), lane, began }.run(stop.clone()));
    }
    for reader in 0..READERS {
        tasks.spawn(read::read_loop(Arc::clone(shared), reader, stop.clone()));
    }
    watch::start(&mut tasks, shared, stop);
    if shared.beside.meta {
        meta::start(&mut tasks, shared, stop);
    }
    if shared.beside.deletes {
        erase::start(&mut tasks, shared, stop);
    }
    if shared.beside.histograms {
        histograms::start(&mut tasks, shared, stop);
    }
    if shared.beside.rivals {
        rivals::start(&mut tasks, shared, stop);
    }
    if shared.beside.quotas {
        quotas::start(&mut tasks, shared, stop);
    }
    tasks
}
