//! The stored state of removals: a reservation while one is in progress, and a departure once the row is deleted.
//!
//! Reservations are cluster settings, so that they also work below the level that has the table of departures.

use std::collections::BTreeMap;

use microcluster_client::Name;
use rusqlite::{Connection, OptionalExtension, Row};
use serde::{Deserialize, Serialize};

use crate::db::{self, Transaction};
use crate::membership::tables::columns::bad_text;
use crate::membership::tables::members::{self, JoinId, MemberRow, RowRole};
use crate::membership::tables::{schema, settings};

const RESERVATIONS: &str = "SELECT CAST(substr(name, length('removal_of_') + 1) AS INTEGER), value \
                            FROM core_cluster_settings WHERE name GLOB 'removal_of_*'";
/// A joiner spends its token after `post_join`.
const UNFINISHED_JOINS: &str = "SELECT m.id FROM core_cluster_members m JOIN core_token_records t ON t.id = m.token_id";
/// How many departures are kept.
const DEPARTURES_MAX: i64 = 4096;

/// A removal that has passed its checks, so that `pre_remove` may have run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Reservation {
    pub force: bool,
    pub delete_data: bool,
    pub keep_rows: bool,
}

/// The members, with the joins and removals that are in progress.
#[derive(Clone, Debug, Default)]
pub(crate) struct Roster {
    pub rows: Vec<MemberRow>,
    /// The members whose join can still be rolled back.
    pub unfinished: Vec<db::NodeId>,
    pub reserved: BTreeMap<JoinId, Reservation>,
}

impl Roster {
    pub fn read(db: &Connection) -> rusqlite::Result<Roster> {
        let unfinished = db.prepare_cached(UNFINISHED_JOINS)?.query_map((), id)?.collect::<Result<_, _>>()?;
        Ok(Roster { rows: members::all(db)?, unfinished, reserved: reservations(db)? })
    }

    pub fn read_in(tx: &Transaction<'_>) -> Result<Roster, db::Error> {
        let reserved = tx.query(RESERVATIONS, (), reservation)?.into_iter().collect();
        Ok(Roster { rows: members::all_in(tx)?, unfinished: tx.query(UNFINISHED_JOINS, (), id)?, reserved })
    }

    pub fn find(&self, join: JoinId) -> Option<&MemberRow> {
        self.rows.iter().find(|row| row.join == join)
    }

    pub fn is_reserved(&self, row: &MemberRow) -> bool {
        self.reserved.contains_key(&row.join)
    }

    /// Whether the member's join can still be rolled back. A rebuild is no join.
    pub fn is_joining(&self, row: &MemberRow) -> bool {
        row.role == RowRole::Pending || row.role.is_full() && self.unfinished.contains(&row.id)
    }

    /// Whether a removal is committed and not finished.
    pub fn has_leaving(&self) -> bool {
        self.rows.iter().any(|row| row.role == RowRole::Leaving)
    }

    /// The joins, rebuilds and removals in progress. Each string completes "The member is …".
    pub fn membership_changes(&self) -> BTreeMap<Name, String> {
        let change = |row: &MemberRow| match row.role {
            role if role == RowRole::Leaving || self.is_reserved(row) => Some("being removed"),
            RowRole::Rebuilding => Some("being rebuilt"),
            _ => self.is_joining(row).then_some("joining"),
        };
        self.rows.iter().filter_map(|row| Some((row.identity.name.clone(), change(row)?.to_owned()))).collect()
    }

    /// The members other than `row` that remain whatever the outcome of the joins and removals in progress.
    pub fn staying_without<'a>(&'a self, row: &'a MemberRow) -> impl Iterator<Item = &'a MemberRow> {
        self.rows.iter().filter(move |other| {
            other.id != row.id
                && other.role.is_full()
                && !self.is_reserved(other)
                && !self.unfinished.contains(&other.id)
        })
    }
}

pub(crate) fn reservations(db: &Connection) -> rusqlite::Result<BTreeMap<JoinId, Reservation>> {
    if !schema::has_table(db, "core_cluster_settings")? {
        return Ok(BTreeMap::new());
    }
    db.prepare_cached(RESERVATIONS)?.query_map((), reservation)?.collect()
}

pub(crate) fn reserve(tx: &Transaction<'_>, join: JoinId, reservation: Reservation) -> Result<(), db::Error> {
    // Serializing booleans to JSON cannot fail.
    tx.execute(settings::PUT, (setting(join), serde_json::to_string(&reservation).unwrap_or_default())).map(drop)
}

pub(crate) fn release(tx: &Transaction<'_>, join: JoinId) -> Result<(), db::Error> {
    tx.execute(settings::DELETE, [setting(join)]).map(drop)
}

/// Stores a departure.
pub(crate) fn record(tx: &Transaction<'_>, join: JoinId, force: bool) -> Result<(), db::Error> {
    tx.execute("REPLACE INTO core_cluster_departures (join_id, forced) VALUES (?1, ?2)", (join.cast_signed(), force))?;
    tx.execute("DELETE FROM core_cluster_departures WHERE number <= ?1", [tx.last_insert_rowid() - DEPARTURES_MAX])?;
    Ok(())
}

/// Whether a member was removed by force. Also true if it has no stored departure, as for a dropped joiner.
pub(crate) fn was_forced(db: &Connection, join: JoinId) -> rusqlite::Result<bool> {
    let sql = "SELECT forced FROM core_cluster_departures WHERE join_id = ?1";
    Ok(db.query_row(sql, [join.cast_signed()], |row| row.get(0)).optional()?.unwrap_or(true))
}

fn setting(join: JoinId) -> String {
    format!("removal_of_{join}")
}

fn id(row: &Row<'_>) -> rusqlite::Result<u64> {
    Ok(row.get::<_, i64>(0)?.cast_unsigned())
}

fn reservation(row: &Row<'_>) -> rusqlite::Result<(JoinId, Reservation)> {
    Ok((id(row)?, serde_json::from_str(&row.get::<_, String>(1)?).map_err(|e| bad_text(1, e))?))
}
