//! The progress line of long commands, with the total and the time remaining.

use std::convert::Infallible;
use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

use microcluster_client::{Client, OperationRecord};

use super::output::activity::{self, Activity};
use super::output::{note, tell};
use crate::escape;

const INTERVAL: Duration = Duration::from_millis(500);
/// A rate that was measured over less time is too unreliable for an estimate.
const ESTIMATE_AFTER: Duration = Duration::from_secs(1);
/// How often [`with_steps`] asks the daemon.
const STEPS_INTERVAL: Duration = Duration::from_secs(5);
const BAR_COLUMNS: usize = 20;

/// Returns a callback for [`OnceRequest::on_progress`](microcluster_client::OnceRequest::on_progress) that draws the
/// progress bar of `microctl query` on standard error, if that is a terminal. The bar is erased when the call returns.
///
/// ```no_run
/// # use microcluster::axum::http::Method;
/// # use microclusterd::cli;
/// # async fn wipe(context: cli::Context) -> anyhow::Result<()> {
/// let request = context.client()?.once().on_progress(cli::progress_bar());
/// Ok(request.query(Method::POST, "/1.0/disks/sdb/wipe", ()).await?)
/// # }
/// ```
pub fn progress_bar() -> impl FnMut(&OperationRecord) + Send + Sync + 'static {
    let mut line = ProgressLine::new("", None);
    move |operation: &OperationRecord| {
        if let Some(text) = bar(operation).filter(|_| line.is_terminal) {
            // The terminal cuts the line off at its edge. A wrapped line could not be redrawn.
            line.draw(&format!("\x1b[?7l{text}\x1b[?7h"));
        }
    }
}

fn bar(operation: &OperationRecord) -> Option<String> {
    let progress = operation.progress.as_ref()?;
    let filled = progress.percent().map(|percent| "#".repeat(usize::from(percent) * BAR_COLUMNS / 100));
    let bar = filled.map(|filled| format!("[{filled:-<BAR_COLUMNS$}] ")).unwrap_or_default();
    let cancellation = if operation.cancel_requested_at.is_some() { "; cancellation requested" } else { "" };
    Some(format!("{bar}{}{cancellation}", escape::line(&progress.to_string())))
}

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
            self.draw(&format!("{} {amount}{}", self.action, detail()));
        }
    }

    fn draw(&mut self, text: &str) {
        // A command does not fail because of its progress line.
        let _ = write!(io::stderr(), "\r\x1b[K{text}");
        activity::record(Activity::Progress);
        self.shown = Some(Instant::now());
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
    use microcluster_client::{OperationProgress, Timestamp};

    use super::*;

    #[test]
    fn a_bar_shows_any_report_on_one_line() {
        let mut operation = OperationRecord::default();
        assert_eq!(bar(&operation), None);
        for (step, done, total, expected) in [
            ("wiping", 3, 10, "[######--------------] wiping: 3 of 10 (30%)"),
            ("wiping", 11, 10, "[####################] wiping: 11 of 10 (100%)"),
            ("wiping", 7, 0, "wiping: 7"),
            ("a\n\u{1b}[2J", 0, 0, "a\\n\\u001b[2J"),
        ] {
            operation.progress = Some(OperationProgress::new(step, done, total));
            assert_eq!(bar(&operation).unwrap(), expected);
        }
        operation.progress = Some(OperationProgress::new("wiping", u64::MAX - 1, u64::MAX));
        operation.cancel_requested_at = Timestamp::from_unix_seconds(1);
        assert!(bar(&operation).unwrap().ends_with("(99%); cancellation requested"));
    }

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
