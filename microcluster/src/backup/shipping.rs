//! Sends the backups of a cluster to a bucket: a full backup from time to time, and the log every few seconds.
//!
//! The leader does the work, beside its writes and never in their way. The bucket is its only memory, so the next
//! leader goes on from what the bucket has. The other members repeat the status of the leader.

mod full;
mod log;
mod takeover;

use std::io;
use std::time::Duration;

use microcluster_client::{BackupGap, BucketStatus, Timestamp};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::bucket::{BackupBucket, BucketError, Run, timestamp};
use super::take::TakeError;
use crate::cluster::Node;
use crate::config::BackupSchedule;
use crate::db::{self, Status};
use crate::error::Chain;
use crate::metrics::{Metrics, number};
use crate::s3::S3Error;
use crate::state::State;
use crate::tasks::TaskLost;

/// How often a member asks the leader for the status, and how long it waits for the answer.
const ASK_INTERVAL: Duration = Duration::from_secs(5);
/// A cluster without writes says so in the bucket after this time.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// The log is late if its next part is overdue by this time.
const LATE_AFTER: Duration = Duration::from_secs(60);
/// The first and the longest pause after a failure that a quick retry can mend.
const RETRY_PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// The backups of this cluster in a bucket.
#[derive(Debug)]
pub(crate) struct Shipping {
    bucket: BackupBucket,
    schedule: BackupSchedule,
    known: Mutex<Known>,
}

/// What this member knows of the bucket.
#[derive(Debug, Default)]
struct Known {
    newest_full: Option<Timestamp>,
    restorable_until: Option<Timestamp>,
    gap: Option<BackupGap>,
    /// Why the last attempt of each of the [`Work`]s has failed.
    errors: [Option<String>; 2],
}

#[derive(Clone, Copy, Debug)]
enum Work {
    Log,
    Full,
}

/// The work of the leader on one run.
struct Shipper<'a> {
    shipping: &'a Shipping,
    state: &'a State,
    node: &'a Node,
    run: Run,
    /// For a new run: the last moment of the run before, and how long the gap may be without a report.
    gap: Option<(Timestamp, Duration)>,
    /// Cancelled when the run has a full backup. Its log is of no use before that.
    has_full: CancellationToken,
    /// Cancelled when the log of the run cannot go on.
    ended: CancellationToken,
}

