//! Decodes a checkpoint's pages of series and hashes their labels, on several threads.

use crate::error::{Corruption, Unreadable};
use crate::head::{CowVec, Line, Series};
use crate::postings::{Pair, Pairs};
use crate::shard::write::metric_number;
use crate::state::{LineReader, PAGE_BYTES};
use crate::wire::Reader;
use model::hash::{Identifier, Identity};
use model::labels::METRIC_NAME;
use std::collections::VecDeque;
use std::num::NonZero;
use std::sync::Arc;
use std::thread::{Builder, Scope, ScopedJoinHandle};

/// One thread inserts all series, and cannot keep up with more than this.
const THREADS_MAX: usize = 8;

/// What the hashes of a series are computed from.
#[derive(Debug)]
pub(super) struct LabelSource {
    pub(super) pairs: CowVec<Pair>,
    pub(super) hash_key: u64,
}

/// The series of one page.
#[derive(Debug, Default)]
pub(super) struct DecodedPage {
    /// Each series without its pairs, the end of these in `pairs`, and its line.
    series: Vec<(Series<'static>, usize, Line)>,
    pairs: Vec<u8>,
}

impl DecodedPage {
    fn read(records: &[u8], source: &LabelSource) -> Result<Self, Unreadable> {
        let (mut page, mut lines, mut reader) = (Self::default(), LineReader::default(), Reader::new(records));
        let (mut identifier, mut labels) = (Identifier::new(source.hash_key), Vec::new());
        let mut metric = ("", metric_number("", source.hash_key));
        while !reader.rest().is_empty() {
            let start = page.pairs.len();
            let (sid, line) = lines.read(&mut reader, &mut page.pairs)?;
            labels.clear();
            for number in Pairs(&page.pairs[start..]).iter() {
                let pair = source.pairs.get(number as usize).and_then(Option::as_ref);
                labels.push(pair.map(|(name, value)| (&**name, &**value)).ok_or(Corruption::new("label pair of a series"))?);
            }
            let name = labels.iter().find(|(name, _)| *name == METRIC_NAME).map_or("", |(_, value)| *value);
            if name != metric.0 {
                metric = (name, metric_number(name, source.hash_key));
            }
            let Identity { fp128, placement } = identifier.identify(labels.iter().copied());
            page.series.push((Series { sid, metric: metric.1, fp128, placement, pairs: Pairs(&[]) }, page.pairs.len(), line));
        }
        Ok(page)
    }

    pub(super) fn for_each(self, mut visit: impl FnMut(Series<'_>, Line)) {
        let mut start = 0;
        for (series, end, line) in self.series {
            visit(Series { pairs: Pairs(&self.pairs[start..end]), ..series }, line);
            start = end;
        }
    }
}

enum Job<'scope> {
    Running(ScopedJoinHandle<'scope, Result<DecodedPage, Unreadable>>),
    Done(Result<DecodedPage, Unreadable>),
}

/// Decodes pages concurrently and returns them in their order.
pub(super) struct Decoders<'scope, 'env> {
    scope: &'scope Scope<'scope, 'env>,
    /// Determined at the first large page.
    threads: Option<usize>,
    jobs: VecDeque<Job<'scope>>,
}

impl<'scope, 'env> Decoders<'scope, 'env> {
    pub(super) fn new(scope: &'scope Scope<'scope, 'env>) -> Self {
        Self { scope, threads: None, jobs: VecDeque::new() }
    }

    /// Starts to decode a page. Small pages are decoded on this thread, and so are all pages if no thread can be started.
    pub(super) fn start(&mut self, records: &[u8], source: &Arc<LabelSource>) {
        let is_large = records.len() >= PAGE_BYTES / 2 && !model::threads::are_inline();
        let cores = || std::thread::available_parallelism().map_or(1, NonZero::get).min(THREADS_MAX);
        let thread = (is_large && *self.threads.get_or_insert_with(cores) > 1).then(|| {
            let (records, source) = (records.to_vec(), Arc::clone(source));
            Builder::new().name("restore".into()).spawn_scoped(self.scope, move || DecodedPage::read(&records, &source))
        });
        self.jobs.push_back(thread.and_then(Result::ok).map_or_else(|| Job::Done(DecodedPage::read(records, source)), Job::Running));
    }

    /// Whether a page must be taken before another is started.
    pub(super) fn is_full(&self) -> bool {
        self.jobs.len() > self.threads.unwrap_or(0)
    }

    /// Waits for the oldest page.
    pub(super) fn take(&mut self) -> Result<Option<DecodedPage>, Unreadable> {
        let finish = |job| match job {
            Job::Running(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
            Job::Done(page) => page,
        };
        self.jobs.pop_front().map(finish).transpose()
    }
}
