//! The progress line of long commands, with the total and the time remaining.

use std::convert::Infallible;
use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

use microcluster_client::Client;

use super::output::activity::{self, Activity};
use super::output::{note, tell};

const INTERVAL: Duration = Duration::from_millis(500);
/// A rate that was measured over less time is too unreliable for an estimate.
const ESTIMATE_AFTER: Duration = Duration::from_secs(1);
/// How often [`with_steps`] asks the daemon.
const STEPS_INTERVAL: Duration = Duration::from_secs(5);

/// Waits for a call, and shows the cluster's long steps meanwhile. Without a terminal, it shows only their errors.
pub(crate) async fn with_steps<T>(client: &Client, call: impl Future<Output = T>) -> T {
    tokio::select! {
        biased;
        done = call => done,
        never = Box::pin(show_steps(client)) => match never {},
    }
}

async fn show_steps(client: &Client) -> Infallible {
    loop {
        tokio::time::sleep(STEPS_INTERVAL).await;
        // The call itself reports a daemon that does not respond.
        for step in client.progress().await.unwrap_or_default() {
            let show = if step.error.is_some() { note } else { tell };
            show(&step.to_string());
        }
    }
}

/// A line on standard error that is redrawn in place. It shows nothing unless that is a terminal.
pub(crate) struct ProgressLine {
    action: &'static str,
    total: Option<u64>,
    is_terminal: bool,
    /// When the first bytes were reported, and how many. The time before that says nothing about the rate.
    start: Option<(Instant, u64)>,
    shown: Option<Instant>,
}

impl ProgressLine {
    pub fn new(action: &'static str, total: Option<u64>) -> ProgressLine {
        ProgressLine { action, total, is_terminal: io::stderr().is_terminal(), start: None, shown: None }
    }

    pub fn is_visible(&self) -> bool {
        self.is_terminal
    }

    pub fn set_total(&mut self, total: u64) {
        self.total = Some(total);
    }

    /// Shows how many bytes are done, at most twice a second.
    pub fn show(&mut self, bytes: u64) {
        self.show_with(bytes, String::new);
    }

    /// The same, followed by a detail.
    pub fn show_with(&mut self, bytes: u64, detail: impl FnOnce() -> String) {
        if bytes > 0 && self.start.is_none() {
            self.start = Some((Instant::now(), bytes));
        }
        if self.is_terminal && self.shown.is_none_or(|shown| shown.elapsed() >= INTERVAL) {
            let measured = self.start.map(|(at, first)| (bytes.saturating_sub(first), at.elapsed()));
            let amount = amount(bytes, self.total, measured.unwrap_or_default());
            // A command does not fail because of its progress line.
            let _ = write!(io::stderr(), "\r\x1b[K{} {amount}{}", self.action, detail());
            activity::record(Activity::Progress);
            self.shown = Some(Instant::now());
        }
    }

    /// Erases the line, before other output.
    pub fn clear(&mut self) {
        if self.shown.take().is_some() {
            let _ = write!(io::stderr(), "\r\x1b[K");
            activity::record(Activity::Text);
        }
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        self.clear();
    }
}

/// The rate is `measured` bytes in `elapsed`.
fn amount(bytes: u64, total: Option<u64>, (measured, elapsed): (u64, Duration)) -> String {
    let Some(total) = total.filter(|total| *total > 0) else { return format!("{} MiB", bytes >> 20) };
    let bytes = bytes.min(total);
    let done = format!("{} of {} MiB ({}%)", bytes >> 20, total >> 20, u128::from(bytes) * 100 / u128::from(total));
    if measured == 0 || elapsed < ESTIMATE_AFTER {
        return done;
    }
    match (u128::from(total - bytes) * elapsed.as_millis() / u128::from(measured)).div_ceil(1000) {
        seconds @ 0..60 => format!("{done}, {seconds} s left"),
        seconds @ 60..3600 => format!("{done}, {} min {} s left", seconds / 60, seconds % 60),
        seconds => format!("{done}, {} h {} min left", seconds / 3600, seconds / 60 % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_has_the_total_and_the_time_remaining() {
        let line = |done: u64, total: Option<u64>, seconds| {
            amount(done << 20, total.map(|total| total << 20), (done << 20, Duration::from_secs(seconds)))
        };
        assert_eq!(line(50, None, 10), "50 MiB");
        assert_eq!(line(50, Some(200), 0), "50 of 200 MiB (25%)");
        assert_eq!(line(50, Some(200), 10), "50 of 200 MiB (25%), 30 s left");
        assert_eq!(line(50, Some(200), 50), "50 of 200 MiB (25%), 2 min 30 s left");
        assert_eq!(line(1, Some(401), 10), "1 of 401 MiB (0%), 1 h 6 min left");
        assert_eq!(line(201, Some(200), 10), "200 of 200 MiB (100%), 0 s left");
    }
}
