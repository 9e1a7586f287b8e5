//! Repairs replicas that differ without a majority, from a member that the operator names.
//!
//! A repair is a series of idempotent steps that the leader derives from a fresh comparison, so it can be interrupted
//! and resumed at any time. The leader first has to hold the right data, because members are rebuilt from its snapshot.
//! Then it has the other members rebuilt one at a time, so that the cluster keeps its quorum.

use std::collections::BTreeSet;

use microcluster_client::{Name, RepairProgress};

use crate::cluster::local::LocalMember;
use crate::cluster::operations::upgrade::Upgrades;
use crate::cluster::tables::members::RowRole;
use crate::db::{self, AsInternal, Verdict};
use crate::error::Error;

/// Why a repair cannot proceed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RepairError {
    #[error("there is no member named {name}; `microctl cluster list` shows the members")]
    Unknown { name: Name },
    #[error("members may differ while their SQLite versions differ; finish the upgrade first")]
    Upgrading,
    #[error(
        "cannot compare {name}: {reason}. A repair needs all members: start it, or remove it with `microctl cluster \
         remove {name} --force`"
    )]
    NotCompared { name: String, reason: String },
    #[error("the database of {name} is corrupt ({reason}); name another member")]
    Corrupt { name: Name, reason: String },
    #[error(
        "a majority of the members agree with each other and differ from {name}; `microctl cluster verify` rebuilds \
         {name} from them. To keep its data instead, run `microctl backup --local` on {name} first, and restore that"
    )]
    Outvoted { name: Name },
    #[error(
        "{name} has to become the leader, but it is not a voter; run `microctl cluster role NAME --never-vote` for a \
         voter until {name} is promoted, and try again"
    )]
    NotVoter { name: Name },
    #[error(transparent)]
    Database(#[from] db::Error),
}

/// Takes the next step towards all members having the data of `source`. Runs on the leader.
pub async fn repair(local: &LocalMember, upgrades: &Upgrades, source: Name) -> Result<RepairProgress, RepairError> {
    local.system_db.linearize().await?;
    let rows = local.member_rows().await?;
    let Some(source_id) = rows.iter().find(|row| row.identity.name == source).map(|row| row.id) else {
        return Err(RepairError::Unknown { name: source });
    };
    if let Some(row) = rows.iter().find(|row| row.role == RowRole::Rebuilding) {
        return Ok(RepairProgress::pending(format!("rebuilding {}", row.identity.name)));
    }
    if upgrades.applies_differently().await? {
        return Err(RepairError::Upgrading);
    }
    let (by_majority, by_source) = local.system_db.internal().verify_both_ways(source_id).await?;
    for (id, peer, verdict) in &by_source.members {
        match verdict.clone() {
            Verdict::Unknown(reason) => return Err(RepairError::NotCompared { name: peer.name.clone(), reason }),
            Verdict::Damaged(reason) if *id == source_id => {
                return Err(RepairError::Corrupt { name: source, reason });
            }
            _ => {}
        }
    }
    if by_source.digest.is_none() {
        let reason = "it has not finished joining".to_owned();
        return Err(RepairError::NotCompared { name: source.to_string(), reason });
    }
    if by_majority.digest.is_some() && by_majority.digest != by_source.digest {
        return Err(RepairError::Outvoted { name: source });
    }
    let Some((id, peer, verdict)) = by_source.members.iter().find(|(.., verdict)| *verdict != Verdict::Same) else {
        return Ok(RepairProgress::complete());
    };
    if by_source.internal().verdict(local.id) != Some(&Verdict::Same) {
        if !local.system_db.status().voters.contains(&source_id) {
            return Err(RepairError::NotVoter { name: source });
        }
        local.system_db.internal().transfer_leadership_to(&BTreeSet::from([source_id])).await?;
        return Ok(RepairProgress::pending(format!("transferring leadership to {source}")));
    }
    // Replaying the log could produce yet another state.
    local.system_db.internal().require_snapshot_for_joiners().await?;
    let database = local.system_db.internal();
    match verdict {
        // A corrupt member keeps serving until its rebuild can finish.
        Verdict::Damaged(reason) if database.has_version(db::Level::INTEGRITY_CHECKS) => {
            database.report_damage(*id, peer, reason.clone()).await;
        }
        _ => database.condemn_member(*id, peer, format!("an operator is repairing the cluster from {source}")).await,
    }
    Ok(RepairProgress::pending(format!("rebuilding {}", peer.name)))
}

impl From<RepairError> for Error {
    fn from(error: RepairError) -> Error {
        match error {
            RepairError::Database(error) => error.into(),
            RepairError::Unknown { .. } => Error::not_found(error.to_string()),
            RepairError::NotCompared { .. } => Error::unavailable(error.to_string()).retry_after(1),
            _ => Error::conflict(error.to_string()),
        }
    }
}
