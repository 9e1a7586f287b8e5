//! The leader readmits a member with corrupt files under a new Raft id.
//!
//! A member that has lost log entries or votes must not vote again under its old id, because it could
//! help to elect a leader that lacks entries it had acknowledged. It moves its files aside and rejoins
//! instead. Its member certificate authenticates it, so it needs no token from an operator.

use std::collections::BTreeSet;

use microcluster_client::{JoinResponse, Name, Secret, Timestamp};
use serde::{Deserialize, Serialize};

use crate::db::{self, AsInternal, Level, NodeId};
use crate::error::Error;
use crate::membership::join::admission::Joins;
use crate::membership::join::token_encoding;
use crate::membership::tables::events;
use crate::membership::tables::members::{self, MemberRow, NewMember, RowRole};
use crate::membership::tables::tokens::{self, TokenRow};

/// What a member with corrupt files sends.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct RebuildRequest {
    /// The id that the corrupt files belong to.
    pub member_id: NodeId,
    /// What is wrong with them.
    #[serde(default)]
    pub reason: Option<String>,
    /// Only asks whether the rebuild can start.
    #[serde(default, rename = "asks_for_turn")]
    pub asks_for_permit: bool,
    /// With `asks_for_permit`, gives the permit back instead.
    #[serde(default, rename = "returns_turn")]
    pub returns_permit: bool,
    /// The disk space for the new database, from a member that still votes.
    #[serde(default)]
    pub free_bytes: Option<u64>,
    /// Its files are intact, but its rows are wrong.
    #[serde(default)]
    pub has_diverged: bool,
    #[serde(flatten)]
    pub declared: crate::membership::join::SentDeclarations,
}

impl RebuildRequest {
    pub fn path(member: &Name) -> String {
        format!("/core/internal/cluster/{member}/rebuild")
    }
}

/// The ordinary join response, and the secret of the token to join with.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Readmission {
    pub welcome: JoinResponse,
    pub secret: Secret,
    /// Only for 0.2.0: the disk space that the snapshot needs.
    #[serde(default)]
    pub needed_bytes: u64,
}

impl Joins {
    /// Gives a member with corrupt files a new id. Idempotent: retries get the same id until the member uses it.
    pub async fn readmit(&self, name: Name, request: RebuildRequest) -> Result<Readmission, Error> {
        let _membership = self.membership.changes.lock().await;
        // A former leader may not know this member yet.
        self.system_db.linearize().await?;
        let (leader_id, joiner) = (self.local.id, name.clone());
        let in_raft: BTreeSet<NodeId> = self.system_db.status().nodes.into_keys().collect();
        let new_secret = token_encoding::new_secret();
        let replaced = self.system_db.internal().try_local_transaction(move |tx| {
            let rows = members::all_in(tx)?;
            let claimed = request.member_id;
            let row = replaceable(&rows, &joiner, claimed, leader_id, &in_raft)?;
            let is_free = rows.iter().all(|other| other.id != claimed || other.id == row.id);
            let mut gone: BTreeSet<NodeId> = is_free.then_some(claimed).into_iter().collect();
            if let Some(secret) = earlier_secret(row, claimed, &tokens::all_in(tx)?) {
                return Ok((gone, row.id, secret));
            }
            gone.insert(row.id);
            if let Some(reason) = &request.reason {
                events::record_rebuild(tx, &joiner, reason)?;
            }
            let token_id = tokens::replace(tx, &joiner, &new_secret)?;
            members::delete(tx, row.id, row.role)?;
            let new = members::insert(tx, &NewMember::rebuilding(row, db::level_in(tx)?, token_id))?;
            members::set_join(tx, new, row.join)?;
            row.marks.store(tx, new)?;
            members::set_declarations(tx, new, request.declared.clone().received().as_ref())?;
            if row.host.is_some() {
                members::set_host(tx, new, row.host.as_ref())?;
            }
            if let Some(replaced) = &row.replaced_certificate {
                members::set_certificates(tx, new, &row.identity.certificate, Some(replaced))?;
            }
            Ok::<_, Error>((gone, new, new_secret.clone()))
        });
        let (gone, new, secret) = replaced.await?;
        // The old id must not count for a majority any more, because its votes are lost.
        for id in &gone {
            self.membership.leave_raft(*id).await?;
        }
        self.local.wake_reconciler();
        self.trust_refresher.refresh().await?;
        let rows = self.local.member_rows().await?;
        tracing::warn!(member = %name, ?gone, new, "readmitting a member with corrupt files");
        let welcome = self.join_response(new, &rows).await?;
        Ok(Readmission { welcome, secret, needed_bytes: self.system_db.internal().space_for_snapshot().await })
    }
}

