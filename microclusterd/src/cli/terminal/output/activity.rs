//! Tracks when the command last showed something, so that a message about a wait interrupts nothing.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

static LATEST: Mutex<Option<(Activity, Instant)>> = Mutex::new(None);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Activity {
    Text,
    /// A line that is redrawn in place.
    Progress,
    /// The command waits for the user.
    Question,
}

pub(crate) fn record(activity: Activity) {
    *LATEST.lock() = Some((activity, Instant::now()));
}

pub(crate) fn is_quiet_for(time: Duration) -> bool {
    LATEST.lock().is_none_or(|(activity, at)| activity != Activity::Question && at.elapsed() >= time)
}

/// Writes a line to standard error, below any progress line.
pub(crate) fn interject(message: &str) {
    if matches!(*LATEST.lock(), Some((Activity::Progress, _))) {
        // A command does not fail because of a note.
        let _ = writeln!(io::stderr());
    }
    super::note(message);
}
