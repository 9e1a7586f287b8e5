//! Checks that the prefix still belongs to this leader, and still has the objects that the cluster wrote.

use microcluster_client::{BackupIncident, BackupRange, Timestamp};

use super::fragments::Examined;
use super::ledger::Ledger;
use super::retention::expired;
use super::{ShipError, Shipper, Shipping, sleep_unless_requested};
use crate::db::AsInternal;
use crate::modules::backup::bucket::{BucketOwner, Coverage, Full, timestamp};
use crate::modules::backup::cluster_identity::{ClusterIdentity, random_id};
use crate::modules::backup::s3::Object;

/// The leader lists the full backups once per this many checks of the owner.
const CHECKS_PER_LISTING: u32 = 5;
/// The status has at most this many recoverable ranges, the newest ones.
const RANGES_MAX: usize = 100;
/// The ways in which an object is lost, with the next step.
const MISSING: &str = "missing; check the lifecycle rules of the bucket, and who may delete from it";
const TRUNCATED: &str = "incomplete; check the S3 server for crashes and failing disks";

/// What the leader expects the prefix to contain.
pub(super) struct Expectation {
    identity: ClusterIdentity,
    pub owner: BucketOwner,
    pub ledger: Ledger,
    pub examined: Examined,
    /// The ledger as the database has it.
    saved: Ledger,
    /// The full backups whose log was listed last; `None` before the first listing.
    scanned: Option<Vec<String>>,
}

impl Expectation {
    pub fn new(identity: ClusterIdentity, owner: BucketOwner, ledger: Ledger) -> Expectation {
        Expectation { identity, owner, saved: ledger.clone(), ledger, examined: Examined::default(), scanned: None }
    }

    /// Whether this leader, or an earlier one of its cluster, wrote this owner record.
    pub fn accepts(&self, stored: Option<&BucketOwner>) -> bool {
        stored.is_some_and(|stored| {
            stored.is(&self.identity)
                && stored.claim == self.owner.claim
                && self.ledger.knows_writer(stored.writer.as_ref())
        })
    }
}

impl Shipping {
    pub(super) fn show_incidents(&self, ledger: &Ledger) {
        self.known.send_modify(|known| {
            known.shared.loss.clone_from(&ledger.loss);
            known.shared.foreign_writer.clone_from(&ledger.foreign_writer);
        });
    }
}

