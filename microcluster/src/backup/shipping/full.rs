//! Sends a full backup to the bucket when one is due, and deletes what is too old.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use microcluster_client::{BackupGap, EventKind};

use super::{RETRY_PAUSES, ShipError, Shipper, Work};
use crate::backup::bucket::{Full, timestamp};
use crate::backup::take::{TakeError, kinds, take};
use crate::config::BackupSchedule;
use crate::db::{self, Consistency, level};

/// The longest time between two checks of what the bucket has.
const PAUSE_MAX: Duration = Duration::from_secs(3600);
/// The longest pause after a failure. Each attempt can copy the whole database.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(600);
/// A backup that is further in the future comes from a wrong clock, and does not count.
const AHEAD_MAX_MS: i64 = 3_600_000;
/// How many objects are deleted at the same time.
const DELETES_MAX: usize = 4;

impl Shipper<'_> {
    /// Makes the full backups of the run until it ends. An upload is finished first, so that a bucket that is slower
    /// than the writes still gets full backups.
    pub(super) async fn keep_fulls(&self) {
        let mut retry_pause = RETRY_PAUSES.0;
        loop {
            let level = self.level().await.ok();
            let made = self.make_due().await;
            self.shipping.note(Work::Full, made.as_ref().err());
            let pause = *made.as_ref().unwrap_or(&retry_pause);
            retry_pause = if made.is_ok() { RETRY_PAUSES.0 } else { (retry_pause * 2).min(RETRY_PAUSE_MAX) };
            tokio::select! {
                biased;
                () = self.ended.cancelled() => return,
                () = tokio::time::sleep(pause) => {}
                () = self.other_level(level), if made.is_ok() => {}
            }
        }
    }

    /// Makes a full backup if the run has none of the present level that is new enough, or if the bucket has
    /// lost a part of the log after it. Returns how long to wait.
    async fn make_due(&self) -> Result<Duration, ShipError> {
        let (db, schedule) = (&self.node.db, &self.shipping.schedule);
        // Also before a backup, because the bucket may be full. That backup matters more than a failed deletion.
        let fulls = self.shipping.bucket.fulls().await?;
        let deleted = self.delete_old(&fulls).await;
        let level = self.level().await?;
        let newest = fulls.iter().rfind(|full| full.run == Some(self.run));
        if let Some(newest) = newest {
            self.note_full(newest.made_at_ms);
        }
        let age_ms = newest.filter(|full| full.level == level).map(|full| db.now_ms() - full.made_at_ms);
        let age = age_ms.filter(|age| *age > -AHEAD_MAX_MS).map(|age| Duration::from_millis(age.max(0).unsigned_abs()));
        let missing_after = match newest {
            Some(newest) => self.shipping.bucket.missing_after(newest).await?,
            None => None,
        };
        let left = age.and_then(|age| schedule.interval.checked_sub(age)).filter(|left| !left.is_zero());
        if let (Some(left), None) = (left, missing_after) {
            return deleted.map(|()| left.min(PAUSE_MAX));
        }
        self.make().await?;
        if let Some(since) = missing_after {
            tracing::warn!(%since, "the bucket has lost a part of the log; a full backup has ended the gap");
            let mut known = self.shipping.known.lock();
            known.gap = known.newest_full.map(|until| BackupGap::new(since, until));
        }
        // The next call finds the backup in the bucket, and deletes the oldest one.
        Ok(RETRY_PAUSES.0)
    }

    async fn make(&self) -> Result<(), ShipError> {
        let taken = take(self.state, self.node, false).await.map_err(|error| match error {
            TakeError::NoQuorum(error) => ShipError::Database(error),
            error => ShipError::Take(error),
        })?;
        let (name, made_at) = (Full::name(self.run, &taken.description), taken.description.made_at);
        let (pieces, written) = taken.pieces();
        // An error of the writer is also the last of its pieces.
        let (uploaded, _) = tokio::join!(self.shipping.bucket.upload(&name, pieces), written);
        uploaded?;
        tracing::info!(object = self.shipping.bucket.s3.address.url(&name), "made a backup");
        self.note_full((made_at.unix_seconds() + 1) * 1000);
        self.node.tell_of(EventKind::Backup, &made_at.to_string()).await;
        Ok(())
    }

    async fn level(&self) -> Result<u64, db::Error> {
        Ok(Full::level_of(&kinds(&self.node.db.read(Consistency::Local, level).await?)))
    }

    /// Returns when the cluster has another level. The watch alone is not enough: it also fires for other changes of
    /// the schema.
    async fn other_level(&self, known: Option<u64>) {
        let mut changes = self.node.db.watch(["core_schema"]);
        while self.level().await.ok() == known {
            if changes.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Records the newest full backup of the run. The first one ends the gap before the run.
    fn note_full(&self, made_at_ms: i64) {
        let (mut known, made_at) = (self.shipping.known.lock(), timestamp(made_at_ms));
        known.newest_full = Some(made_at);
        if !self.has_full.is_cancelled() {
            known.restorable_until = Some(made_at);
            let gap = self.gap.filter(|(since, usual)| made_at.since(*since).is_some_and(|length| length > *usual));
            known.gap = gap.map(|(since, _)| BackupGap::new(since, made_at)).or(known.gap.take());
            self.has_full.cancel();
        }
    }

    /// Deletes the full backups that are too old, and the log before the oldest one that stays.
    async fn delete_old(&self, fulls: &[Full]) -> Result<(), ShipError> {
        let bucket = &self.shipping.bucket;
        let fulls = &fulls[..fulls.partition_point(|full| full.run <= Some(self.run))];
        let times: Vec<i64> = fulls.iter().map(|full| full.made_at_ms).collect();
        let (old, kept) = fulls.split_at(too_old(&times, &self.shipping.schedule, self.node.db.now_ms()));
        let Some(Full { run: Some(run), index, .. }) = kept.first() else { return Ok(()) };
        for full in old {
            bucket.s3.delete(&full.object.name).await?;
        }
        let parts = stream::iter(bucket.parts_before(*run, *index).await?).map(Ok);
        let deleted =
            parts.try_for_each_concurrent(DELETES_MAX, |part| async move { bucket.s3.delete(&part.object.name).await });
        Ok(deleted.await?)
    }
}

/// How many of the oldest full backups can go. The number in the schedule stays, and so does the time that this number
/// covers: restores, upgrades and gaps cause further backups, which must not shorten that time.
fn too_old(times_ms: &[i64], schedule: &BackupSchedule, now_ms: i64) -> usize {
    let covered = schedule.interval.saturating_mul(u32::try_from(schedule.kept - 1).unwrap_or(u32::MAX));
    let since_ms = now_ms.saturating_sub(i64::try_from(covered.as_millis()).unwrap_or(i64::MAX));
    let replaced = times_ms.iter().rposition(|time_ms| *time_ms <= since_ms).unwrap_or(0);
    replaced.min(times_ms.len().saturating_sub(schedule.kept))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_the_number_and_the_time_of_backups_stay() {
        let schedule = BackupSchedule::every(Duration::from_secs(10)).kept(3);
        let too_old = |seconds: &[i64], now: i64| {
            too_old(&seconds.iter().map(|second| second * 1000).collect::<Vec<_>>(), &schedule, now * 1000)
        };
        assert_eq!(too_old(&[], 30), 0);
        assert_eq!(too_old(&[0, 10, 20, 30], 30), 1);
        assert_eq!(too_old(&[0, 10, 20, 27, 28, 29, 30], 30), 1, "further backups");
        assert_eq!(too_old(&[0, 10, 20, 30], 9999), 1, "a clock that is far ahead");
        assert_eq!(too_old(&[0, 9999, 20, 30, 40, 50], 50), 3, "a backup by such a clock");
    }
}
