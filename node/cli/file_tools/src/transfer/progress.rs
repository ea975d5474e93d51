//! Progress and messages on standard error: a bar on a terminal, plain lines elsewhere.

use std::fmt::{Display, Write as _};
use std::io::{IsTerminal, Write, stderr};
use std::time::Duration;

use indicatif::{HumanCount, HumanDuration, ProgressBar, ProgressDrawTarget, ProgressState, ProgressStyle};
use tokio::runtime::Runtime;

const BAR_INTERVAL: Duration = Duration::from_millis(200);
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// Counts samples, or another unit. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    bar: ProgressBar,
    unit: &'static str,
}

impl Progress {
    /// Creates a progress that shows nothing until [`Progress::start`].
    pub(crate) fn new() -> Self {
        Self::counting("samples")
    }

    /// The same for another unit, in the plural.
    pub(crate) fn counting(unit: &'static str) -> Self {
        let status = move |state: &ProgressState, out: &mut dyn std::fmt::Write| {
            let _ = out.write_str(&status(state.pos(), state.len(), state.per_sec(), unit));
        };
        let style = ProgressStyle::with_template("{msg} [{wide_bar}] {status}").unwrap_or_else(|_| ProgressStyle::default_bar());
        let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::hidden());
        Self { bar: bar.with_style(style.progress_chars("=> ").with_key("status", status)), unit }
    }

    /// Shows the progress until [`Progress::finish`].
    pub(crate) fn start(&self, runtime: &Runtime) {
        let Self { bar, unit } = self.clone();
        if stderr().is_terminal() {
            bar.set_draw_target(ProgressDrawTarget::stderr());
            return bar.enable_steady_tick(BAR_INTERVAL);
        }
        runtime.spawn(async move {
            tokio::time::sleep(LINE_INTERVAL).await;
            while !bar.is_finished() {
                let _ = writeln!(stderr(), "{}: {}", bar.message(), status(bar.position(), bar.length(), bar.per_sec(), unit));
                tokio::time::sleep(LINE_INTERVAL).await;
            }
        });
    }

    /// Starts counting again at `done` samples.
    pub(crate) fn restart(&self, done: u64, total: Option<u64>) {
        self.bar.set_position(done);
        self.set_total(total);
        self.bar.reset_eta();
    }

    pub(crate) fn set_total(&self, total: Option<u64>) {
        total.map_or_else(|| self.bar.unset_length(), |total| self.bar.set_length(total));
    }

    /// Names what is being worked on.
    pub(crate) fn set_step(&self, step: String) {
        self.bar.set_message(step);
    }

    pub(crate) fn add(&self, samples: u64) {
        self.bar.inc(samples);
    }

    pub(crate) fn finish(&self) {
        self.bar.finish_and_clear();
    }

    /// Prints a line. If standard error is closed, the work goes on without messages.
    pub(crate) fn note(&self, message: impl Display) {
        let _ = self.bar.suspend(|| writeln!(stderr(), "{message}"));
    }

    pub(crate) fn warn(&self, message: impl Display) {
        self.note(format_args!("warning: {message}"));
    }
}

fn status(done: u64, total: Option<u64>, rate: f64, unit: &str) -> String {
    let mut text = format!("{} {unit}, {}/s", HumanCount(done), HumanCount(rate as u64));
    if let Some(total) = total.filter(|total| *total >= done.max(1)) {
        let _ = write!(text, ", {:.0}%", (done as f64 * 100.0 / total as f64).floor());
        if let Ok(left) = Duration::try_from_secs_f64((total - done) as f64 / rate)
            && rate >= 1.0
        {
            let _ = write!(text, ", {} left", HumanDuration(left));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::status;

    #[test]
    fn status_shows_the_time_left_only_when_it_is_known() {
        assert_eq!(status(250_000, Some(1_000_000), 2500.0, "samples"), "250,000 samples, 2,500/s, 25%, 5 minutes left");
        assert_eq!(status(0, Some(10), 0.0, "samples"), "0 samples, 0/s, 0%");
        assert_eq!(status(5, None, 1.0, "samples"), "5 samples, 1/s");
    }
}
