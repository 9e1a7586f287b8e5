//! The intervals and the retention of automatic backups, with their defaults and ranges.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

/// The schedule and retention of automatic backups.
///
/// ```
/// use std::time::Duration;
///
/// use microcluster::{BackupSchedule, Daemon};
///
/// let daily = BackupSchedule::every(Duration::from_hours(24)).kept(7).dir("/backup/myapp");
/// let daemon = Daemon::builder("/var/lib/myapp").backups(daily);
/// # let _ = daemon;
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct BackupSchedule {
    pub(crate) interval: Duration,
    pub(crate) kept: usize,
    /// `None`: the folder `backups` of the state directory.
    pub(crate) dir: Option<PathBuf>,
    pub(crate) log_interval: Duration,
    was_zero: bool,
}

impl BackupSchedule {
    /// The interval if the operator names only a place for the backups.
    #[doc(hidden)]
    pub const DAILY: Duration = Duration::from_hours(24);
    /// The range of [`BackupSchedule::log_every`].
    #[doc(hidden)]
    pub const LOG_INTERVALS: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_hours(1);

    /// Takes a backup once per interval, which must be at least one second. Restarting the daemon does not change when
    /// the next backup is due.
    ///
    /// With an interval of zero, a daemon without a cluster fails to start. A member starts, takes daily backups, and
    /// fails `status --check`.
    pub fn every(interval: Duration) -> Self {
        let was_zero = interval.is_zero();
        let interval = if was_zero { Self::DAILY } else { interval.max(Duration::from_secs(1)) };
        BackupSchedule { interval, kept: 7, dir: None, log_interval: Duration::from_secs(5), was_zero }
    }

    /// Replaces the interval, as in [`BackupSchedule::every`].
    #[doc(hidden)]
    pub fn with_interval(self, interval: Duration) -> Self {
        let BackupSchedule { interval, was_zero, .. } = BackupSchedule::every(interval);
        BackupSchedule { interval, was_zero, ..self }
    }

    /// Zero often means "never", but as an interval it would let retention replace all backups within seconds.
    pub(crate) fn rejection(&self) -> Option<String> {
        self.was_zero.then(|| "the backup interval is 0; choose a longer one, or remove the backup settings".into())
    }

    /// Sets how many of the newest backups are retained. Default: 7; minimum: 1.
    #[doc(alias = "retention")]
    pub fn kept(mut self, count: usize) -> Self {
        self.kept = count.max(1);
        self
    }

    /// Sets the backup directory. Default: `backups` in the state directory.
    pub fn dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.dir = Some(dir.into());
        self
    }

    /// Sets how often new log entries are uploaded to the [bucket](crate::BackupBucket). Default: 5 s; range: 100 ms to
    /// an hour. If all members are lost, you lose up to this interval of writes (the RPO).
    #[doc(alias = "rpo")]
    pub fn log_every(mut self, interval: Duration) -> Self {
        self.log_interval = interval.clamp(*Self::LOG_INTERVALS.start(), *Self::LOG_INTERVALS.end());
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Daemon;

    #[tokio::test]
    async fn an_interval_of_zero_is_rejected_and_deletes_no_backups() {
        let schedule = BackupSchedule::every(Duration::ZERO);
        assert_eq!(schedule.interval, BackupSchedule::DAILY);
        let dir = tempfile::tempdir().unwrap();
        let Err(error) = Daemon::builder(dir.path()).backups(schedule).start().await else { panic!("it started") };
        assert!(error.to_string().contains("the backup interval is 0"), "{error}");
    }
}
