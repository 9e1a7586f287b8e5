//! A bounded queue between the threads that log and the destination, so that a blocked destination blocks none of them.
//!
//! A full queue drops its oldest lines, because the newest ones explain an exit.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tracing_subscriber::fmt::MakeWriter;

/// The most bytes that wait. The newest line stays, however long it is.
const BYTES_MAX: usize = 1 << 20;
/// How long a flush waits for all lines, and then again for the newest [`LAST_BYTES`].
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
const LAST_BYTES: usize = 16 << 10;
/// A destination that is always behind gets the number of dropped lines at most this often.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The queue of one destination. Clones share it, and each call of `write` adds one line.
#[derive(Clone, Debug, Default)]
pub(crate) struct Queue(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: Mutex<State>,
    has_lines: Condvar,
    is_drained: Condvar,
}

#[derive(Debug, Default)]
struct State {
    lines: VecDeque<Box<[u8]>>,
    bytes: usize,
    /// The lines that the queue has dropped, or that the destination has rejected.
    dropped: u64,
    /// When the thread took the line that it is writing.
    writing_since: Option<Instant>,
}

impl Queue {
    /// Starts the thread that calls `write` for each line. It has no owner: it may block, and ends with the process.
    pub fn start(write: impl FnMut(&[u8]) -> io::Result<()> + Send + 'static) -> io::Result<Queue> {
        let queue = Queue::default();
        let drained = queue.clone();
        std::thread::Builder::new().name("log".to_owned()).spawn(move || drained.drain(write))?;
        Ok(queue)
    }

    /// Adds a line. Never waits for the destination.
    pub fn push(&self, line: &[u8]) {
        let mut state = self.0.state.lock();
        state.bytes += line.len();
        state.lines.push_back(line.into());
        state.trim(BYTES_MAX);
        self.0.has_lines.notify_one();
    }

    /// The number of lost lines.
    pub fn dropped(&self) -> u64 {
        self.0.state.lock().dropped
    }

    /// Waits until the destination has all lines, or at least the last ones. Gives up after two seconds.
    pub fn flush_before_exit(&self) {
        if !self.wait(FLUSH_TIMEOUT) {
            self.0.state.lock().trim(LAST_BYTES);
            self.wait(FLUSH_TIMEOUT);
        }
    }

    /// Waits briefly until the destination has all lines, unless it is known to be blocked. Returns whether it has.
    pub fn catch_up(&self) -> bool {
        let is_blocked = self.0.state.lock().writing_since.is_some_and(|since| since.elapsed() > FLUSH_TIMEOUT);
        !is_blocked && self.wait(FLUSH_TIMEOUT)
    }

    fn wait(&self, timeout: Duration) -> bool {
        let is_busy = |state: &mut State| !state.lines.is_empty() || state.writing_since.is_some();
        !self.0.is_drained.wait_while_for(&mut self.0.state.lock(), is_busy, timeout).timed_out()
    }

    fn drain(&self, mut write: impl FnMut(&[u8]) -> io::Result<()>) {
        let (mut reported, mut reported_at) = (0, Instant::now());
        loop {
            let is_written = write(&self.take()).is_ok();
            let mut state = self.0.state.lock();
            state.dropped += u64::from(!is_written);
            let (lines, is_due) = (state.dropped - reported, state.lines.is_empty());
            drop(state);
            if is_written && lines > 0 && (is_due || reported_at.elapsed() > REPORT_INTERVAL) {
                (reported, reported_at) = (reported + lines, Instant::now());
                // Through the subscriber, so that the line has the format of the log.
                tracing::warn!(lines, "dropped log lines, because their destination was blocked, slow or full");
            }
        }
    }

    /// Waits for the next line.
    fn take(&self) -> Box<[u8]> {
        let mut state = self.0.state.lock();
        loop {
            if let Some(line) = state.lines.pop_front() {
                state.bytes -= line.len();
                state.writing_since = Some(Instant::now());
                return line;
            }
            state.writing_since = None;
            self.0.is_drained.notify_all();
            self.0.has_lines.wait(&mut state);
        }
    }
}

impl State {
    fn trim(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max && self.lines.len() > 1 {
            self.bytes -= self.lines.pop_front().map_or(0, |line| line.len());
            self.dropped += 1;
        }
    }
}

impl Write for &Queue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for Queue {
    type Writer = &'a Queue;

    fn make_writer(&'a self) -> &'a Queue {
        self
    }
}
