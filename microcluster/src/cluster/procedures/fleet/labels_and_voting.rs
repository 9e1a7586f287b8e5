//! Member settings that operators control: labels, and whether a member may vote and lead.

use microcluster_client::{MemberUpdate, Name, RoleWish};

use crate::cluster::procedures::fleet::Fleet;
use crate::cluster::tables::departures::Roster;
use crate::cluster::tables::marks::{labels_json, role_json, store_role};
use crate::cluster::tables::members::{self, MemberRow};
use crate::cluster::tables::{schema, tokens};
use crate::db::{self, Level, Transaction};

/// The maximum number of labels of a member.
pub const LABELS_MAX: usize = 64;

/// Why the labels or the role of a member were not changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MarkError {
    #[error("there is no member named {name}; `microctl cluster list` shows the members")]
    NotFound { name: Name },
    #[error("{name} would have {count} labels; at most {LABELS_MAX} are allowed")]
    TooManyLabels { name: Name, count: usize },
    #[error("{name} is the only member that may vote; first add another member, or allow another one to vote")]
    LastVoter { name: Name },
    #[error("cannot set this role: {}", schema::UPGRADING)]
    Upgrading,
    #[error("cannot change the member")]
    Database(#[source] db::Error),
}

impl From<db::Error> for MarkError {
    fn from(error: db::Error) -> MarkError {
        error.downcast::<MarkError>().unwrap_or_else(MarkError::Database)
    }
}

impl Fleet {
    /// Changes the labels of a member.
    pub async fn update_labels(&self, name: Name, update: MemberUpdate) -> Result<(), MarkError> {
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
                return Err(db::Error::other(MarkError::TooManyLabels { name: name.clone(), count: labels.len() }));
            }
            let sql = "UPDATE core_cluster_members SET labels = ?2 WHERE id = ?1";
            tx.execute(sql, (row.id.cast_signed(), labels_json(&labels))).map(drop)
        };
        Ok(self.system_db.local_transaction(change).await?)
    }

    /// Decides whether a member may vote and lead, or else the one that will join with the token for that name. The
    /// reconciler then changes the roles.
    pub async fn set_role(&self, name: Name, wish: RoleWish) -> Result<(), MarkError> {
        let (RoleWish { never_votes, never_leads, .. }, member) = (wish, name.clone());
        let change = move |tx: &Transaction<'_>| {
            let row = members::all_in(tx)?.into_iter().find(|row| row.identity.name == name);
            let token = tokens::all_in(tx)?.into_iter().find(|token| token.name == name);
            let token = token.filter(|token| row.as_ref().is_none_or(|row| row.token_id != Some(token.id)));
            if (never_leads || token.is_some()) && db::level_in(tx)?.internal < Level::SAFE_DEFAULTS {
                return Err(db::Error::other(MarkError::Upgrading));
            }
            if let Some(token) = token {
                let sql = "UPDATE core_token_records SET role = ?2 WHERE id = ?1";
                return tx.execute(sql, (token.id, role_json(wish))).map(drop);
            }
            let row = row.ok_or_else(|| db::Error::other(MarkError::NotFound { name: name.clone() }))?;
            if never_votes && !Roster::read_in(tx)?.staying_without(&row).any(MemberRow::may_vote) {
                return Err(db::Error::other(MarkError::LastVoter { name: name.clone() }));
            }
            // Makes the members decide again who runs the jobs.
            let sql = "UPDATE core_cluster_runner SET term = 0 WHERE member = ?1 AND ?2";
            tx.execute(sql, (row.id.cast_signed(), never_leads))?;
            store_role(tx, row.id, never_votes, never_leads)
        };
        self.system_db.local_transaction(change).await?;
        tracing::info!(%member, never_votes, never_leads, "an operator changed whether a member may vote and lead");
        self.local.wake_reconciler();
        Ok(())
    }
}

fn named(tx: &Transaction<'_>, name: &Name) -> Result<MemberRow, db::Error> {
    let row = members::all_in(tx)?.into_iter().find(|row| row.identity.name == *name);
    row.ok_or_else(|| db::Error::other(MarkError::NotFound { name: name.clone() }))
}
