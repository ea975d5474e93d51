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
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{Builder, Scope};

/// One thread inserts all series, and cannot keep up with more than this.
const THREADS_MAX: usize = 8;
/// Pages that wait for each thread, so that it never has to sleep. This bounds the channels.
const PAGES_PER_THREAD: usize = 8;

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

    /// Returns the ID and the pairs of each series.
    pub(super) fn pairs(&self) -> impl Iterator<Item = (u32, Pairs<'_>)> {
        let mut start = 0;
        self.series.iter().map(move |(series, end, _)| (series.sid, Pairs(&self.pairs[std::mem::replace(&mut start, *end)..*end])))
    }

    pub(super) fn for_each(self, mut visit: impl FnMut(Series<'_>, Line)) {
        let mut start = 0;
        for (series, end, line) in self.series {
            visit(Series { pairs: Pairs(&self.pairs[start..end]), ..series }, line);
            start = end;
        }
    }
}

type Decoded = Result<DecodedPage, Unreadable>;

struct DecodeJob {
    records: Vec<u8>,
    source: Arc<LabelSource>,
    result: Sender<Decoded>,
}

/// Decodes pages concurrently and returns them in their order.
pub(super) struct Decoders<'scope, 'env> {
    scope: &'scope Scope<'scope, 'env>,
    /// The threads start at the first large page, and end when this is dropped.
    threads: Option<Vec<Sender<DecodeJob>>>,
    started: usize,
    results: VecDeque<Receiver<Decoded>>,
}

impl<'scope, 'env> Decoders<'scope, 'env> {
    pub(super) fn new(scope: &'scope Scope<'scope, 'env>) -> Self {
        Self { scope, threads: None, started: 0, results: VecDeque::new() }
    }

    /// Starts to decode a page. Small pages are decoded on this thread, and so are all pages if no thread can be started.
    pub(super) fn start(&mut self, records: &[u8], source: &Arc<LabelSource>) {
        let (result, receiver) = channel();
        self.results.push_back(receiver);
        self.started += 1;
        let is_large = records.len() >= PAGE_BYTES / 2 && !model::threads::are_inline();
        let threads = if is_large { self.threads.get_or_insert_with(|| spawn_decoders(self.scope)).as_slice() } else { &[] };
        // The receiver is dropped only after an error.
        match threads.get(self.started % threads.len().max(1)) {
            Some(thread) => _ = thread.send(DecodeJob { records: records.to_vec(), source: Arc::clone(source), result }),
            None => _ = result.send(DecodedPage::read(records, source)),
        }
    }

    /// Whether a page must be taken before another is started.
    pub(super) fn is_full(&self) -> bool {
        self.results.len() > self.threads.as_ref().map_or(0, Vec::len) * PAGES_PER_THREAD
    }

    /// Waits for the oldest page.
    pub(super) fn take(&mut self) -> Result<Option<DecodedPage>, Unreadable> {
        self.results.pop_front().map(|result| result.recv().expect("a decoder answers unless it has panicked")).transpose()
    }
}

/// Leaves one core to the thread that inserts the series.
fn spawn_decoders<'scope>(scope: &'scope Scope<'scope, '_>) -> Vec<Sender<DecodeJob>> {
    let spawn = |_| {
        let (sender, jobs) = channel::<DecodeJob>();
        let decode = move || jobs.into_iter().for_each(|job| _ = job.result.send(DecodedPage::read(&job.records, &job.source)));
        Builder::new().name("restore".into()).spawn_scoped(scope, decode).ok().map(|_| sender)
    };
    (1..std::thread::available_parallelism().map_or(1, NonZero::get).min(THREADS_MAX)).filter_map(spawn).collect()
}
