//! Shows the progress of a large load on the terminal.

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_millis(500);

/// A line on standard error that is overwritten again and again.
pub(super) struct Progress {
    is_terminal: bool,
    /// The size of the file behind standard input, if there is one.
    size: Option<u64>,
    /// The bytes read so far.
    pub bytes: u64,
    shown: Option<Instant>,
}

impl Progress {
    pub fn new() -> Self {
        let file = io::stdin().as_fd().try_clone_to_owned().map(File::from).and_then(|file| file.metadata());
        let size = file.ok().filter(|file| file.is_file()).map(|file| file.len());
        Progress { is_terminal: io::stderr().is_terminal(), size, bytes: 0, shown: None }
    }

    /// Shows the last line that is loaded, at most twice a second.
    pub fn show(&mut self, line: usize) {
        if self.is_terminal && self.shown.is_none_or(|shown| shown.elapsed() >= INTERVAL) {
            let of = self.size.map(|size| format!(" of {}", size >> 20)).unwrap_or_default();
            // A load does not fail because of its progress.
            let _ = write!(io::stderr(), "\r\x1b[Kup to line {line}, {}{of} MiB", self.bytes >> 20);
            self.shown = Some(Instant::now());
        }
    }

    /// Removes the line, before other output.
    pub fn clear(&mut self) {
        if self.shown.take().is_some() {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }
}
