//! The background work whose file operations are searched. Each may fail, but must not report a false success.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::site::Site;
use crate::NodeId;
use crate::database::RestoreFile;
use crate::harness::script;
use crate::state::PinnedSnapshot;
use crate::state::disk::free_space::{HEADROOM_BYTES, RESERVE_BYTES};
use crate::support::internal_handle::AsInternal;
use crate::tests::restore::{restore_parameters, taken};

const LEADER: NodeId = 1;
const FOLLOWER: NodeId = 2;
const TIME_LIMIT: Duration = Duration::from_secs(5);
/// Longer than the pause between two attempts to reset the write-ahead log.
const CHECKPOINT_TIME: Duration = Duration::from_millis(1_500);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Activity {
    Checkpoint,
    Compaction,
    SendSnapshot,
    ReceiveSnapshot,
    Vacuum,
    Backup,
    StreamedBackup,
    Restore,
    Start,
    Shutdown,
}

pub(super) enum Prepared {
    Nothing,
    Views(Vec<PinnedSnapshot>),
    File(RestoreFile),
}

impl Activity {
    /// Runs what comes before the fault, and returns the member whose disk does the work.
    pub async fn prepare(self, site: &mut Site) -> (NodeId, Prepared) {
        let db = site.cluster.db(LEADER);
        match self {
            Activity::Checkpoint => {
                site.compact_everywhere().await;
                site.write(LEADER, 3).await;
                site.settle().await;
                // With a read in progress, a checkpoint is partial, and only the checkpoint thread syncs its pages.
                let pin = |(_, db): (_, crate::Database)| PinnedSnapshot::take(&db.inner.shared.readers).unwrap();
                return (FOLLOWER, Prepared::Views(site.running().into_iter().map(pin).collect()));
            }
            Activity::SendSnapshot | Activity::ReceiveSnapshot => {
                site.stop(FOLLOWER).await;
                site.write(LEADER, 2).await;
                assert!(site.compact(LEADER).await && site.compact(3).await);
                site.settle().await;
                // Its start is another activity.
                site.cluster.isolate(FOLLOWER);
                site.try_start(FOLLOWER).await;
            }
            Activity::Vacuum => {
                script(&db, "INSERT INTO other VALUES (zeroblob(40000)); DELETE FROM other").await.unwrap();
                site.settle().await;
            }
            Activity::Backup => {
                // Enough for a copy now, but not after the write-ahead log has grown. So the backup starts with it.
                let free = RESERVE_BYTES + HEADROOM_BYTES + site.cluster.db(FOLLOWER).inner.shared.budgets.wal_bytes;
                std::fs::write(site.cluster.dir(FOLLOWER).join("free-bytes"), free.to_string()).unwrap();
            }
            Activity::StreamedBackup => {
                site.compact_everywhere().await;
                site.write(LEADER, 2).await;
                site.settle().await;
                std::fs::write(site.cluster.dir(FOLLOWER).join("free-bytes"), (100 << 20).to_string()).unwrap();
            }
            Activity::Restore => {
                let file = taken(&site.cluster.db(FOLLOWER)).await;
                script(&db, "INSERT INTO other VALUES ('not in the backup')").await.unwrap();
                site.settle().await;
                return (FOLLOWER, Prepared::File(file));
            }
            Activity::Start => site.crash(FOLLOWER).await,
            Activity::Compaction | Activity::Shutdown => {}
        }
        (
            if matches!(self, Activity::SendSnapshot | Activity::Compaction) { LEADER } else { FOLLOWER },
            Prepared::Nothing,
        )
    }

    pub async fn run(self, site: &mut Site, subject: NodeId, prepared: Prepared) {
        match (self, prepared) {
            (Activity::Checkpoint, Prepared::Views(views)) => {
                // Passes half of the WAL's limit.
                let large = "INSERT INTO other VALUES (zeroblob(300000))";
                drop(timeout(TIME_LIMIT, site.cluster.db(LEADER).execute(large, ())).await);
                sleep(CHECKPOINT_TIME).await;
                drop(views);
                sleep(CHECKPOINT_TIME).await;
            }
            (Activity::Compaction, _) => {
                site.write(LEADER, 3).await;
                site.compact(subject).await;
            }
            (Activity::SendSnapshot | Activity::ReceiveSnapshot, _) => {
                site.cluster.heal();
                let goal = *site.cluster.db(LEADER).applied_index_watch().borrow();
                let mut applied = site.cluster.db(FOLLOWER).applied_index_watch();
                drop(timeout(TIME_LIMIT, applied.wait_for(|applied| *applied >= goal)).await);
            }
            (Activity::Vacuum, _) => drop(timeout(TIME_LIMIT, site.cluster.db(subject).internal().shrink()).await),
            (Activity::Backup | Activity::StreamedBackup, _) => {
                let file = tempfile::NamedTempFile::new().unwrap();
                if let Ok((mut copy, ())) = site.cluster.db(subject).internal().copy(|_| Ok(())).await
                    && let Ok(bytes) = std::io::copy(&mut copy, &mut file.as_file())
                {
                    assert_eq!(bytes, copy.bytes);
                    site.check_file(&rusqlite::Connection::open(file.path()).unwrap());
                }
            }
            (Activity::Restore, Prepared::File(file)) => {
                let db = site.cluster.db(subject);
                let restored =
                    timeout(TIME_LIMIT, db.internal().restore(file, restore_parameters(Vec::new()), |_| ())).await;
                let count = "SELECT count(*) FROM other";
                let count = db.query_row(crate::Consistency::Linearizable, count, (), |row| row.get::<_, i64>(0));
                if let (Ok(Ok(_)), Ok(Ok(count))) = (restored, timeout(TIME_LIMIT, count).await) {
                    assert_eq!(count, Some(0), "the restore has reported success");
                }
            }
            (Activity::Start, _) => site.try_start(subject).await,
            (Activity::Shutdown, _) => {
                site.stop(subject).await;
                // A start under the fault is another activity.
                if site.injection(subject).is_some_and(|injection| injection.first.is_some()) {
                    site.try_start(subject).await;
                }
            }
            (Activity::Checkpoint | Activity::Restore, _) => unreachable!("they are prepared"),
        }
        sleep(Duration::from_millis(400)).await;
    }
}
