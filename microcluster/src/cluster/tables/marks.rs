//! The columns of a member's row that operators control: its labels and whether it may vote.

use microcluster_client::{Fingerprint, Labels};
use rusqlite::Row;

use super::columns::{new_column, new_parsed};
use crate::db::{self, NodeId, Transaction};

/// The marks in a member's row. They stay with the member when it gets a new id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Marks {
    pub labels: Labels,
    /// The member never becomes a voter or a stand-by.
    pub never_votes: bool,
    /// The certificate that the member registered with, if it joined with a ticket.
    pub machine: Option<Fingerprint>,
}

impl Marks {
    /// Reads the columns, which are missing until the cluster has its newest tables.
    pub fn of_row(row: &Row<'_>) -> rusqlite::Result<Marks> {
        Ok(Marks {
            labels: new_parsed(row, "labels", |text| serde_json::from_str::<Labels>(text))?.unwrap_or_default(),
            never_votes: new_column::<bool>(row, "never_votes")?.unwrap_or_default(),
            machine: new_parsed(row, "machine", str::parse::<Fingerprint>)?,
        })
    }

    /// Writes the marks into a row. Does nothing if they are all defaults, because the table may lack the columns.
    pub fn store(&self, tx: &Transaction<'_>, id: NodeId) -> Result<(), db::Error> {
        if *self == Marks::default() {
            return Ok(());
        }
        let sql = "UPDATE core_cluster_members SET labels = ?2, never_votes = ?3, machine = ?4 WHERE id = ?1";
        let machine = self.machine.map(|machine| machine.to_string());
        tx.execute(sql, (id.cast_signed(), labels_json(&self.labels), self.never_votes, machine)).map(drop)
    }
}

/// The labels in their stored JSON form.
pub fn labels_json(labels: &Labels) -> String {
    // Serializing strings to JSON cannot fail.
    serde_json::to_string(labels).unwrap_or_default()
}
