//! What a member knows about the bucket, as a status and as metrics.

use std::time::Duration;

use microcluster_client::{BucketSettings, BucketStatus, Timestamp};

use super::{IDLE_INTERVAL, ShipError, Shipping};
use crate::error::Chain;
use crate::modules::backup::bucket::timestamp;
use crate::support::metrics::{Metrics, number};

/// The log is late once its next segment is overdue by this time.
const LATE_AFTER: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
pub(super) struct ShippingState {
    /// The fields that are the same on all members.
    pub shared: BucketStatus,
    /// Whether the verdicts are left to the leader. A leader without a bucket cannot give any.
    pub is_mirror: bool,
    /// Why the last attempt of each [`Work`] failed.
    pub errors: [Option<String>; 2],
    /// Why this member could not use the bucket if it became the leader.
    pub access_error: Option<String>,
    /// Whether new log segments extend the last of the ranges.
    pub is_last_range_growing: bool,
    /// Whether a member has another `--backup-every` or `--backup-keep`.
    pub is_retention_disputed: bool,
    /// Whether the operator is waiting for this cluster to take the prefix over.
    pub wants_takeover: bool,
    /// The warning of the takeover that the operator is waiting for.
    pub displaced: Option<String>,
    /// Whether the current run has a full backup.
    pub has_full: bool,
    /// The index of the last shipped entry, and the last request that a segment has served.
    pub shipped: (u64, u64),
    /// The last request whose attempt failed.
    pub failed_request: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    Log,
    Full,
}

impl ShippingState {
    pub fn start_run(&mut self) {
        if let Some(range) = self.shared.ranges.last_mut().filter(|_| self.is_last_range_growing) {
            range.until = range.until.max(self.shared.restorable_until.unwrap_or(range.until));
        }
        (self.has_full, self.is_last_range_growing, self.shipped) = (false, false, (0, 0));
    }

    pub fn error(&self) -> Option<String> {
        self.errors.iter().flatten().next().cloned()
    }
}

impl Shipping {
    pub fn status(&self, now: Timestamp) -> BucketStatus {
        let known = self.known.borrow();
        let mut status = known.shared.clone();
        let age_max = IDLE_INTERVAL.max(self.schedule.log_interval) + LATE_AFTER;
        let late = status.restorable_until.filter(|until| now.since(*until).is_some_and(|age| age > age_max));
        // An old copy only shows that this member has not reached the leader.
        let late = late.filter(|_| !known.is_mirror);
        status.error = known.error().or_else(|| late.map(|until| format!("the bucket has nothing after {until}")));
        (status.address, status.settings) = (self.bucket.to_string(), Some(self.settings()));
        status.access_error.clone_from(&known.access_error);
        if let Some(range) = status.ranges.last_mut().filter(|_| known.is_last_range_growing) {
            range.until = range.until.max(status.restorable_until.unwrap_or(range.until));
        }
        status
    }

    pub fn measure(&self, now: Timestamp, into: &Metrics) {
        let status = self.status(now);
        let gauge = |name: &str, help: &str, value: u64| into.gauge(name, help).set(number(value));
        let help = "1 if this member encrypts backups to the bucket";
        gauge("microcluster_bucket_encrypted", help, self.bucket.key_label().is_some().into());
        if self.known.borrow().is_mirror {
            return;
        }
        let help = "1 if backups to the bucket fail, or the log in the bucket is late";
        gauge("microcluster_bucket_failed", help, status.error.is_some().into());
        let help = "1 if a member has other backup settings, or no access";
        gauge("microcluster_bucket_settings_differ", help, (!status.mismatches.is_empty()).into());
        let unix = |time: Option<Timestamp>| time.map_or(0, Timestamp::unix_seconds).unsigned_abs();
        // After a restart, the bucket may have backups that this member has not seen.
        if status.restorable_until.is_some() {
            let help = "The latest Unix time that can be restored from the bucket; absent until one is known";
            gauge("microcluster_bucket_restorable_timestamp_seconds", help, unix(status.restorable_until));
        }
        if status.newest_full.is_some() {
            let help = "Unix time of the newest full backup in the bucket; absent until one is known";
            gauge("microcluster_bucket_full_timestamp_seconds", help, unix(status.newest_full));
        }
        let help = "Unix time at which the last gap in the bucket's log ended, or 0";
        gauge("microcluster_bucket_gap_timestamp_seconds", help, unix(status.gap.map(|gap| gap.until)));
        let help = "Unix time at which objects were last found missing from the bucket, or 0";
        gauge("microcluster_bucket_loss_timestamp_seconds", help, unix(status.loss.map(|loss| loss.at)));
        let help = "Unix time at which another writer was last found, or 0";
        gauge(
            "microcluster_bucket_foreign_writer_timestamp_seconds",
            help,
            unix(status.foreign_writer.map(|it| it.at)),
        );
    }

    pub(super) fn settings(&self) -> BucketSettings {
        let mut settings = BucketSettings::default();
        settings.key_id = self.bucket.key_label();
        settings.full_interval_seconds = self.schedule.interval.as_secs();
        settings.fulls_kept = self.schedule.kept as u64;
        settings.log_interval_ms = self.schedule.log_interval.as_millis().try_into().unwrap_or(u64::MAX);
        settings
    }

    /// Records the outcome of an attempt that has seen `request`. Logs the start and the end of a series of failures.
    pub(super) fn note(&self, work: Work, request: u64, error: Option<&ShipError>) {
        let (reason, mut before) = (error.map(|error| Chain(error).to_string()), None);
        self.known.send_modify(|known| {
            before = std::mem::replace(&mut known.errors[work as usize], reason.clone());
            if reason.is_some() && (work == Work::Log || !known.has_full) {
                known.failed_request = known.failed_request.max(request);
            }
        });
        match (before, reason) {
            (None, Some(error)) => tracing::error!(bucket = %self.bucket, ?work, error, "backups to S3 are failing"),
            (Some(_), Some(error)) => tracing::debug!(?work, error, "backups to S3 are still failing"),
            (Some(_), None) => tracing::info!(bucket = %self.bucket, ?work, "backups to S3 have resumed"),
            (None, None) => {}
        }
    }

    pub(super) fn note_restorable(&self, until_ms: i64) {
        self.known.send_modify(|known| known.shared.restorable_until = Some(timestamp(until_ms / 1000 * 1000)));
    }
}
