//! The operator's choice of the leader: a transfer to a named member, the preferred failure domain, and "never lead".

use std::collections::BTreeSet;

use microcluster_client::Name;

use crate::db::{self, AsInternal, Consistency, NodeId};
use crate::error::Error;
use crate::membership::local::LocalMember;
use crate::membership::tables::members::{self, MemberRow};
use crate::membership::tables::settings;

/// On the leader: transfers leadership to the member `name`, and returns when it leads.
pub async fn make_leader(local: &LocalMember, name: Name) -> Result<(), Error> {
    let (rows, domain) = rows_and_leader_domain(local, Consistency::Linearizable).await?;
    let Some(id) = rows.iter().find(|row| row.identity.name == name).map(|row| row.id) else {
        return Err(Error::not_found(format!(
            "there is no member named {name}; `microctl cluster list` shows the members"
        )));
    };
    let status = local.system_db.status();
    if status.leader == Some(id) {
        return Ok(());
    }
    if rows.iter().any(|row| row.id == id && row.marks.never_leads) {
        return Err(Error::conflict(format!(
            "{name} is set never to lead; change that first with `microctl cluster role {name} --may-vote`"
        )));
    }
    if !status.voters.contains(&id) || !rows.iter().any(|row| row.id == id && can_lead(row)) {
        return Err(Error::conflict(format!(
            "{name} cannot lead, because it is not a voter; `microctl cluster list` shows the voters"
        )));
    }
    let preferred = &in_domain(&rows, domain) & &status.voters;
    if !preferred.is_empty() && !preferred.contains(&id) {
        return Err(Error::conflict(format!(
            "{name} is not in the preferred failure domain {domain}, so leadership would move back; change that first \
             with `microctl cluster settings --leader-domain`"
        )));
    }
    if let Err(reason) = local.system_db.internal().check_successor(id).await {
        return Err(Error::unavailable(format!(
            "{name} cannot lead now: {reason}; `microctl status` shows the state of the members"
        )));
    }
    tracing::info!(to = %name, "transferring leadership at an operator's request");
    if local.system_db.internal().make_leader(id).await? == id {
        Ok(())
    } else {
        Err(Error::unavailable(format!("another voter won the election before {name}; try again")))
    }
}

/// Tells Raft which members are in the preferred failure domain and which should not lead, from the local replica.
pub(super) async fn update_preferred_leaders(local: &LocalMember) -> Result<(), db::Error> {
    let (rows, domain) = rows_and_leader_domain(local, Consistency::Local).await?;
    let last_resorts = rows.iter().filter(|row| row.marks.never_leads || row.marks.never_votes).map(|row| row.id);
    local.system_db.internal().prefer_leaders(in_domain(&rows, domain), last_resorts.collect());
    Ok(())
}

async fn rows_and_leader_domain(
    local: &LocalMember,
    consistency: Consistency,
) -> Result<(Vec<MemberRow>, u64), db::Error> {
    let domain = |rows: Option<_>| rows.as_ref().map_or(0, settings::leader_domain);
    local.system_db.read(consistency, move |db| Ok((members::all(db)?, domain(settings::all(db)?)))).await
}

/// The members of a failure domain that can lead. None for 0, which means no domain.
fn in_domain(rows: &[MemberRow], domain: u64) -> BTreeSet<NodeId> {
    rows.iter().filter(|row| domain != 0 && row.failure_domain == domain && can_lead(row)).map(|row| row.id).collect()
}

/// Excludes members that are leaving, or may not vote or lead, because they would soon transfer leadership again.
fn can_lead(row: &MemberRow) -> bool {
    row.may_vote() && !row.marks.never_leads
}
