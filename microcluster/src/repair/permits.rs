//! The leader lets members with a corrupt or diverged replica be rebuilt one at a time.
//!
//! A rebuild takes a member's vote and its copy out of service. So the member keeps both until the leader is known to
//! be sound, both have space for the snapshot, and the other voters have a majority without it.
//!
//! A permit exists only in the leader's memory, but the row with the role `rebuilding` also blocks the next one,
//! whichever member leads.

use std::sync::Arc;
use std::time::Duration;

use microcluster_client::Name;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::db::{self, AsInternal, Duty, Fact, NodeId, ResponseTimeout};
use crate::error::{Chain, Error};
use crate::membership::local::LocalMember;
use crate::membership::tables::members::RowRole;
use crate::repair::divergence_check;
use crate::repair::readmission::RebuildRequest;
use crate::repair::source_check::SourceCheck;
use crate::state_dir::FileError;
use crate::tasks::join_all;

/// How long a member may take from its permit to its readmission.
const PERMIT_LIFETIME: Duration = Duration::from_mins(1);

/// Why a rebuild cannot start yet. `status` shows these messages.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error(
        "no member with a sound database leads. If no voter has one, restore a backup, or stop a member and run there: \
         microctl cluster salvage"
    )]
    NoSource,
    #[error(
        "no other member can lead. If this is the only one, stop it and run there, to replace its Raft log: microctl \
         cluster salvage"
    )]
    OwnLog,
    /// Has no advice, because only a survey of all voters shows whether a repair is needed.
    #[error("no member with the correct data leads")]
    DivergedSource,
    #[error(
        "it differs again after a rebuild, so its SQL functions or collations probably differ from those of the other \
         members. Install another binary there, or decide whose data to keep and run: \
         microctl cluster repair --from NAME"
    )]
    SameBinary,
    #[error(
        "it needs {} MiB more free disk space, because it keeps its old files in database.damaged; free some space, or \
         enlarge the disk",
        .0.div_ceil(1 << 20)
    )]
    NoSpace(u64),
    #[error("the leader {} needs {} MiB more free disk space for a snapshot; free some", .0, .1.div_ceil(1 << 20))]
    NoSpaceOnLeader(Name, u64),
    #[error("{}; repair that disk", Chain(.0))]
    Disk(#[from] FileError),
    #[error("the cluster has no leader; `microctl status` on another member says which members to start")]
    NoLeader,
    #[error("{0} is being rebuilt first")]
    Busy(Name),
    #[error("the other voters would have no majority; start or remove {0}")]
    NoMajority(String),
    #[error("the leader cannot check its own database: {0}")]
    Database(#[source] db::Error),
}

pub(crate) struct RebuildPermits {
    local: Arc<LocalMember>,
    source: Arc<SourceCheck>,
    granted: Mutex<Option<(NodeId, Instant)>>,
}

impl RebuildPermits {
    pub fn new(local: Arc<LocalMember>, source: Arc<SourceCheck>) -> RebuildPermits {
        RebuildPermits { local, source, granted: Mutex::default() }
    }

    /// Succeeds if the rebuild of a running member can start now.
    pub async fn grant(&self, request: &RebuildRequest) -> Result<(), Obstacle> {
        let RebuildRequest { member_id: id, free_bytes, has_diverged, .. } = *request;
        self.check_condition()?;
        let mut granted = self.granted.lock().await;
        // A holder that asks again has not used its permit, and may no longer qualify.
        granted.take_if(|(holder, _)| *holder == id);
        self.local.system_db.linearize().await?;
        divergence_check::adopt(&self.local, &divergence_check::stored(&self.local).await?).await?;
        // A corrupt member is better off even with a diverged copy.
        if has_diverged && self.local.system_db.internal().divergence().is_known() {
            return Err(Obstacle::DivergedSource);
        }
        let holder = granted.filter(|(_, at)| at.elapsed() < PERMIT_LIFETIME).map(|(holder, _)| holder);
        let mut others = self.local.member_rows().await?.into_iter().filter(|row| row.id != id);
        if let Some(row) = others.find(|row| row.role == RowRole::Rebuilding || Some(row.id) == holder) {
            return Err(Obstacle::Busy(row.identity.name));
        }
        self.check_majority_without(id).await?;
        self.check_source(free_bytes).await?;
        *granted = Some((id, Instant::now()));
        Ok(())
    }

    /// Lets the next member have the permit.
    pub async fn take_back(&self, id: NodeId) {
        self.granted.lock().await.take_if(|(holder, _)| *holder == id);
    }

    /// Checks that this leader's replica can be the source of a rebuild. `free_bytes` is the space of the member that
    /// is rebuilt.
    pub async fn check_source(&self, free_bytes: Option<u64>) -> Result<(), Obstacle> {
        let needed = self.local.system_db.internal().space_for_snapshot().await;
        if let Some(missing @ 1..) = free_bytes.map(|free| needed.saturating_sub(free)) {
            return Err(Obstacle::NoSpace(missing));
        }
        if let missing @ 1.. = needed.saturating_sub(self.local.dir.free_database_bytes()?) {
            return Err(Obstacle::NoSpaceOnLeader(self.local.name.clone(), missing));
        }
        self.source.run().await?;
        self.check_condition()
    }

    fn check_condition(&self) -> Result<(), Obstacle> {
        self.local.replica_condition().check(Duty::SupplyCopy).map_err(|impairment| match impairment.fact {
            Fact::Diverged | Fact::DivergedEarlier => Obstacle::DivergedSource,
            _ => Obstacle::NoSource,
        })
    }

    async fn check_majority_without(&self, id: NodeId) -> Result<(), Obstacle> {
        let (system_db, mut pings) = (&self.local.system_db, Vec::new());
        let status = system_db.status();
        for (voter, peer) in status.nodes {
            if voter != id && status.voters.contains(&voter) {
                pings.push(async move {
                    system_db
                        .internal()
                        .probe(voter, &peer.address, ResponseTimeout::REQUEST)
                        .await
                        .err()
                        .map(|_| peer.name)
                });
            }
        }
        let voters = pings.len();
        let down: Vec<String> = join_all(pings).await.into_iter().flatten().collect();
        if down.len() * 2 < voters { Ok(()) } else { Err(Obstacle::NoMajority(down.join(", "))) }
    }
}

impl From<db::Error> for Obstacle {
    fn from(error: db::Error) -> Obstacle {
        match error {
            db::Error::Damaged { .. } => Obstacle::NoSource,
            db::Error::NoQuorum { .. } => Obstacle::NoLeader,
            error => Obstacle::Database(error),
        }
    }
}

impl From<Obstacle> for Error {
    fn from(obstacle: Obstacle) -> Error {
        Error::conflict(obstacle.to_string())
    }
}
