//! `flotilla tool import` and `flotilla tool export`.

mod blocks;
mod completeness;
mod faults;
mod files;
mod head;
mod mistakes;
mod peers;
mod queries;
mod replicas;

use crate::support::{DAY_MS, Shared, flotilla, now_ms};
use exchange::block::{BlockWriter, ChunkReader, IndexReader, Tombstones, is_ulid, ulid};
use exchange::chunk::Samples;
use model::{Labels, Sample};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use tempfile::TempDir;

/// Midnight in UTC, some days ago. The result does not change if a day ends during the tests.
fn midnight(days_ago: i64) -> i64 {
    static TODAY: LazyLock<i64> = LazyLock::new(|| now_ms() / DAY_MS);
    (*TODAY - days_ago) * DAY_MS
}

/// Runs the tool against one server, in a directory of its own.
struct Tool {
    dir: TempDir,
    url: String,
    workspace: Option<String>,
}

#[derive(Debug)]
struct Run {
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

impl Run {
    fn summary(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|_| panic!("{self:#?}"))
    }

    /// The samples that were stored, already present and conflicting.
    fn counts(&self) -> [u64; 3] {
        ["stored", "present", "conflicting"].map(|name| self.summary()[name].as_u64().unwrap())
    }

    #[track_caller]
    fn expect(self, code: i32, messages: &[&str]) -> Self {
        assert!(self.code == Some(code) && messages.iter().all(|message| self.stderr.contains(message)), "{messages:?}: {self:#?}");
        self
    }
}

impl Tool {
    fn new(url: &str) -> Self {
        Self { dir: tempfile::tempdir().unwrap(), url: url.to_owned(), workspace: None }
    }

    fn of(shared: &Shared) -> Self {
        Self { workspace: Some(shared.id.clone()), ..Self::new(shared.caller.url()) }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn command(&self, name: &str, args: &[&str]) -> Command {
        let mut command = flotilla();
        command.args(["tool", name, "--url", &self.url]).args(args).current_dir(&self.dir);
        command.args(self.workspace.iter().map(|id| format!("--workspace={id}")));
        command.env_clear().env("HOME", self.dir.path()).stdin(Stdio::null());
        command
    }

    fn run(&self, name: &str, args: &[&str]) -> Run {
        let output = self.command(name, args).output().unwrap();
        let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        Run { code: output.status.code(), stdout, stderr }
    }

    fn import(&self, args: &[&str]) -> Run {
        self.run("import", &[args, &["--json"]].concat())
    }

    fn export(&self, args: &[&str]) -> Run {
        self.run("export", &[args, &["--start=12d"]].concat())
    }

    /// Exports the selected series as blocks and reads those.
    fn stored(&self, selector: &str) -> Content {
        let output = tempfile::tempdir().unwrap();
        self.export(&["--match", selector, "--output", output.path().to_str().unwrap()]).expect(0, &[]);
        read_blocks(output.path())
    }
}

/// Samples by series and time, in a form that shows every bit.
type Content = BTreeMap<(String, i64), String>;

fn read_blocks(directory: &Path) -> Content {
    read_blocks_with(directory, |_| ())
}

fn read_blocks_with(directory: &Path, prepare: fn(&mut Samples)) -> Content {
    let mut content = Content::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap).filter(|entry| is_ulid(entry.file_name().to_str().unwrap())) {
        let (mut chunks, tombstones) = (ChunkReader::new(&entry.path()), Tombstones::read(&entry.path()).unwrap());
        for series in IndexReader::open(&entry.path()).unwrap().map(Result::unwrap) {
            let mut samples = Samples::default();
            series.chunks.iter().for_each(|meta| chunks.read(*meta).unwrap().decode(&mut samples).unwrap());
            samples.retain(|time_ms| !tombstones.of(series.id).iter().any(|range| range.contains(&time_ms)));
            prepare(&mut samples);
            content.extend(content_of(&series.labels, &samples));
        }
    }
    content
}

fn content_of(labels: &Labels, samples: &Samples) -> Content {
    let floats = samples.floats.iter().map(|sample| (sample.timestamp_ms, format!("{:x}", sample.value.to_bits())));
    let histograms = samples.histograms.iter().map(|(time_ms, histogram)| {
        // Whether a counter's hint is `NotReset` depends on where its chunks are cut.
        let is_gauge = histogram.counter_reset_hint == model::histogram::CounterResetHint::Gauge;
        (*time_ms, format!("{is_gauge} {:?}", model::FloatHistogram { counter_reset_hint: Default::default(), ..histogram.clone() }))
    });
    let name = labels.to_string();
    floats.chain(histograms).map(|(time_ms, value)| ((name.clone(), time_ms), value)).collect()
}

/// Float samples whose value is a function of their time.
fn floats(times: impl IntoIterator<Item = i64>) -> Samples {
    let floats = times.into_iter().map(|timestamp_ms| Sample { timestamp_ms, value: (timestamp_ms % DAY_MS) as f64 / 7.0 }).collect();
    Samples { floats, ..Samples::default() }
}

/// Writes a block into `parent` and returns its directory. `series` must be sorted.
fn write_block(parent: &Path, series: &[(Labels, Samples)]) -> PathBuf {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let name = ulid(now_ms(), NEXT.fetch_add(1, Ordering::Relaxed).into());
    fs::create_dir_all(parent).unwrap();
    let mut writer = BlockWriter::create(parent, &name).unwrap();
    series.iter().for_each(|(labels, samples)| writer.add(labels, &samples.encode()).unwrap());
    writer.finish().unwrap();
    parent.join(name)
}
