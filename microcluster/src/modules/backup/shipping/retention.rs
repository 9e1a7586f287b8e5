//! Deletes the full backups and log segments in the bucket that retention no longer keeps.

use futures_util::{StreamExt, TryStreamExt, stream};

use super::{ShipError, Shipper};
use crate::config::BackupSchedule;
use crate::modules::backup::bucket::{Full, Part};
use crate::modules::backup::s3::{Rejection, S3Error};

/// How many log segments are listed for deletion at a time, and how many are deleted concurrently.
const DELETE_BATCH: usize = 1000;
const DELETES_MAX: usize = 4;

impl Shipper<'_> {
    /// Deletes what is too old. Credentials or a lock that forbid this are no failure: all backups remain restorable.
    pub(super) async fn apply_retention(&self, old: &[Full], kept: &[Full]) -> Result<(), ShipError> {
        let is_disputed = self.shipping.known.borrow().is_retention_disputed;
        let obstacle = match is_disputed {
            true => Some("the members differ in --backup-every or --backup-keep".to_owned()),
            false => match self.delete(old, kept).await {
                Ok(()) => None,
                Err(error) if error.is(Rejection::Forbidden) => Some(error.to_string()),
                Err(error) => return Err(error.into()),
            },
        };
        if let Some(reason) = obstacle.as_ref().filter(|_| self.shipping.known.borrow().shared.deletion_error.is_none())
        {
            tracing::info!(reason, "old backups stay in the bucket");
        }
        self.shipping.known.send_modify(|known| known.shared.deletion_error = obstacle);
        Ok(())
    }

    /// Deletes the old full backups, and the log before the oldest one that is kept.
    async fn delete(&self, old: &[Full], kept: &[Full]) -> Result<(), S3Error> {
        let bucket = &self.shipping.bucket;
        let Some(Full { run: Some(run), index, .. }) = kept.first() else { return Ok(()) };
        for full in old {
            bucket.s3.delete(&full.object.name).await?;
        }
        let mut previous = None;
        loop {
            let parts = bucket.parts_before(*run, *index, DELETE_BATCH).await?;
            // A server may acknowledge a deletion without carrying it out.
            let first = parts.first().map(|part| part.object.name.clone());
            let is_last = parts.len() < DELETE_BATCH || first == previous;
            let delete = |part: Part| async move { bucket.s3.delete(&part.object.name).await };
            stream::iter(parts).map(Ok).try_for_each_concurrent(DELETES_MAX, delete).await?;
            if is_last {
                return Ok(());
            }
            previous = first;
        }
    }
}

/// How many of the oldest full backups have expired.
pub(super) fn expired(fulls: &[Full], schedule: &BackupSchedule, now_ms: i64) -> usize {
    too_old(&fulls.iter().map(|full| full.made_at_ms).collect::<Vec<_>>(), schedule, now_ms)
}

/// Retention keeps the number of backups in the schedule, and also the time that this number covers: restores,
/// upgrades, repairs and gaps cause extra backups, which must not make another one expire early.
fn too_old(times_ms: &[i64], schedule: &BackupSchedule, now_ms: i64) -> usize {
    let last_before = |intervals: usize| {
        let age = schedule.interval.saturating_mul(u32::try_from(intervals).unwrap_or(u32::MAX));
        let since_ms = now_ms.saturating_sub(i64::try_from(age.as_millis()).unwrap_or(i64::MAX));
        times_ms.iter().rposition(|time_ms| *time_ms <= since_ms)
    };
    let replaced = last_before(schedule.kept - 1).unwrap_or(0);
    let aged = last_before(schedule.kept).map_or(0, |last| last + 1);
    replaced.min(aged).min(times_ms.len().saturating_sub(schedule.kept))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn retention_keeps_both_the_number_and_the_time() {
        let schedule = BackupSchedule::every(Duration::from_secs(10)).kept(3);
        let too_old = |seconds: &[i64], now: i64| {
            too_old(&seconds.iter().map(|second| second * 1000).collect::<Vec<_>>(), &schedule, now * 1000)
        };
        assert_eq!(too_old(&[], 30), 0);
        assert_eq!(too_old(&[0, 10, 20, 30], 30), 1);
        assert_eq!(too_old(&[0, 10, 20, 27, 28, 29, 30], 30), 1, "extra backups");
        assert_eq!(too_old(&[0, 2, 12, 22], 22), 0, "an extra backup has shifted the schedule");
        assert_eq!(super::too_old(&[0, 2000], &schedule.clone().kept(1), 3000), 0, "the only scheduled backup");
        assert_eq!(too_old(&[0, 10, 20, 30], 9999), 1, "a clock that is far ahead");
        assert_eq!(too_old(&[0, 9999, 20, 30, 40, 50], 50), 3, "a backup by such a clock");
    }
}
