//! Gathers evidence for a health report on request: a test write through the leader.
//!
//! Nothing runs in the background, so a cluster that nobody watches pays nothing. However many clients ask, a member
//! commits at most one test write in five seconds.
//!
//! The test write has 4 s. For its health report, a member waits at most 3 s for the application's threads and checks,
//! and 5 s for the other parts.

use std::sync::Arc;
use std::time::Duration;

use microcluster_client::ProbeResult;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::db::{self, Database, LogChunk, Statement};
use crate::membership::upgrade::{Replica, Upgrades};

/// How long a confirmed write counts as evidence.
const EVIDENCE_LIFETIME: Duration = Duration::from_secs(5);
/// Long enough for an election, or for several round trips between continents.
const WRITE_TIMEOUT: Duration = Duration::from_secs(4);
/// The minimum time between two attempts. It bounds the writes that callers cause by hanging up early.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(200);

/// The latest test write of this member.
#[derive(Default)]
struct TestWrite {
    started_at: Option<Instant>,
    finished: Option<(Instant, ProbeResult)>,
}

/// Tests on request that this member can write.
pub(crate) struct HealthProbe {
    app_db: Database,
    upgrades: Arc<Upgrades>,
    latest_write: Mutex<TestWrite>,
}

impl HealthProbe {
    pub fn new(app_db: Database, upgrades: Arc<Upgrades>) -> HealthProbe {
        HealthProbe { app_db, upgrades, latest_write: Mutex::default() }
    }

    /// Confirms that a client's write through this member succeeds. Concurrent callers share one attempt.
    pub async fn test_write(&self) -> ProbeResult {
        let asked_at = Instant::now();
        if self.upgrades.check(Replica::Serving).is_err() {
            return ProbeResult::failed("it is waiting for an upgrade");
        }
        if !self.app_db.status().has_quorum {
            return ProbeResult::failed("it has no leader with a quorum");
        }
        let mut latest = self.latest_write.lock().await;
        if let Some((finished_at, result)) = &latest.finished
            && (*finished_at >= asked_at || result.error.is_none() && finished_at.elapsed() < EVIDENCE_LIFETIME)
        {
            return result.clone();
        }
        if let Some(started_at) = latest.started_at {
            tokio::time::sleep_until(started_at + ATTEMPT_INTERVAL).await;
        }
        let started_at = *latest.started_at.insert(Instant::now());
        let result = match tokio::time::timeout(WRITE_TIMEOUT, self.write_and_apply()).await {
            Ok(Ok(())) => ProbeResult::succeeded(started_at.elapsed()),
            Ok(Err(error)) => ProbeResult::failed(error.to_string()),
            Err(_) => ProbeResult::failed(format!("it did not complete within {} s", WRITE_TIMEOUT.as_secs())),
        };
        latest.finished = Some((Instant::now(), result.clone()));
        result
    }

    /// A batch is logged even if it changes nothing, and every version can apply it. It uses the application's handle,
    /// because the cluster's own writes are exempt from some limits.
    async fn write_and_apply(&self) -> Result<(), db::Error> {
        db::periodic(self.app_db.batch(vec![Statement::new(LogChunk::TEST_WRITE)])).await?;
        let (index, mut applied) = (self.app_db.seen_index(), self.app_db.applied_index_watch());
        applied.wait_for(|applied| *applied >= index).await.map(drop).map_err(|_| db::Error::ShuttingDown)
    }
}