impl Shipper<'_> {
    /// Lists the full backups after checking that this leader is the only writer. Ends the run and returns `None` if
    /// it is not.
    pub(super) async fn own_fulls(&self, expectation: &mut Expectation) -> Result<Option<Vec<Full>>, ShipError> {
        let bucket = &self.shipping.bucket;
        let mut stored = bucket.owner().await?;
        if stored.is_none() {
            tracing::warn!(%bucket, "the owner record has expired or was deleted; writing it again");
            bucket.create_owner(&expectation.owner).await?;
            stored = bucket.owner().await?;
        }
        let stored = stored.unwrap_or_default();
        let fulls = bucket.fulls().await?;
        let newest = fulls.last().and_then(|full| full.run).unwrap_or(self.run).max(self.run);
        if expectation.accepts(Some(&stored)) && newest == self.run {
            return Ok(Some(fulls));
        }

        // A successor of this leader would look the same, but the cluster would know it.
        self.node.system_db.linearize().await?;
        let current = Ledger::load(self.node, bucket, &expectation.identity).await?;
        let is_known_writer = current.knows_writer(stored.writer.as_ref());
        if !stored.is(&expectation.identity) || (stored.claim != expectation.owner.claim && !is_known_writer) {
            self.report_foreign_writer(expectation, "another cluster has taken over the prefix".to_owned()).await;
        } else if !is_known_writer || !current.knows_run(newest) {
            let since = fulls.iter().find(|full| full.run > Some(self.run)).map(|full| timestamp(full.made_at_ms));
            let since = since.map_or_else(|| "of the last minute".to_owned(), |since| format!("since {since}"));
            let message = format!(
                "a copy of this cluster has written to the prefix, so points in time {since} may have its data; stop \
                 the copy, or give it another prefix"
            );
            self.report_foreign_writer(expectation, message).await;
            // This leader still has its quorum, so it is the original. The new claim makes the copy stop.
            let first_run = newest.number.saturating_add(1);
            bucket
                .replace_owner(&BucketOwner { claim: Some(random_id()), first_run, ..expectation.owner.clone() })
                .await?;
        }
        self.ended.cancel();
        Ok(None)
    }

    /// Returns once the owner record or the list of full backups differs from what this leader expects.
    pub(super) async fn tampered(&self, expectation: &Expectation) {
        let bucket = &self.shipping.bucket;
        let mut requests = self.shipping.requests.subscribe();
        for check in 1_u32.. {
            sleep_unless_requested(self.shipping.check_interval(), &mut requests).await;
            // The log reports an outage.
            if bucket.owner().await.is_ok_and(|owner| !expectation.accepts(owner.as_ref())) {
                return;
            }
            if check % CHECKS_PER_LISTING == 0
                && let Ok(fulls) = bucket.fulls().await
            {
                let fulls = fulls.iter().filter(|full| !expectation.examined.is_fragment(full));
                let names: Vec<&String> = fulls.map(|full| &full.object.name).collect();
                if !names.ends_with(&expectation.ledger.fulls.iter().collect::<Vec<_>>()) {
                    return;
                }
            }
        }
    }

    /// Reports full backups that have disappeared, or have lost their end, before retention would delete them.
    pub(super) fn check_fulls(&self, expectation: &mut Expectation, listed: &[Full], fragments: &[Full]) {
        let is_listed = |name: &String| listed.iter().any(|full| full.object.name == *name);
        let absent = expectation.ledger.fulls.iter().filter(|name| !is_listed(name));
        let mut all = listed.to_vec();
        all.extend(absent.filter_map(|name| Full::parse(Object { name: name.clone(), bytes: 0 })));
        all.sort_by_key(|full| (full.run, full.index, full.made_at_ms));
        let kept = &all[expired(&all, &self.shipping.schedule, self.node.system_db.internal().now_ms())..];
        let lost: Vec<&Full> = kept.iter().filter(|full| !is_listed(&full.object.name)).collect();
        let what = match lost[..] {
            [] => return,
            [full] => format!("the full backup of {} is", timestamp(full.made_at_ms)),
            [first, .., last] => {
                let (first, last) = (timestamp(first.made_at_ms), timestamp(last.made_at_ms));
                format!("{} full backups from {first} to {last} are", lost.len())
            }
        };
        let is_truncated = |full: &&Full| fragments.iter().any(|fragment| fragment.object.name == full.object.name);
        self.report_loss(expectation, &what, if lost.iter().all(is_truncated) { TRUNCATED } else { MISSING });
    }

    /// Lists the log, reports newly missing segments, and updates the recoverable ranges. Lists only the log after the
    /// newest full backup unless the full backups have changed. Returns the start of a gap after that backup.
    pub(super) async fn check_log(
        &self,
        expectation: &mut Expectation,
        kept: &[Full],
    ) -> Result<Option<Timestamp>, ShipError> {
        let names: Vec<String> = kept.iter().map(|full| full.object.name.clone()).collect();
        let is_complete = expectation.scanned.as_ref() != Some(&names);
        let fulls = if is_complete { kept } else { &kept[kept.len().saturating_sub(1)..] };
        let Coverage { ranges, holes, is_clock_behind } = self.shipping.bucket.coverage(fulls).await?;
        if let Some((_, since)) = holes.iter().find(|(index, _)| !expectation.ledger.holes.contains(index)) {
            self.report_loss(expectation, &format!("a log segment after {since} is"), MISSING);
        }
        expectation.ledger.holes.retain(|index| !is_complete && !holes.contains_key(index));
        expectation.ledger.holes.extend(holes.keys());
        let newest = kept.last().filter(|full| full.run == Some(self.run));
        let gap = newest.and_then(|newest| holes.range(newest.index + 1..).next()).map(|(_, since)| *since);
        if is_complete {
            let ranges = ranges[ranges.len().saturating_sub(RANGES_MAX)..].iter();
            let ranges = ranges.map(|range| BackupRange::new(range.from, range.until, range.full_backups as u64));
            self.shipping.known.send_modify(|known| {
                known.shared.ranges = ranges.collect();
                known.is_last_range_growing = newest.is_some() && gap.is_none() && !is_clock_behind;
            });
            expectation.scanned = Some(names);
        }
        Ok(gap)
    }

    /// Commits the ledger if it has changed.
    pub(super) async fn save(&self, expectation: &mut Expectation) {
        self.shipping.show_incidents(&expectation.ledger);
        if expectation.ledger != expectation.saved && expectation.ledger.save(self.node, &self.shipping.bucket).await {
            expectation.saved = expectation.ledger.clone();
        }
    }

    fn report_loss(&self, expectation: &mut Expectation, what: &str, how: &str) {
        let message = format!("{what} {how}");
        tracing::error!(bucket = %self.shipping.bucket, detail = message, "backups have disappeared from S3");
        expectation.ledger.loss = Some(BackupIncident::new(self.now(), message));
    }

    async fn report_foreign_writer(&self, expectation: &mut Expectation, message: String) {
        tracing::error!(bucket = %self.shipping.bucket, detail = message, "another writer has used the S3 prefix");
        expectation.ledger.foreign_writer = Some(BackupIncident::new(self.now(), message));
        self.save(expectation).await;
    }

    fn now(&self) -> Timestamp {
        timestamp(self.node.system_db.internal().now_ms() / 1000 * 1000)
    }
}