/// Why the bucket has not got what is due.
#[derive(Debug, thiserror::Error)]
enum ShipError {
    #[error("{address} has the backups of another cluster; give this cluster another prefix")]
    OtherCluster { address: String },
    #[error("{address} names one backup; give a prefix such as s3://BUCKET/production")]
    OneFile { address: String },
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error(transparent)]
    S3(#[from] S3Error),
    #[error("cannot use the database")]
    Database(#[from] db::Error),
    #[error(transparent)]
    Take(TakeError),
    #[error("cannot compress the log")]
    Compress(#[from] io::Error),
    #[error(transparent)]
    Lost(#[from] TaskLost),
}

impl Shipping {
    pub fn new(bucket: BackupBucket, schedule: BackupSchedule) -> Shipping {
        Shipping { bucket, schedule, known: Mutex::default() }
    }

    pub fn status(&self, now: Timestamp) -> BucketStatus {
        let known = self.known.lock();
        let age_max = IDLE_INTERVAL.max(self.schedule.log_interval) + LATE_AFTER;
        let late = known.restorable_until.filter(|until| now.since(*until).is_some_and(|age| age > age_max));
        let mut status = BucketStatus::default();
        status.address = self.bucket.to_string();
        (status.newest_full, status.restorable_until) = (known.newest_full, known.restorable_until);
        status.gap = known.gap.clone();
        let error = known.errors.iter().flatten().next().cloned();
        status.error = error.or_else(|| late.map(|until| format!("the bucket has nothing after {until}")));
        status
    }

    pub fn measure(&self, now: Timestamp, into: &Metrics) {
        let status = self.status(now);
        let help = "1 if the backups to the bucket fail, or the log in the bucket is late";
        into.gauge("microcluster_bucket_failed", help).set(number(status.error.is_some().into()));
        let times = [
            ("restorable", "The last moment that can be restored from the bucket", status.restorable_until),
            ("full", "When the newest full backup in the bucket was made", status.newest_full),
            ("gap", "When the last gap in the log of the bucket ended", status.gap.map(|gap| gap.until)),
        ];
        for (name, help, time) in times {
            let help = format!("{help}, in seconds since 1970; 0 if there is none");
            let seconds = time.map_or(0, Timestamp::unix_seconds).unsigned_abs();
            into.gauge(&format!("microcluster_bucket_{name}_timestamp_seconds"), &help).set(number(seconds));
        }
    }

    /// Does the work while this member leads, and follows the status of the leader otherwise. Never returns.
    pub(super) async fn keep(&self, state: &State, node: &Node) {
        let mut statuses = node.db.status_watch();
        loop {
            let status = statuses.borrow_and_update().clone();
            let work = async {
                if status.is_leader() { self.lead(state, node).await } else { self.follow(node, &status).await }
            };
            let changed = async {
                // The sender lives as long as the database.
                if statuses.wait_for(|now| (now.leader, now.term) != (status.leader, status.term)).await.is_err() {
                    std::future::pending::<()>().await;
                }
            };
            tokio::select! {
                () = work => {}
                () = changed => {}
            }
        }
    }

    async fn lead(&self, state: &State, node: &Node) {
        // From the start, because the entries that the last leader has not sent are the oldest that are needed.
        let hold = node.db.hold_log();
        let mut pause = RETRY_PAUSES.0;
        loop {
            match self.take_over(state, node).await {
                Ok((shipper, shipped)) => {
                    tokio::join!(shipper.ship_log(shipped, &hold), shipper.keep_fulls());
                    pause = RETRY_PAUSES.0;
                }
                Err(error) => {
                    self.note(Work::Log, Some(&error));
                    tokio::time::sleep(pause).await;
                    pause = (pause * 2).min(RETRY_PAUSES.1);
                }
            }
        }
    }

    async fn follow(&self, node: &Node, status: &Status) {
        let Some(leader) = node.leader_client(status) else { return std::future::pending().await };
        loop {
            // Without an answer the last status stays, until it counts as late.
            if let Ok(report) = leader.timeout(ASK_INTERVAL).daemon_report().await {
                let mut known = self.known.lock();
                match report.bucket {
                    Some(BucketStatus { newest_full, restorable_until, gap, error, .. }) => {
                        let gap = gap.or(known.gap.take());
                        *known = Known { newest_full, restorable_until, gap, errors: [error, None] };
                    }
                    None => {
                        let name = report.status.name;
                        let error = format!("the leader {name} has no --backup-to; start all members with it");
                        known.errors = [Some(error), None];
                    }
                }
            }
            tokio::time::sleep(ASK_INTERVAL).await;
        }
    }

    /// Records the outcome of an attempt, and logs the beginning and the end of a series of failures.
    fn note(&self, work: Work, error: Option<&ShipError>) {
        let reason = error.map(|error| Chain(error).to_string());
        let before = std::mem::replace(&mut self.known.lock().errors[work as usize], reason.clone());
        match (before, reason) {
            (None, Some(error)) => tracing::error!(bucket = %self.bucket, ?work, error, "the backups to S3 fail"),
            (Some(_), Some(error)) => tracing::debug!(?work, error, "the backups to S3 still fail"),
            (Some(_), None) => tracing::info!(bucket = %self.bucket, ?work, "the backups to S3 work again"),
            (None, None) => {}
        }
    }

    fn note_restorable(&self, until_ms: i64) {
        self.known.lock().restorable_until = Some(timestamp(until_ms / 1000 * 1000));
    }
}

/// Runs the backups to a bucket, if the daemon has one. Never returns.
pub(super) async fn ship(state: &State, node: &Node) {
    match state.shared::<Shipping>() {
        Some(shipping) => shipping.keep(state, node).await,
        None => std::future::pending().await,
    }
}
