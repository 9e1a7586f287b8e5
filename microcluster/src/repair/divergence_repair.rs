//! Repairs replicas from a member that the operator names, where the automatic repair declines.
//!
//! A repair is a series of idempotent steps that the leader derives from a fresh comparison, so it can be interrupted
//! and resumed at any time. The leader first has to hold the right data, because members are rebuilt from its snapshot.
//! Then it has the other members rebuilt one at a time, so that the cluster keeps its quorum.
//!
//! All members must be up. A chosen non-voter gets a vote so that it can lead, unless it may never vote. A member that
//! the next comparison would rebuild automatically is rejected. The latest writes are uploaded to S3 first, for at most
//! 15 s, and a full backup follows the repair, so that the newest state in the bucket is the chosen data.

use std::collections::BTreeSet;

use microcluster_client::{Name, RepairProgress};

use crate::db::{AsInternal, Comparison, NodeId, Verdict};
use crate::error::Error;
use crate::membership::changes::MembershipChanges;
use crate::membership::local::LocalMember;
use crate::membership::tables::comparison::{RepairOrder, Rows, StoredComparison};
use crate::membership::tables::members::RowRole;
use crate::membership::upgrade::Upgrades;
use crate::repair::divergence_check;

/// Takes the next step towards all members having the data of `source`. Runs on the leader.
pub async fn repair(
    local: &LocalMember,
    upgrades: &Upgrades,
    membership: &MembershipChanges,
    source: Name,
) -> Result<RepairProgress, Error> {
    local.system_db.linearize().await?;
    let rows = local.member_rows().await?;
    let Some(source_row) = rows.iter().find(|row| row.identity.name == source) else {
        return Err(Error::not_found(format!(
            "there is no member named {source}; `microctl cluster list` shows the members"
        )));
    };
    if let Some(row) = rows.iter().find(|row| row.role == RowRole::Rebuilding) {
        return Ok(RepairProgress::pending(format!("rebuilding {}", row.identity.name)));
    }
    if upgrades.applies_differently().await? {
        return Err(Error::conflict("members may differ while their SQLite versions differ; finish the upgrade first"));
    }
    let (database, source_id) = (local.system_db.internal(), source_row.id);
    let digests = database.digests().await?.with_indexes();
    let (by_majority, comparison) = (digests.judge(None), digests.comparison(Some(source_id)));
    let by_source = &comparison.verification;
    for (id, peer, verdict) in &by_source.members {
        match verdict.clone() {
            Verdict::Unknown(reason) => return Err(not_compared(&peer.name, &reason)),
            Verdict::Damaged(reason) if *id == source_id => {
                return Err(Error::conflict(format!(
                    "the database of {source} is corrupt ({reason}); name another member"
                )));
            }
            _ => {}
        }
    }
    if by_source.digest.is_none() {
        return Err(not_compared(source.as_str(), "it has not finished joining"));
    }
    // The operator may choose a source that knows of its divergence, because the automatic repair has not rebuilt it.
    let has_diverged = comparison.replicas.get(&source_id).is_some_and(|replica| replica.has_diverged);
    let before = divergence_check::stored(local).await?;
    let is_chosen = has_diverged || before.repair.is_some_and(|repair| repair.source == source_id);
    if !is_chosen && by_majority.digest.is_some() && by_majority.digest != by_source.digest {
        return Err(Error::conflict(format!(
            "a majority of the members agree with each other and differ from {source}; `microctl cluster verify` \
             rebuilds {source} from them. To keep its data instead, run `microctl backup --local` on {source} first, \
             and restore that"
        )));
    }
    let needs_transfer = by_source.internal().verdict(local.id) != Some(&Verdict::Same);
    if needs_transfer && source_row.marks.never_votes {
        return Err(Error::conflict(format!(
            "{source} has to become the leader, but it is marked never to vote; change that with `microctl cluster \
             role`, and try again"
        )));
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
) -> Result<(), Error> {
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
    again.map_or(Ok(()), |(_, peer, _)| {
        Err(Error::conflict(format!(
            "{} differs again after its rebuild; install a release whose SQL functions and collations give the same \
             results on all members, and run the command again",
            peer.name
        )))
    })
}

fn not_compared(name: &str, reason: &str) -> Error {
    Error::unavailable(format!(
        "cannot compare {name}: {reason}. A repair needs all members; `microctl status` says how to bring it back or \
         remove it"
    ))
    .retry_after(1)
}
