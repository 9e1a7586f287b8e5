//! Checks this member's replica in the background: when its checksums are new, when SQLite has reported corruption, and
//! before it becomes the source of a rebuild or a scheduled backup.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::file_watch::missing_file;
use crate::entry::Error;
use crate::log::LogStore;
use crate::state::disk::corruption::Fault;
use crate::state::verification::scrub;
use crate::state::{Findings, Replica};
use crate::support::tasks::{blocking, io};

const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// The name of the check in [`DiskHealth`](crate::support::disk_health::DiskHealth).
const ACTION: &str = "check its database";

/// Runs one check at a time, and shares its result among the callers.
pub struct ReplicaCheck {
    shared: Arc<Replica>,
    log: LogStore,
    cancelled: CancellationToken,
    latest: watch::Sender<Option<Checked>>,
}

struct Checked {
    /// A result is reused for as long as it took, so a large database is not read again for each caller.
    valid_until: Instant,
    findings: Result<Findings, String>,
}

impl ReplicaCheck {
    pub(super) fn new(shared: Arc<Replica>, log: LogStore, cancelled: CancellationToken) -> Arc<ReplicaCheck> {
        Arc::new(ReplicaCheck { shared, log, cancelled, latest: watch::Sender::default() })
    }

    /// Verifies all pages, and runs SQLite's integrity check.
    ///
    /// # Errors
    /// [`Error::Damaged`] if the replica is corrupt, or has lost a file.
    pub async fn run(&self) -> Result<Findings, Error> {
        self.check_files().await?;
        let mut latest = self.latest.subscribe();
        let is_recent = latest.borrow().as_ref().is_some_and(|checked| Instant::now() < checked.valid_until);
        if !is_recent && self.shared.corruption.of_state().is_none() {
            self.shared.corruption.request_check();
            self.cancelled
                .run_until_cancelled(latest.changed())
                .await
                .and_then(Result::ok)
                .ok_or(Error::ShuttingDown)?;
        }
        if let Some(message) = self.shared.corruption.of_state() {
            return Err(Error::Damaged { message });
        }
        let findings = latest.borrow().as_ref().map(|checked| checked.findings.clone());
        findings.ok_or(Error::Busy { detail: "the database file has just been replaced" })?.map_err(Error::Fatal)
    }

    /// Fails unless the files of the log and the state are in their places at this moment.
    pub(super) async fn check_files(&self) -> Result<(), Error> {
        match missing_file(&self.log, &self.shared).await {
            Ok(missing) => missing.map_or(Ok(()), |message| Err(Error::Damaged { message })),
            Err(error) => Err(Error::Fatal(error.to_string())),
        }
    }

    /// Returns the findings of a check once they have other mismatches than `known`.
    pub async fn other_mismatches(&self, known: &Findings) -> Findings {
        let mut latest = self.latest.subscribe();
        loop {
            let findings = latest.borrow_and_update().as_ref().and_then(|checked| checked.findings.clone().ok());
            if let Some(findings) = findings.filter(|findings| findings.mismatches != known.mismatches) {
                return findings;
            }
            // The sender lives as long as `self`.
            drop(latest.changed().await);
        }
    }

    /// Runs until the database shuts down, and has closed its connections by then.
    pub(super) async fn check_on_request(self: Arc<Self>) {
        let (shared, mut retry) = (&self.shared, None);
        loop {
            tokio::select! {
                biased;
                () = self.cancelled.cancelled() => return,
                () = shared.corruption.check_requested() => {}
                () = tokio::time::sleep(retry.unwrap_or_default()), if retry.is_some() => {}
            }
            let (started, path, reports) = (Instant::now(), shared.readers.path(), shared.corruption.reports());
            let Some(findings) = self.check().await else { return };
            // The new file has requested its own check.
            if path != shared.readers.path() {
                continue;
            }
            // The end of a fault requests its own check.
            let has_fault =
                [Fault::LostFile, Fault::UnreadablePage].iter().any(|it| shared.corruption.fault(*it).is_some());
            let failure = findings.as_ref().err().filter(|_| !has_fault && shared.corruption.reports() == reports);
            retry = failure.map(|_| started.elapsed().max(RETRY_PAUSE));
            shared.disk.note(ACTION, &failure.map_or(Ok(()), |cause| Err(std::io::Error::other(cause.clone()))));
            let validity = if findings.is_ok() { started.elapsed() } else { Duration::ZERO };
            self.latest.send_replace(Some(Checked { valid_until: Instant::now() + validity, findings }));
        }
    }

    /// `None` if the database shuts down.
    async fn check(&self) -> Option<Result<Findings, String>> {
        let shared = Arc::clone(&self.shared);
        let is_learning = io(move || Ok(!shared.checksums()?.is_checked())).await.unwrap_or(false);
        let action = if is_learning { "computing the checksums of its database" } else { "checking its database" };
        let (shared, step) = (Arc::clone(&self.shared), self.shared.steps.start(action, 0));
        let meter = step.meter();
        let check = move || scrub::check_replica(&shared, &meter).map_err(|error| shared.disk.explain(&error));
        let mut checking = std::pin::pin!(blocking("check of the replica", check));
        match self.cancelled.run_until_cancelled(&mut checking).await {
            Some(checked) => Some(checked.unwrap_or_else(|lost| Err(lost.to_string()))),
            None => {
                // Interrupts the check.
                drop(step);
                drop(checking.await);
                None
            }
        }
    }
}
