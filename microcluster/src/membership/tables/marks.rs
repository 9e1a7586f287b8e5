//! The columns of a member's row that operators control: its labels, and whether it may vote and lead.

use microcluster_client::{Fingerprint, Labels, RoleWish};
use rusqlite::Row;

use super::columns::{new_column, new_parsed};
use crate::db::{self, NodeId, Statement, Transaction};

/// The marks in a member's row. They stay with the member when it gets a new id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Marks {
    pub labels: Labels,
    /// The member never becomes a voter or a stand-by.
    pub never_votes: bool,
    /// The member leads and runs cluster-wide jobs only while no other member can.
    pub never_leads: bool,
    /// The certificate that the member registered with, if it joined with a ticket.
    pub machine: Option<Fingerprint>,
}

impl Marks {
    /// Reads the columns, which are missing until the cluster has its newest tables.
    pub fn of_row(row: &Row<'_>) -> rusqlite::Result<Marks> {
        Ok(Marks {
            labels: new_parsed(row, "labels", |text| serde_json::from_str::<Labels>(text))?.unwrap_or_default(),
            never_votes: new_column::<bool>(row, "never_votes")?.unwrap_or_default(),
            never_leads: new_column::<bool>(row, "never_leads")?.unwrap_or_default(),
            machine: new_parsed(row, "machine", str::parse::<Fingerprint>)?,
        })
    }

    /// Writes the marks into a row. Does nothing if they are all defaults, because the table may lack the columns.
    pub fn store(&self, tx: &Transaction<'_>, id: NodeId) -> Result<(), db::Error> {
        if *self == Marks::default() {
            return Ok(());
        }
        store_role(tx, id, self.never_votes, self.never_leads)?;
        let sql = "UPDATE core_cluster_members SET labels = ?2, machine = ?3 WHERE id = ?1";
        let machine = self.machine.map(|machine| machine.to_string());
        tx.execute(sql, (id.cast_signed(), labels_json(&self.labels), machine)).map(drop)
    }

    /// Keeps the marks for the member that joins under this name.
    pub fn keep_for(&self, name: &str) -> Statement {
        let insert = Statement::new("REPLACE INTO core_cluster_kept_marks VALUES (?1, ?2, ?3, ?4)").bind(name);
        insert.bind(labels_json(&self.labels)).bind(self.never_votes).bind(self.never_leads)
    }
}

/// Writes whether a member may vote and lead.
pub fn store_role(tx: &Transaction<'_>, id: NodeId, never_votes: bool, never_leads: bool) -> Result<(), db::Error> {
    let sql = "UPDATE core_cluster_members SET never_votes = ?2, never_leads = ?3 WHERE id = ?1";
    tx.execute(sql, (id.cast_signed(), never_votes, never_leads)).map(drop)
}

/// The marks of a joiner: those that are kept for its name, overridden by the role in its token.
pub fn of_joiner(tx: &Transaction<'_>, token: i64) -> Result<Marks, db::Error> {
    let sql = "SELECT * FROM core_token_records LEFT JOIN core_cluster_kept_marks USING (name) WHERE id = ?1";
    let (mut marks, role) = tx.query_row(sql, [token], |row| Ok((Marks::of_row(row)?, role(row)?)))?;
    if let Some(role) = role {
        (marks.never_votes, marks.never_leads) = (role.never_votes, role.never_leads);
    }
    Ok(marks)
}

/// Deletes the marks that were kept for the joiner with this token, because its own row has them now.
pub fn spent(tx: &Transaction<'_>, token: i64) -> Result<(), db::Error> {
    let sql = "DELETE FROM core_cluster_kept_marks WHERE name = (SELECT name FROM core_token_records WHERE id = ?1)";
    tx.execute(sql, [token]).map(drop)
}

/// The column `role` of a token or a ticket.
pub fn role(row: &Row<'_>) -> rusqlite::Result<Option<RoleWish>> {
    new_parsed(row, "role", |text| serde_json::from_str::<RoleWish>(text))
}

/// The stored form of that column.
pub fn role_json(role: RoleWish) -> String {
    // Serializing booleans to JSON cannot fail.
    serde_json::to_string(&role).unwrap_or_default()
}

/// The labels in their stored JSON form.
pub fn labels_json(labels: &Labels) -> String {
    // Serializing strings to JSON cannot fail.
    serde_json::to_string(labels).unwrap_or_default()
}