/// The row that the new row of a rebuilt member replaces.
fn replaceable<'a>(
    rows: &'a [MemberRow],
    name: &Name,
    claimed: NodeId,
    leader_id: NodeId,
    in_raft: &BTreeSet<NodeId>,
) -> Result<&'a MemberRow, Error> {
    let Some(row) = rows.iter().find(|row| row.identity.name == *name) else {
        return Err(Error::not_found(format!("there is no member named {name}: it was removed from the cluster")));
    };
    match row.role {
        RowRole::Leaving => Err(Error::unavailable(format!("{name} is being removed from the cluster")).retry_after(1)),
        _ if row.id == leader_id => {
            Err(Error::unavailable(format!("{name} is the leader and must transfer leadership first")).retry_after(1))
        }
        _ if row.id == claimed => Ok(row),
        // A late retry: the member has used the first response and is joining.
        RowRole::Rebuilding if in_raft.contains(&row.id) => {
            Err(Error::unavailable(format!("{name} is already being rebuilt under the id {}", row.id)).retry_after(1))
        }
        // A retry: the first response was lost or is late.
        RowRole::Rebuilding => Ok(row),
        _ => Err(Error::conflict(format!(
            "{name} has the id {} now; files of the id {claimed} no longer belong to a member",
            row.id
        ))),
    }
}

/// The secret from an earlier attempt by the same member. A retry gets it again, because the member may use either
/// response.
fn earlier_secret(row: &MemberRow, claimed: NodeId, tokens: &[TokenRow]) -> Option<Secret> {
    let token = tokens.iter().find(|token| row.token_id == Some(token.id));
    token.filter(|_| row.role == RowRole::Rebuilding && row.id != claimed).map(|token| token.secret.clone())
}

impl NewMember {
    fn rebuilding(row: &MemberRow, cluster: Level, token_id: i64) -> Self {
        NewMember {
            id: None,
            identity: row.identity.clone(),
            role: RowRole::Rebuilding,
            versions: row.versions.clone(),
            // A rebuilt member copies the others' tables, so they need no comparison if it has the cluster's SQLite
            // version.
            sqlite_since: if row.versions.sqlite == cluster.sqlite { 0 } else { row.sqlite_since },
            last_heartbeat: Timestamp::ZERO,
            token_id: Some(token_id),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::assert_fails;
    use crate::membership::tables::members::tests::row;

    fn replaced(role: RowRole, claimed: NodeId, in_raft: &[NodeId]) -> Result<NodeId, Error> {
        let rows = [row(1, RowRole::Voter), row(3, role)];
        let in_raft = in_raft.iter().copied().collect();
        replaceable(&rows, &"c3".parse().unwrap(), claimed, 1, &in_raft).map(|row| row.id)
    }

    #[test]
    fn only_the_member_itself_is_replaced() {
        for role in [RowRole::Voter, RowRole::StandBy, RowRole::Spare] {
            assert_eq!(replaced(role, 3, &[1, 3]).unwrap(), 3);
            assert_fails(replaced(role, 2, &[1, 3]), 409, "c3 has the id 3 now; files of the id 2");
        }
        assert_fails(replaced(RowRole::Leaving, 3, &[1, 3]), 503, "c3 is being removed");
        let rows = [row(1, RowRole::Voter)];
        let found = |name: &str| replaceable(&rows, &name.parse().unwrap(), 1, 1, &BTreeSet::new()).map(|row| row.id);
        assert_fails(found("c1"), 503, "c1 is the leader");
        assert_fails(found("c3"), 404, "there is no member named c3");
    }

    #[test]
    fn a_retry_gets_the_same_response_until_the_member_uses_it() {
        assert_eq!(replaced(RowRole::Rebuilding, 2, &[1]).unwrap(), 3, "the first answer was lost");
        let tokens = [8, 9].map(|id| TokenRow {
            id,
            name: "c3".parse().unwrap(),
            secret: token_encoding::new_secret(),
            expires_at: Timestamp::ZERO,
        });
        let again = |role, token_id, claimed| {
            let row = MemberRow { token_id, ..row(3, role) };
            earlier_secret(&row, claimed, &tokens).map(|secret| secret.expose().to_owned())
        };
        let secret = tokens[1].secret.expose().to_owned();
        assert_eq!(again(RowRole::Rebuilding, Some(9), 2), Some(secret));
        assert_eq!(again(RowRole::Rebuilding, Some(9), 3), None, "damaged again while it joins");
        assert_eq!(again(RowRole::Voter, Some(9), 2), None);
        assert_eq!(again(RowRole::Rebuilding, Some(7), 2), None);
        assert_eq!(again(RowRole::Rebuilding, None, 2), None);
        let late = replaced(RowRole::Rebuilding, 2, &[1, 3]);
        assert_fails(late, 503, "already being rebuilt under the id 3");
        assert_eq!(replaced(RowRole::Rebuilding, 3, &[1, 3]).unwrap(), 3, "damaged again while it joins");
    }
}
