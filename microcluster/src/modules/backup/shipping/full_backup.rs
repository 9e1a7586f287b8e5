//! Uploads a full backup when one is due.

use std::time::Duration;

use microcluster_client::{Backoff, BackupGap, BackupRange, EventKind, Timestamp};

use super::ownership_check::Expectation;
use super::retention::expired;
use super::status::Work;
use super::{RETRY_DELAY, ShipError, Shipper, sleep_unless_requested};
use crate::db::{self, AsInternal, Consistency, level};
use crate::modules::backup::HashOn;
use crate::modules::backup::bucket::{Full, timestamp};
use crate::modules::backup::create::{CreateError, check_source, take};
use crate::modules::feeds::events::Events;
use crate::repair::divergence_check;

/// The longest time between two listings of the log.
const AUDIT_INTERVAL: Duration = Duration::from_hours(1);
/// The maximum is long, because each attempt can copy the whole database.
const BACKOFF: Backoff = Backoff::new(RETRY_DELAY, Duration::from_mins(10));
/// A backup that is dated further in the future comes from a wrong clock, and does not count.
const AHEAD_MAX_MS: i64 = 3_600_000;

/// What the newest full backup must have for the log after it to be replayed.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Basis {
    level: u64,
    /// The index of the last repair; 0 while this member's own rows are still in doubt.
    repaired_at: u64,
}

impl Shipper<'_> {
    /// Makes the full backups of the run until it ends. A running upload finishes first, so that a bucket that is
    /// slower than the writes still receives full backups.
    pub(super) async fn upload_full_backups(&self, mut expectation: Expectation) {
        let (mut backoff, mut requests) = (BACKOFF, self.shipping.requests.subscribe());
        loop {
            let (basis, request) = (self.basis().await.ok(), *requests.borrow_and_update());
            let made = self.make_due(&mut expectation).await;
            self.save(&mut expectation).await;
            self.shipping.note(Work::Full, request, made.as_ref().err());
            let wait = made.as_ref().ok().copied();
            tokio::select! {
                biased;
                () = self.ended.cancelled() => return,
                () = sleep_unless_requested(backoff.next_delay(), &mut requests), if wait.is_none() => {}
                () = tokio::time::sleep(wait.unwrap_or_default()), if wait.is_some() => {}
                () = self.other_basis(basis), if wait.is_some() => {}
                () = self.tampered(&expectation), if wait.is_some() => {}
            }
            if wait.is_some() {
                backoff.reset();
            }
        }
    }

    /// Makes a full backup if the run has no recent one with the current [`Basis`], or if the log after it has a gap.
    /// Returns how long to wait.
    async fn make_due(&self, expectation: &mut Expectation) -> Result<Duration, ShipError> {
        let (db, schedule) = (&self.node.system_db, &self.shipping.schedule);
        let Some(listed) = self.own_fulls(expectation).await? else { return Ok(Duration::ZERO) };
        expectation.examined.update(&self.shipping.bucket, &listed).await?;
        let (mut fragments, fulls): (Vec<Full>, Vec<Full>) =
            listed.into_iter().partition(|full| expectation.examined.is_fragment(full));
        self.check_fulls(expectation, &fulls, &fragments);
        // Retention deletes only what precedes a backup that is known to be complete.
        let complete = fulls.iter().rposition(|full| expectation.examined.is_complete(full));
        fragments.retain(|fragment| complete.is_some_and(|complete| fragment.object < fulls[complete].object));
        let now_ms = db.internal().now_ms();
        let deletable = expired(&fulls, schedule, now_ms).min(expectation.ledger.unheld(&fulls, now_ms));
        let (old, kept) = fulls.split_at(deletable.min(complete.unwrap_or(0)));
        expectation.ledger.fulls = kept.iter().map(|full| full.object.name.clone()).collect();
        self.save(expectation).await;
        // Also before a backup, because the bucket may be full. That backup matters more than a failed deletion.
        let deleted = self.apply_retention(&[&fragments[..], old].concat(), kept).await;
        let Basis { level, repaired_at } = self.basis().await?;
        let newest = complete.map(|complete| &fulls[complete]);
        let newest = newest.filter(|full| full.run == Some(self.run) && full.index >= repaired_at);
        match newest {
            Some(newest) => self.note_full(newest.made_at_ms),
            // A flush has to wait for the next one.
            None => self.shipping.known.send_modify(|known| known.has_full = false),
        }
        let age_ms = newest.filter(|full| full.level == level).map(|full| db.internal().now_ms() - full.made_at_ms);
        let age = age_ms.filter(|age| *age > -AHEAD_MAX_MS).map(|age| Duration::from_millis(age.max(0).unsigned_abs()));
        let gap_since = self.check_log(expectation, kept).await?;
        let left = age.and_then(|age| schedule.interval.checked_sub(age)).filter(|left| !left.is_zero());
        if let (Some(left), None) = (left, gap_since) {
            return deleted.map(|()| left.min(AUDIT_INTERVAL));
        }
        // The listings above can take a while, and the backup starts by rewriting the owner record.
        if !expectation.accepts(self.shipping.bucket.owner().await?.as_ref()) {
            return Ok(RETRY_DELAY);
        }
        self.make(expectation).await?;
        if let Some(since) = gap_since {
            tracing::warn!(%since, "the bucket has lost a log segment; a full backup has ended the gap");
            let gap = |until| BackupGap::new(since, until);
            self.shipping.known.send_modify(|known| known.shared.gap = known.shared.newest_full.map(gap));
        }
        // The next call finds the backup in the bucket, and deletes the oldest one.
        Ok(RETRY_DELAY)
    }

    async fn make(&self, expectation: &mut Expectation) -> Result<(), ShipError> {
        let bucket = &self.shipping.bucket;
        // The record must be at least as young as the backups, or a lifecycle rule would expire it first.
        bucket.renew_owner(&expectation.owner).await?;
        check_source(self.node).await.map_err(ShipError::Take)?;
        let taken = take(self.state, self.node, false).await.map_err(|error| match error {
            CreateError::NoQuorum(error) => ShipError::Database(error),
            error => ShipError::Take(error),
        })?;
        let description = &taken.description;
        let (name, made_at, bytes) =
            (Full::name(self.run, description), description.made_at, description.database_bytes);
        let (chunks, written) = taken.chunks(HashOn::Caller);
        // An error of the writer is also the last item of the stream.
        let (uploaded, _) = tokio::join!(bucket.upload(&name, bytes, chunks), written);
        expectation.examined.add_upload(uploaded?);
        tracing::info!(object = bucket.s3.address.url(&name), "made a backup");
        expectation.ledger.fulls.push(name);
        self.note_full((made_at.unix_seconds() + 1) * 1000);
        Events::on(self.node).record(EventKind::Backup, &made_at.to_string()).await;
        Ok(())
    }

    async fn basis(&self) -> Result<Basis, db::Error> {
        let db = &self.node.system_db;
        let level = Full::level_of(&db.read(Consistency::Local, level).await?.all_kinds().collect());
        let repaired_at = divergence_check::repaired_at(db).await?;
        Ok(Basis { level, repaired_at: if db.internal().divergence().is_known() { 0 } else { repaired_at } })
    }

    /// Returns after a repair, or when the level of the cluster changes.
    async fn other_basis(&self, known: Option<Basis>) {
        let mut changes = self.node.system_db.watch_rows(["core_schema", "core_cluster_settings"]);
        let mut divergence = self.node.system_db.internal().divergence().subscribe();
        while self.basis().await.ok() == known {
            let is_open = tokio::select! {
                changed = changes.changed() => changed.is_ok(),
                changed = divergence.changed() => changed.is_ok(),
            };
            if !is_open {
                return std::future::pending().await;
            }
        }
    }

    /// Records the newest full backup of the run. The first one ends the gap before the run.
    fn note_full(&self, made_at_ms: i64) {
        let (made_at, is_first) = (timestamp(made_at_ms), !self.has_full.is_cancelled());
        self.shipping.known.send_modify(|known| {
            (known.shared.newest_full, known.has_full) = (Some(made_at), true);
            if is_first {
                known.shared.restorable_until = Some(made_at);
                let gap = self.gap.and_then(|(since, usual)| reported_gap(since, made_at, usual, &known.shared.ranges));
                known.shared.gap = gap.or(known.shared.gap.take());
            }
        });
        self.has_full.cancel();
    }
}

