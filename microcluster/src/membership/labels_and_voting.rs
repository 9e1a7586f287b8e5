//! Member settings that operators control: labels, and whether a member may vote and lead.

use microcluster_client::{MemberUpdate, Name, RoleWish};

use crate::db::{AsInternal, Transaction};
use crate::error::{Error, TransactionError};
use crate::membership::local::LocalMember;
use crate::membership::tables::departures::Roster;
use crate::membership::tables::marks::{labels_json, role_json, store_role};
use crate::membership::tables::members::{self, MemberRow};
use crate::membership::tables::tokens;

/// The maximum number of labels of a member.
pub const LABELS_MAX: usize = 64;

impl LocalMember {
    /// Changes the labels of a member.
    pub async fn update_labels(&self, name: Name, update: MemberUpdate) -> Result<(), Error> {
        let change = move |tx: &Transaction<'_>| {
            let row = named(tx, &name)?;
            let mut labels = row.marks.labels.clone();
            for (key, value) in &update.labels {
                match value {
                    Some(value) => drop(labels.insert(key.clone(), value.clone())),
                    None => drop(labels.remove(key)),
                }
            }
            if labels.len() > LABELS_MAX.max(row.marks.labels.len()) {
                return Err(Error::bad_request(format!(
                    "{name} would have {} labels; at most {LABELS_MAX} are allowed",
                    labels.len()
                )));
            }
            let sql = "UPDATE core_cluster_members SET labels = ?2 WHERE id = ?1";
            tx.execute(sql, (row.id.cast_signed(), labels_json(&labels)))?;
            Ok(())
        };
        self.system_db.internal().try_local_transaction(change).await
    }

    /// Decides whether a member may vote and lead, or else the one that will join with the token for that name. The
    /// reconciler then changes the roles.
    pub async fn set_role(&self, name: Name, wish: RoleWish) -> Result<(), TransactionError> {
        let (RoleWish { never_votes, never_leads, .. }, member) = (wish, name.clone());
        let change = move |tx: &Transaction<'_>| -> Result<(), TransactionError> {
            let row = members::all_in(tx)?.into_iter().find(|row| row.identity.name == name);
            let token = tokens::all_in(tx)?.into_iter().find(|token| token.name == name);
            let token = token.filter(|token| row.as_ref().is_none_or(|row| row.token_id != Some(token.id)));
            if let Some(token) = token {
                let sql = "UPDATE core_token_records SET role = ?2 WHERE id = ?1";
                tx.execute(sql, (token.id, role_json(wish)))?;
                return Ok(());
            }
            let row = row.ok_or_else(|| no_member(&name))?;
            if never_votes && !Roster::read_in(tx)?.staying_without(&row).any(MemberRow::may_vote) {
                return Err(Error::conflict(format!(
                    "{name} is the only member that may vote; first add another member, or allow another one to vote"
                ))
                .into());
            }
            // Makes the members decide again who runs the jobs.
            let sql = "UPDATE core_cluster_runner SET term = 0 WHERE member = ?1 AND ?2";
            tx.execute(sql, (row.id.cast_signed(), never_leads))?;
            Ok(store_role(tx, row.id, never_votes, never_leads)?)
        };
        self.system_db.internal().try_local_transaction(change).await?;
        tracing::info!(%member, never_votes, never_leads, "an operator changed whether a member may vote and lead");
        self.wake_reconciler();
        Ok(())
    }
}

fn named(tx: &Transaction<'_>, name: &Name) -> Result<MemberRow, Error> {
    let row = members::all_in(tx)?.into_iter().find(|row| row.identity.name == *name);
    row.ok_or_else(|| no_member(name))
}

fn no_member(name: &Name) -> Error {
    Error::not_found(format!("there is no member named {name}; `microctl cluster list` shows the members"))
}
