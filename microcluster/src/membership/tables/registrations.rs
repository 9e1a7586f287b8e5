//! SQL statements for the registrations table.

use std::collections::BTreeSet;

use microcluster_client::{Fingerprint, Name, RegistrationRecord, RegistrationState, Secret, Timestamp};
use rusqlite::{Connection, Row};

use crate::db::{self, NodeId, Transaction};
use crate::membership::tables::columns::{labels, parsed, time};
use crate::membership::tables::marks::{self, Marks, labels_json};
use crate::membership::tables::members;

/// How many removed machines are remembered.
const REMOVED_MAX: i64 = 10_000;

/// A row of the registrations table.
#[derive(Clone, Debug)]
pub struct MachineRow {
    pub record: RegistrationRecord,
    /// The secret of its join token.
    pub secret: Option<Secret>,
    /// It had a join token, which may have expired.
    pub was_approved: bool,
}

/// A machine counts as approved while it has a join token. If it loses the token, it is waiting again.
const SELECT: &str = "\
SELECT r.machine, r.name, r.address, r.ticket, r.version, r.since, r.labels, r.refused, t.name, t.secret, \
r.token IS NOT NULL, r.machine IN (SELECT machine FROM core_cluster_removed), t.expires_at \
FROM core_cluster_registrations r LEFT JOIN core_token_records t ON t.id = r.token ORDER BY r.since, r.machine";

/// All registrations, oldest first.
pub fn all(db: &Connection, now: Timestamp) -> rusqlite::Result<Vec<MachineRow>> {
    db.prepare_cached(SELECT)?.query_map((), |row| from_row(row, now))?.collect()
}

pub fn all_in(tx: &Transaction<'_>, now: Timestamp) -> Result<Vec<MachineRow>, db::Error> {
    tx.query(SELECT, (), |row| from_row(row, now))
}

pub fn find(tx: &Transaction<'_>, machine: Fingerprint, now: Timestamp) -> Result<Option<MachineRow>, db::Error> {
    Ok(all_in(tx, now)?.into_iter().find(|row| row.record.fingerprint == machine))
}

/// How many machines wait with a ticket.
pub fn waiting(machines: &[MachineRow], ticket: &Name) -> u64 {
    let waits = |row: &&MachineRow| {
        row.record.ticket == *ticket && row.record.state == RegistrationState::Waiting && !row.was_approved
    };
    machines.iter().filter(waits).count() as u64
}

/// Inserts or replaces the registration of a waiting machine.
pub fn put(tx: &Transaction<'_>, record: &RegistrationRecord) -> Result<(), db::Error> {
    let RegistrationRecord { fingerprint, name, address, ticket, version, since, labels, .. } = record;
    tx.execute(
        "INSERT INTO core_cluster_registrations (machine, name, address, ticket, version, since, labels, refused) \
         VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, 0) ON CONFLICT (machine) DO UPDATE SET name = excluded.name, \
         address = excluded.address, ticket = excluded.ticket, version = excluded.version, labels = excluded.labels",
        rusqlite::params![
            fingerprint.to_string(),
            name.as_str(),
            address.to_string(),
            ticket.as_str(),
            version,
            since.unix_seconds(),
            labels_json(labels),
        ],
    )
    .map(drop)
}

/// Records the join token of an approved machine.
pub fn approved(tx: &Transaction<'_>, machine: Fingerprint, token: i64) -> Result<(), db::Error> {
    let sql = "UPDATE core_cluster_registrations SET token = ?2, refused = 0 WHERE machine = ?1";
    tx.execute(sql, (machine.to_string(), token))?;
    tx.execute("DELETE FROM core_cluster_removed WHERE machine = ?1", [machine.to_string()]).map(drop)
}

/// Rejects a machine and revokes its join token; returns whether it has registered.
pub fn reject(tx: &Transaction<'_>, machine: Fingerprint) -> Result<bool, db::Error> {
    revoke_token(tx, machine)?;
    let sql = "UPDATE core_cluster_registrations SET refused = 1, token = NULL WHERE machine = ?1";
    Ok(tx.execute(sql, [machine.to_string()])? == 1)
}

/// Deletes a machine's registration and revokes its join token.
pub fn forget(tx: &Transaction<'_>, machine: Fingerprint) -> Result<(), db::Error> {
    revoke_token(tx, machine)?;
    tx.execute("DELETE FROM core_cluster_registrations WHERE machine = ?1", [machine.to_string()]).map(drop)
}

fn revoke_token(tx: &Transaction<'_>, machine: Fingerprint) -> Result<(), db::Error> {
    let sql = "DELETE FROM core_token_records \
               WHERE id = (SELECT token FROM core_cluster_registrations WHERE machine = ?1)";
    tx.execute(sql, [machine.to_string()]).map(drop)
}

