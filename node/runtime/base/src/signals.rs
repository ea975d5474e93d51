//! The signals that ask a process to stop or to reload its files.

use std::fs::{self, File};
use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

/// Which signals stop the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopOn {
    /// SIGINT and SIGTERM.
    InterruptOrTerminate,
    /// SIGTERM only. A Ctrl-C reaches every process of the terminal's group; a supervised node leaves it to its supervisor,
    /// whose SIGTERM would otherwise be the second signal, which exits at once.
    Terminate,
}

/// A stream of requests to stop. From its making on, SIGINT and SIGTERM no longer end the process by themselves.
#[derive(Debug)]
pub struct StopSignals {
    interrupt: Signal,
    terminate: Signal,
    stop_on: StopOn,
    hangups: Option<Hangups>,
}

/// SIGHUP, which asks for a reload unless it reports that the terminal was closed.
#[derive(Debug)]
struct Hangups {
    signal: Signal,
    reloads: watch::Sender<()>,
    stops_with_terminal: bool,
}

impl Hangups {
    /// Passes requests to reload on, and returns when the terminal is closed.
    async fn until_terminal_closes(hangups: Option<&mut Self>) {
        let Some(hangups) = hangups else { return std::future::pending().await };
        while hangups.signal.recv().await.is_some() && (!hangups.stops_with_terminal || has_terminal()) {
            tracing::info!("SIGHUP: reloading files; other settings need a restart");
            hangups.reloads.send_replace(());
        }
    }
}

fn has_terminal() -> bool {
    File::open("/dev/tty").is_ok()
}

/// Whether the process was started with SIGHUP ignored, as by `nohup`.
fn ignores_hangups() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| u128::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.is_some_and(|mask| mask & 1 == 1)
}

impl StopSignals {
    /// Takes over SIGINT and SIGTERM. Must be called inside a tokio runtime.
    ///
    /// # Errors
    /// The system refuses the handlers.
    pub fn listen(stop_on: StopOn) -> io::Result<Self> {
        Ok(StopSignals { interrupt: signal(SignalKind::interrupt())?, terminate: signal(SignalKind::terminate())?, stop_on, hangups: None })
    }

    /// Takes over SIGHUP. The receiver changes with each one, while [`Self::next`] is polled.
    ///
    /// Closing the terminal still stops the process, unless it has a supervisor or was started with SIGHUP ignored.
    ///
    /// # Errors
    /// The system refuses the handler.
    pub fn reload_on_hangup(&mut self) -> io::Result<watch::Receiver<()>> {
        let stops_with_terminal = self.stop_on == StopOn::InterruptOrTerminate && has_terminal() && !ignores_hangups();
        let (reloads, receiver) = watch::channel(());
        self.hangups = Some(Hangups { signal: signal(SignalKind::hangup())?, reloads, stops_with_terminal });
        Ok(receiver)
    }

    /// Waits for the next request to stop and returns the signal's name. Dropping the future loses no signal.
    pub async fn next(&mut self) -> &'static str {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return "SIGTERM",
                () = Hangups::until_terminal_closes(self.hangups.as_mut()) => return "SIGHUP",
                _ = self.interrupt.recv() => if self.stop_on == StopOn::InterruptOrTerminate {
                    return "SIGINT";
                },
            }
        }
    }
}
