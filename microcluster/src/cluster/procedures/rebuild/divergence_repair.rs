//! Repairs replicas from a member that the operator names, where the automatic repair declines.
//!
//! A repair is a series of idempotent steps that the leader derives from a fresh comparison, so it can be interrupted
//! and resumed at any time. The leader first has to hold the right data, because members are rebuilt from its snapshot.
//! Then it has the other members rebuilt one at a time, so that the cluster keeps its quorum.

use std::collections::BTreeSet;

use microcluster_client::{Name, RepairProgress};

use crate::cluster::local::LocalMember;
use crate::cluster::procedures::membership::MembershipChanges;
use crate::cluster::procedures::rebuild::divergence_check;
use crate::cluster::procedures::upgrade::Upgrades;
use crate::cluster::tables::comparison::{RepairOrder, Rows, StoredComparison};
use crate::cluster::tables::members::RowRole;
use crate::db::{self, AsInternal, Comparison, NodeId, Verdict};
use crate::error::Error;

/// Why a repair cannot proceed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RepairError {
    #[error("there is no member named {name}; `microctl cluster list` shows the members")]
    Unknown { name: Name },
    #[error("members may differ while their SQLite versions differ; finish the upgrade first")]
    Upgrading,
    #[error(
        "cannot compare {name}: {reason}. A repair needs all members; `microctl status` says how to bring it \
         back or remove it"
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
        "{name} has to become the leader, but it is marked never to vote; change that with `microctl cluster role`, \
         and try again"
    )]
    NeverVotes { name: Name },
    #[error(
        "{name} differs again after its rebuild; install a release whose SQL functions and collations give the same \
         results on all members, and run the command again"
    )]
    DiffersAgain { name: String },
    #[error(transparent)]
    Database(#[from] db::Error),
}

/// Takes the next step towards all members having the data of `source`. Runs on the leader.
pub async fn repair(
    local: &LocalMember,
    upgrades: &Upgrades,
    membership: &MembershipChanges,
    source: Name,
) -> Result<RepairProgress, RepairError> {
    local.system_db.linearize().await?;
    let rows = local.member_rows().await?;
    let Some(source_row) = rows.iter().find(|row| row.identity.name == source) else {
        return Err(RepairError::Unknown { name: source });
    };
    if let Some(row) = rows.iter().find(|row| row.role == RowRole::Rebuilding) {
        return Ok(RepairProgress::pending(format!("rebuilding {}", row.identity.name)));
    }
    if upgrades.applies_differently().await? {
        return Err(RepairError::Upgrading);
    }
    let (database, source_id) = (local.system_db.internal(), source_row.id);
    let (by_majority, comparison) = database.verify_both_ways(source_id).await?;
    let by_source = &comparison.verification;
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
    // The operator may choose a source that knows of its divergence, because the automatic repair has not rebuilt it.
    let has_diverged = comparison.replicas.get(&source_id).is_some_and(|replica| replica.has_diverged);
    let before = divergence_check::stored(local).await?;
    let is_chosen = has_diverged || before.repair.is_some_and(|repair| repair.source == source_id);
    if !is_chosen && by_majority.digest.is_some() && by_majority.digest != by_source.digest {
        return Err(RepairError::Outvoted { name: source });
    }
    let needs_transfer = by_source.internal().verdict(local.id) != Some(&Verdict::Same);
    if needs_transfer && source_row.marks.never_votes {
        return Err(RepairError::NeverVotes { name: source });
    }
    divergence_check::report_corruption(local, &comparison).await;
    order_rebuilds(local, &before, &comparison, source_id).await?;
    if needs_transfer {
        // Keeps the reconciler from taking the vote back. The next leader drops the extra voter.
        let _membership = membership.changes.lock().await;
        let successor = BTreeSet::from([source_id]);
        membership.ensure_voters(&local.system_db.status().voters | &successor).await?;
        database.transfer_leadership_to(&successor).await?;
        return Ok(RepairProgress::pending(format!("transferring leadership to {source}")));
    }
    let Some((_, peer, _)) = by_source.members.iter().find(|(.., verdict)| *verdict != Verdict::Same) else {
        return Ok(match comparison.replicas.values().any(|replica| replica.has_diverged) {
            true => RepairProgress::pending(format!("accepting the data of {source}")),
            false => RepairProgress::complete(),
        });
    };
    Ok(RepairProgress::pending(format!("rebuilding {}", peer.name)))
}

/// Stores the operator's choice, after which the members that differ ask for their rebuilds.
async fn order_rebuilds(
    local: &LocalMember,
    before: &StoredComparison,
    comparison: &Comparison,
    source: NodeId,
) -> Result<(), RepairError> {
    let members = &comparison.verification.members;
    let started = RepairOrder { source, last_id: members.iter().map(|(id, ..)| *id).max().unwrap_or(source) };
    let order = before.repair.filter(|repair| repair.source == source).unwrap_or(started);
    let again = members.iter().find(|(id, _, verdict)| *id > order.last_id && *verdict != Verdict::Same);
    let ordered = StoredComparison { repair: again.is_none().then_some(order), ..before.clone() };
    // If all members have dropped the same writes, the repair ends without an order.
    let accepts_source = comparison.replicas.get(&source).is_some_and(|replica| replica.has_diverged)
        && before.members.get(&source).is_none_or(|member| member.rows != Rows::Correct);
    let is_repairing = before.repair.is_some() || accepts_source;
    divergence_check::store(local, before, ordered.followed_by(comparison), is_repairing).await?;
    again.map_or(Ok(()), |(_, peer, _)| Err(RepairError::DiffersAgain { name: peer.name.clone() }))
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