/// The gap between two runs, unless it is as short as `usual`.
///
/// If the bucket can restore a time after `since`, a clock that was behind has dated the end of the earlier run. The
/// length of the gap is then unknown, and it starts at that time.
fn reported_gap(since: Timestamp, until: Timestamp, usual: Duration, ranges: &[BackupRange]) -> Option<BackupGap> {
    match ranges.iter().map(|range| range.until).filter(|end| since < *end && *end <= until).max() {
        Some(end) => usual.is_zero().then(|| BackupGap::new(end, until)),
        None => until.since(since).is_some_and(|length| length > usual).then(|| BackupGap::new(since, until)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_contains_no_time_that_can_be_restored() {
        let at = |seconds| Timestamp::from_unix_seconds(seconds).unwrap();
        for (since, usual, ends, start, case) in [
            (990, 60, &[990][..], None, "a restore"),
            (900, 60, &[900], Some(900), "a slow backup after it"),
            (990, 0, &[990], Some(990), "a failover"),
            (100, 60, &[100, 900], None, "a restore while the clock was behind"),
            (100, 0, &[100, 900], Some(900), "a failover while the clock was behind"),
            (900, 60, &[900, 8_000], Some(900), "a clock that was ahead earlier"),
        ] {
            let ranges: Vec<_> = ends.iter().map(|end| BackupRange::new(at(end - 10), at(*end), 1)).collect();
            let gap = reported_gap(at(since), at(1_000), Duration::from_secs(usual), &ranges);
            assert_eq!(gap, start.map(|start| BackupGap::new(at(start), at(1_000))), "{case}");
        }
    }
}
