//! Gathers evidence for a health report on request: a test write through the leader, and pings of the peers.
//!
//! Nothing runs in the background, so a cluster that nobody watches pays nothing. However many clients ask, a member
//! commits at most one test write in five seconds.
//!
//! The test write has 4 s. Above nine members, non-voters ping only the voters. For its health report, a member waits
//! at most 3 s for the application's threads and checks, and 5 s for the other parts.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use microcluster_client::{Name, ProbeResult};
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::db::{self, AsInternal, Consistency, Database, LogChunk, ResponseTimeout, Statement};
use crate::membership::local::LocalMember;
use crate::membership::observation::fan_out;
use crate::membership::observation::liveness::Liveness;
use crate::membership::tables::members::{self, MemberRow};
use crate::membership::upgrade::Upgrades;

/// How long a confirmed write counts as evidence.
const EVIDENCE_LIFETIME: Duration = Duration::from_secs(5);
/// Long enough for an election, or for several round trips between continents.
const WRITE_TIMEOUT: Duration = Duration::from_secs(4);
/// The minimum time between two attempts. It bounds the writes that callers cause by hanging up early.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(200);
/// Above this many members, only links to and from voters are probed, so that connections grow linearly.
const FULL_MESH_MAX: usize = 9;

/// The latest test write of this member.
#[derive(Default)]
struct TestWrite {
    started_at: Option<Instant>,
    finished: Option<(Instant, ProbeResult)>,
}

/// Tests on request that this member can write and reach its peers.
pub(crate) struct HealthProbe {
    local: Arc<LocalMember>,
    system_db: Database,
    app_db: Database,
    upgrades: Arc<Upgrades>,
    latest_write: Mutex<TestWrite>,
}

impl HealthProbe {
    pub fn new(local: Arc<LocalMember>, app_db: Database, upgrades: Arc<Upgrades>) -> HealthProbe {
        HealthProbe { system_db: local.system_db.clone(), local, app_db, upgrades, latest_write: Mutex::default() }
    }

    /// Confirms that a client's write through this member succeeds. Concurrent callers share one attempt.
    pub async fn test_write(&self) -> ProbeResult {
        let asked_at = Instant::now();
        if self.upgrades.check_serving().is_err() {
            return ProbeResult::failed("it is waiting for an upgrade");
        }
        if !self.system_db.status().has_quorum {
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

    /// Pings the other members concurrently, on the connections that Raft and forwarded writes use. Tells
    /// `liveness` the results.
    pub async fn ping_peers(&self, liveness: &Liveness) -> Result<BTreeMap<Name, ProbeResult>, db::Error> {
        let (rows, voters) =
            (self.system_db.read(Consistency::Local, members::all).await?, self.system_db.status().voters);
        let pings_all = rows.len() <= FULL_MESH_MAX || voters.contains(&self.local.id);
        let is_peer =
            |row: &&MemberRow| row.id != self.local.id && row.role.is_full() && (pings_all || voters.contains(&row.id));
        let link = async |row: &MemberRow| Some((row.identity.name.clone(), self.ping(row, liveness).await));
        Ok(fan_out::each(rows.iter().filter(is_peer), link).await.into_values().collect())
    }

    /// Reports the faster of two pings, because the first may include a handshake.
    async fn ping(&self, row: &MemberRow, liveness: &Liveness) -> ProbeResult {
        let address = row.identity.address.to_string();
        let ping = async || {
            let sent_at = Instant::now();
            self.system_db
                .internal()
                .ping(row.id, &address, ResponseTimeout::DIAGNOSIS)
                .await
                .map(|_| sent_at.elapsed())
        };
        let first = ping().await;
        liveness.note_ping(row, first.as_ref().err()).await;
        match first {
            Ok(first) => ProbeResult::succeeded(ping().await.map_or(first, |second| second.min(first))),
            Err(error) => ProbeResult::failed(error.to_string()),
        }
    }
}
