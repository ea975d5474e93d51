//! A server process that ends with its test, and fails the test if it has logged a panic.

use std::io::{BufRead, BufReader, Write};
use std::ops::{Deref, DerefMut};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How long the children of a killed process may keep its standard error open.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Server {
    child: Child,
    pub(super) log: Arc<Mutex<String>>,
    /// Disconnects at the end of standard error.
    closed: Mutex<Receiver<()>>,
}

impl Server {
    /// Starts the command, and copies its standard error to that of the test.
    pub(crate) fn spawn(command: &mut Command) -> Self {
        let mut child = command.stdin(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let (stderr, log, (open, closed)) = (BufReader::new(child.stderr.take().unwrap()), Arc::<Mutex<String>>::default(), channel());
        let kept = Arc::clone(&log);
        std::thread::spawn(move || {
            let _open = open;
            for line in stderr.split(b'\n').map_while(Result::ok) {
                let line = String::from_utf8_lossy(&line) + "\n";
                let _ = std::io::stderr().write_all(line.as_bytes());
                kept.lock().unwrap().push_str(&line);
            }
        });
        Self { child, log, closed: Mutex::new(closed) }
    }

    /// Returns its standard error so far.
    pub(crate) fn log(&self) -> String {
        self.log.lock().unwrap().clone()
    }

    /// Kills it unless it has ended, and returns its whole standard error.
    pub(crate) fn end(&mut self) -> String {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = self.closed.lock().unwrap().recv_timeout(CLOSE_TIMEOUT);
        self.log()
    }
}

impl Deref for Server {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.child
    }
}

impl DerefMut for Server {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.child
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        assert_no_panic(&self.end());
    }
}

/// Fails the test if a log has a panic, unless the test is failing already.
pub(super) fn assert_no_panic(log: &str) {
    let panic = log.lines().find(|line| line.contains("panicked at"));
    assert!(panic.is_none() || std::thread::panicking(), "a node logged a panic: {panic:?}");
}
