//! Records in the cluster settings that a removed member must delete its data, because the leader that
//! starts a removal may stop before it notifies the member.

use rusqlite::Connection;

use crate::db::{self, NodeId, Transaction};
use crate::membership::tables::settings;

const NOTE: &str = "INSERT INTO core_cluster_settings (name, value) VALUES (?1, '1') ON CONFLICT (name) DO NOTHING";
const IS_NOTED: &str = "SELECT count(*) FROM core_cluster_settings WHERE name = ?1";

/// Whether a member that is being removed is to delete its data.
pub fn is_noted(db: &Connection, id: NodeId) -> rusqlite::Result<bool> {
    db.query_row(IS_NOTED, [setting(id)], |row| row.get(0))
}

pub fn note(tx: &Transaction<'_>, id: NodeId) -> Result<(), db::Error> {
    tx.execute(NOTE, [setting(id)]).map(drop)
}

pub fn forget(tx: &Transaction<'_>, id: NodeId) -> Result<(), db::Error> {
    tx.execute(settings::DELETE, [setting(id)]).map(drop)
}

/// The name of the setting. The id is never used again.
fn setting(id: NodeId) -> String {
    format!("delete_data_of_{id}")
}
