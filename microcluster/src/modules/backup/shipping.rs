//! Ships the backups of a cluster to a bucket: a full backup periodically, and the log every few seconds.
//!
//! The leader does the work in the background, and writes never wait for it. The next leader resumes from what the
//! bucket contains. The other members mirror the leader's status.
//!
//! The leader checks the owner of the prefix every minute, the full backups every five minutes, the newest log every
//! hour, and the whole log after each full backup. It reads an unlisted upload before it counts it as lost, because
//! listings can lag. It deletes nothing while the members disagree about retention, and uploads nothing while it has a
//! new key that another member lacks.
//!
//! A restore, a repair, a schema migration and an SQLite upgrade each trigger a full backup. These do not make older
//! ones expire early: each is kept for at least `--backup-keep` times `--backup-every`. The time between a restore and
//! its backup is reported as a gap only if it exceeds a minute.

mod displaced_writes;
mod flush;
mod fragments;
mod full_backup;
mod ledger;
mod log;
mod ownership_check;
mod prefix_takeover;
mod retention;
mod settings_check;
mod status;
mod survey;

use std::io;
use std::time::Duration;

use microcluster_client::{Backoff, Timestamp};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::bucket::{BackupBucket, BucketError, Run};
use super::create::CreateError;
use crate::config::BackupSchedule;
use crate::db;
use crate::db::AsInternal;
use crate::modules::backup::s3::S3Error;
use crate::node::Node;
use crate::state::State;
use crate::tasks::TaskLost;
use displaced_writes::Comparisons;
use status::{ShippingState, Work};

/// A cluster without writes records that in the bucket after this time.
const IDLE_INTERVAL: Duration = Duration::from_mins(1);
const RETRY_DELAY: Duration = Duration::from_secs(1);
const BACKOFF: Backoff = Backoff::new(RETRY_DELAY, Duration::from_secs(30));
/// The leader checks the owner of the prefix once per this many log intervals, and at least once a minute.
const LOG_INTERVALS_PER_CHECK: u32 = 12;

/// The backups of this cluster in a bucket.
#[derive(Debug)]
pub(crate) struct Shipping {
    bucket: BackupBucket,
    schedule: BackupSchedule,
    known: watch::Sender<ShippingState>,
    /// Counts the requests to ship immediately. Each attempt records the count that it has seen.
    requests: watch::Sender<u64>,
}

/// The leader's work on one run.
struct Shipper<'a> {
    shipping: &'a Shipping,
    state: &'a State,
    node: &'a Node,
    run: Run,
    /// For a new run: the end of the previous run, and how long the gap may be without being reported.
    gap: Option<(Timestamp, Duration)>,
    /// Cancelled once the run has a full backup. Its log is useless until then.
    has_full: CancellationToken,
    /// Cancelled when the run cannot continue.
    ended: CancellationToken,
}

/// Why the bucket did not receive what is due.
#[derive(Debug, thiserror::Error)]
enum ShipError {
    #[error(
        "{address} has the backups of another cluster; give this cluster another prefix, or run \
         `microctl backup take-over` if that cluster is gone"
    )]
    OtherCluster { address: String },
    #[error(
        "{address} has the backups of another incarnation of this cluster, which was copied, recovered or rolled \
         back; give a test copy another prefix, or run `microctl backup take-over` if this cluster replaces the other"
    )]
    OtherIncarnation { address: String },
    /// One of the two above, if a takeover would hide writes.
    #[error(
        "{address} has the backups of another {owner}; give a test copy or an unrelated cluster another prefix. If \
         this cluster replaces the other, note that {advice}"
    )]
    Ahead { address: String, owner: &'static str, advice: String },
    #[error(
        "{address} is encrypted with another key than this member's; a new key takes effect once all members run \
         with it, or after `microctl backup take-over`{hint}"
    )]
    OtherKey { address: String, hint: &'static str },
    #[error("{address} is a single backup; pass a prefix such as s3://BUCKET/production")]
    OneFile { address: String },
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error(transparent)]
    S3(#[from] S3Error),
    #[error("cannot use the database")]
    Database(#[from] db::Error),
    #[error(transparent)]
    Take(CreateError),
    #[error("cannot compress the log")]
    Compress(#[from] io::Error),
    #[error(transparent)]
    Lost(#[from] TaskLost),
}

impl Shipping {
    pub fn new(bucket: BackupBucket, schedule: BackupSchedule) -> Shipping {
        let (known, requests) = (watch::Sender::default(), watch::Sender::default());
        Shipping { bucket: bucket.failing_fast(), schedule, known, requests }
    }

    /// Ships while this member is the leader, and mirrors the leader's status otherwise. Never returns.
    pub async fn ship_log(&self, state: &State, node: &Node) {
        let mut statuses = node.system_db.status_watch();
        loop {
            let status = statuses.borrow_and_update().clone();
            let work =
                async { if status.is_leader() { self.lead(state, node).await } else { self.follow(node).await } };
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
        // From the start, because the entries that the previous leader did not ship are the oldest that are needed.
        let hold = node.system_db.internal().hold_log();
        self.known.send_modify(|known| known.is_mirror = false);
        // The result decides whether retention may delete.
        self.compare_members(node).await;
        let ship = async {
            let (mut backoff, mut requests) = (BACKOFF, self.requests.subscribe());
            let mut comparisons = Comparisons::default();
            loop {
                let request = *requests.borrow_and_update();
                self.known.send_modify(ShippingState::start_run);
                match self.start_run(state, node, &mut comparisons).await {
                    Ok((shipper, expectation, shipped)) => {
                        tokio::join!(shipper.ship_log(shipped, &hold), shipper.upload_full_backups(expectation));
                        backoff.reset();
                    }
                    Err(error) => {
                        self.note(Work::Log, request, Some(&error));
                        tokio::select! {
                            () = sleep_unless_requested(backoff.next_delay(), &mut requests) => {}
                            () = comparisons.outdated(node) => {}
                        }
                    }
                }
            }
        };
        tokio::join!(ship, self.monitor_settings(node));
    }

    fn check_interval(&self) -> Duration {
        (self.schedule.log_interval * LOG_INTERVALS_PER_CHECK).min(Duration::from_mins(1))
    }

    /// Interrupts the waits of the leader, so that it ships immediately. Returns the number of this request.
    fn request(&self) -> u64 {
        let mut request = 0;
        self.requests.send_modify(|count| {
            *count += 1;
            request = *count;
        });
        request
    }
}

async fn sleep_unless_requested(duration: Duration, requests: &mut watch::Receiver<u64>) {
    drop(tokio::time::timeout(duration, requests.changed()).await);
}
