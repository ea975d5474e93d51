//! Writes log lines from a thread of their own, so that an output that hangs does not stop the node.
//!
//! A caller waits until its line is written, because the process may abort right after it. Once a write is overdue, callers only queue
//! their lines.

use parking_lot::{Condvar, Mutex, MutexGuard};
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

/// How long a caller waits for its line.
const WAIT_MAX: Duration = Duration::from_millis(250);
/// Lines beyond this are dropped.
const QUEUE_BYTES_MAX: usize = 1 << 20;

/// The queue before the output.
#[derive(Debug, Default)]
pub(super) struct Output {
    state: Mutex<State>,
    queued: Condvar,
    written: Condvar,
}

#[derive(Debug, Default)]
struct State {
    bytes: Vec<u8>,
    lines_queued: u64,
    lines_written: u64,
    lines_dropped: u64,
    /// Set from an overdue write until the queue is empty.
    is_stalled: bool,
}

impl Output {
    /// Starts the thread that writes to `sink`. After an overflow it calls `report_dropped` with the number of lost lines.
    pub(super) fn start(sink: impl Write + Send + 'static, report_dropped: impl Fn(u64) + Send + 'static) -> io::Result<Arc<Self>> {
        let output = Arc::new(Self::default());
        let shared = Arc::clone(&output);
        #[allow(clippy::disallowed_methods, reason = "a thread that blocks, and none in a simulation")]
        std::thread::Builder::new().name("log".to_owned()).spawn(move || shared.drain(sink, report_dropped))?;
        Ok(output)
    }

    fn drain(&self, mut sink: impl Write, report_dropped: impl Fn(u64)) {
        let mut state = self.state.lock();
        loop {
            self.queued.wait_while(&mut state, |state| state.bytes.is_empty());
            let (bytes, lines) = (std::mem::take(&mut state.bytes), state.lines_queued);
            // There is no other place to report a failure.
            let _ = MutexGuard::unlocked(&mut state, || sink.write_all(&bytes));
            state.lines_written = lines;
            self.written.notify_all();
            if state.bytes.is_empty() && state.lines_dropped > 0 {
                let dropped = std::mem::take(&mut state.lines_dropped);
                // The report is a log line, and this thread must not wait for itself.
                state.is_stalled = true;
                MutexGuard::unlocked(&mut state, || report_dropped(dropped));
            }
            state.is_stalled &= !state.bytes.is_empty();
        }
    }
}

impl Write for &Output {
    /// Takes one whole line.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut state = self.state.lock();
        if state.bytes.len() >= QUEUE_BYTES_MAX {
            state.lines_dropped += 1;
            return Ok(line.len());
        }
        state.bytes.extend_from_slice(line);
        state.lines_queued += 1;
        let number = state.lines_queued;
        self.queued.notify_one();
        let is_waiting = |state: &mut State| !state.is_stalled && state.lines_written < number;
        if self.written.wait_while_for(&mut state, is_waiting, WAIT_MAX).timed_out() {
            state.is_stalled = state.lines_written < state.lines_queued;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;

    #[test]
    fn an_output_that_hangs_blocks_no_caller_and_the_dropped_lines_are_counted() {
        const LINE: [u8; 1024] = [b'x'; 1024];
        const LINES: u64 = 4000;
        let ((mut reader, writer), (report, reported)) = (io::pipe().unwrap(), std::sync::mpsc::sync_channel(1));
        let output = Output::start(writer, move |dropped| report.send(dropped).unwrap()).unwrap();
        // Nobody reads the pipe yet.
        (0..LINES).for_each(|_| (&*output).write_all(&LINE).unwrap());
        let kept = output.state.lock().lines_queued;
        assert!(kept < LINES);
        reader.read_exact(&mut vec![0; LINE.len() * kept as usize]).unwrap();
        assert_eq!(reported.recv().unwrap(), LINES - kept);
    }
}