/// Deletes a ticket's waiting and rejected registrations. Approved machines can still join.
pub fn forget_ticket(tx: &Transaction<'_>, ticket: &Name) -> Result<(), db::Error> {
    let sql = "DELETE FROM core_cluster_registrations \
               WHERE ticket = ?1 AND (token IS NULL OR token NOT IN (SELECT id FROM core_token_records))";
    tx.execute(sql, [ticket.as_str()]).map(drop)
}

/// Gives a new member the marks for its token, with the labels and the key of the machine that has that token.
pub fn mark_member(tx: &Transaction<'_>, token: i64, member: NodeId) -> Result<(), db::Error> {
    let sql = "SELECT machine, labels FROM core_cluster_registrations WHERE token = ?1";
    let machines = tx.query(sql, [token], |row| Ok((parsed::<Fingerprint>(row, 0)?, labels(row, 1)?)))?;
    let mut marks = marks::of_joiner(tx, token)?;
    for (machine, labels) in machines {
        marks.labels.extend(labels);
        marks.machine = Some(machine);
    }
    marks.store(tx, member)
}

/// Deletes the registration whose join token was spent, because its machine is now a member.
pub fn spent(tx: &Transaction<'_>, token: i64) -> Result<(), db::Error> {
    tx.execute("DELETE FROM core_cluster_registrations WHERE token = ?1", [token]).map(drop)
}

/// Remembers the machine of a removed member, because no ticket may approve it automatically again. A machine that
/// gives up its join is still registered, and was not removed by an operator.
pub fn remember_removed(tx: &Transaction<'_>, marks: &Marks, now: Timestamp) -> Result<(), db::Error> {
    let Some(machine) = marks.machine else { return Ok(()) };
    tx.execute(
        "INSERT INTO core_cluster_removed (machine, removed_at) SELECT ?1, ?2 \
         WHERE ?1 NOT IN (SELECT machine FROM core_cluster_registrations) \
         ON CONFLICT (machine) DO UPDATE SET removed_at = excluded.removed_at",
        (machine.to_string(), now.unix_seconds()),
    )?;
    let sql = "DELETE FROM core_cluster_removed WHERE machine IN (SELECT machine FROM core_cluster_removed \
               ORDER BY removed_at DESC, machine LIMIT -1 OFFSET ?1)";
    tx.execute(sql, [REMOVED_MAX]).map(drop)
}

pub fn was_removed(tx: &Transaction<'_>, machine: Fingerprint) -> Result<bool, db::Error> {
    let sql = "SELECT count(*) FROM core_cluster_removed WHERE machine = ?1";
    tx.query_row(sql, [machine.to_string()], |row| Ok(row.get::<_, i64>(0)? > 0))
}

/// A name for a machine: its host name, with a part of its fingerprint if another machine or member has that name.
pub fn free_name(tx: &Transaction<'_>, machine: &RegistrationRecord, now: Timestamp) -> Result<Name, db::Error> {
    let members = members::all_in(tx)?.into_iter().map(|row| row.identity.name);
    let tokens: Vec<Name> = tx.query("SELECT name FROM core_token_records", (), |row| parsed(row, 0))?;
    let others = all_in(tx, now)?.into_iter().filter(|row| row.record.fingerprint != machine.fingerprint);
    let taken: BTreeSet<Name> = members.chain(tokens).chain(others.map(|row| row.record.name)).collect();
    let fingerprint = machine.fingerprint.to_string();
    let longer = |digits: usize| format!("{}-{}", machine.name, &fingerprint[..digits]).parse::<Name>();
    let names = std::iter::once(Ok(machine.name.clone())).chain([6, 12].map(longer));
    let free = names.filter_map(Result::ok).find(|name| !taken.contains(name));
    // The host name may be too long to take a suffix.
    let generated = || format!("machine-{}", &fingerprint[..48]).parse::<Name>();
    free.map_or_else(|| generated().map_err(db::Error::other), Ok)
}

/// A token that has expired by `now` does not count.
fn from_row(row: &Row<'_>, now: Timestamp) -> rusqlite::Result<MachineRow> {
    let expires_at = row.get::<_, Option<String>>(12)?.and_then(|text| text.parse::<Timestamp>().ok());
    let is_valid = expires_at.is_some_and(|at| at.is_zero() || at > now);
    let mut record = RegistrationRecord::new(parsed(row, 0)?, parsed(row, 1)?, parsed(row, 2)?, parsed(row, 3)?);
    record.version = row.get(4)?;
    record.since = time(row, 5)?;
    record.labels = labels(row, 6)?;
    record.was_removed = row.get(11)?;
    if is_valid {
        record.joins_as = Some(parsed(row, 8)?);
    }
    record.state = match row.get::<_, bool>(7)? {
        true => RegistrationState::Refused,
        false if is_valid => RegistrationState::Approved,
        false => RegistrationState::Waiting,
    };
    let secret = row.get::<_, Option<String>>(9)?.filter(|_| is_valid).map(Secret::new);
    Ok(MachineRow { record, secret, was_approved: row.get(10)? })
}
