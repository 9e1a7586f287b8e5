//! Tickets: reusable credentials with which machines register to join the cluster.
//!
//! Machines authenticate the cluster by the ticket certificate, which every member presents for the
//! server name [`TICKET_SERVER_NAME`]. All tickets share it, so a machine with a revoked ticket can
//! still learn why it is rejected. It is created with the first ticket and deleted with the last.

pub(crate) mod routes;

use std::time::Duration;

use microcluster_client::{Fingerprint, HostAddress, Name, Secret, Ticket, TicketRecord, TicketRequest, Timestamp};
use rusqlite::{Connection, Row};

use crate::certificates::tls::{Generate, KeyPair, TICKET_SERVER_NAME};
use crate::db::{self, AsInternal, Consistency, Transaction};
use crate::error::Error;
use crate::membership::join::token_encoding;
use crate::membership::labels_and_voting::LABELS_MAX;
use crate::membership::tables::columns::{labels, parsed, time};
use crate::membership::tables::marks::{self, labels_json, role_json};
use crate::membership::tables::registrations;
use crate::modules::fleet::Fleet;

/// The lifetime of a ticket whose request states none.
const DEFAULT_LIFETIME: Duration = Duration::from_hours(30 * 24);
/// The maximum number of tickets.
const TICKETS_MAX: usize = 256;
/// The table that members watch to keep their copy of the key pair up to date.
pub const TABLE: &str = "core_cluster_tickets";

/// A row of the ticket table.
#[derive(Clone, Debug)]
pub struct TicketRow {
    pub record: TicketRecord,
    /// The SHA-256 of the secret.
    pub secret: Fingerprint,
}

impl TicketRow {
    /// Why no more machines can register with this ticket; `None` if they can.
    pub fn closed(&self, waiting: u64, now: Timestamp) -> Option<String> {
        let TicketRecord { name, expires_at, uses_max, uses, .. } = &self.record;
        if !expires_at.is_zero() && *expires_at <= now {
            return Some(format!("the ticket {name} expired at {expires_at}"));
        }
        let is_used_up = *uses_max > 0 && uses.saturating_add(waiting) >= *uses_max;
        is_used_up.then(|| format!("all {uses_max} uses of the ticket {name} are taken"))
    }
}

impl Fleet {
    /// The tickets, by name.
    pub async fn tickets(&self) -> Result<Vec<TicketRecord>, Error> {
        let now = self.local.now();
        let read = move |db: &Connection| Ok((all(db)?, registrations::all(db, now)?));
        let (rows, machines) = self.system_db.read(Consistency::Linearizable, read).await?;
        let record = |TicketRow { mut record, .. }: TicketRow| {
            record.waiting = registrations::waiting(&machines, &record.name);
            record
        };
        Ok(rows.into_iter().map(record).collect())
    }

    /// Creates a ticket, and returns it in encoded form.
    pub async fn add_ticket(&self, request: TicketRequest) -> Result<Secret, Error> {
        let lifetime = request.expire_after.unwrap_or(DEFAULT_LIFETIME);
        if request.approve && (lifetime.is_zero() || request.uses == 0) {
            return Err(Error::bad_request("a ticket with automatic approval needs an expiry and a number of uses"));
        }
        if request.labels.len() > LABELS_MAX {
            let (count, max) = (request.labels.len() as u64, LABELS_MAX as u64);
            return Err(too_many("labels", count, max));
        }
        let domain = request.failure_domain.filter(|domain| *domain != 0);
        // The column is a signed integer.
        let uses_max =
            i64::try_from(request.uses).map_err(|_| too_many("uses", request.uses, i64::MAX.unsigned_abs()))?;
        let now = self.local.now();
        let expires_at = match lifetime {
            Duration::ZERO => Timestamp::ZERO,
            after => now.checked_add(after).ok_or_else(|| {
                Error::bad_request(
                    "the ticket would expire after the year 9999; give a shorter time, or 0 for one that never expires",
                )
            })?,
        };
        let secret = token_encoding::new_secret();
        let hash = Fingerprint::of_der(secret.expose().as_bytes());
        let fresh = KeyPair::generate(&Generate { name: TICKET_SERVER_NAME, addresses: &[] })
            .map_err(|e| Error::internal(format!("cannot generate the ticket key: {e}")).caused_by(e))?;
        let wanted = request.clone();
        let add = move |tx: &Transaction<'_>| {
            let names: Vec<Name> = tx.query("SELECT name FROM core_cluster_tickets", (), |row| parsed(row, 0))?;
            let name = &wanted.name;
            if names.contains(name) {
                return Err(Error::conflict(format!(
                    "the ticket {name} already exists; revoke it with `microctl tickets revoke {name}`, or use another \
                     name"
                )));
            }
            let fresh_pair = || (fresh.certificate.pem.clone(), fresh.key_pem().expose().to_owned());
            let (certificate, key) = tx.query_optional(SELECT_KEY, (), key_pair)?.unwrap_or_else(fresh_pair);
            if names.len() >= TICKETS_MAX && !evict_expired(tx, now)? {
                let (count, max) = (names.len() as u64 + 1, TICKETS_MAX as u64);
                return Err(too_many("tickets", count, max));
            }
            let expiry = if expires_at.is_zero() { 0 } else { expires_at.unix_seconds() };
            tx.execute(
                "INSERT INTO core_cluster_tickets \
                 (name, secret, certificate, key, created_at, expires_at, uses_max, uses, labels, approve, \
                 failure_domain) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, 0, ?8, ?9, ?10)",
                rusqlite::params![
                    name.as_str(),
                    hash.to_string(),
                    certificate,
                    key,
                    now.unix_seconds(),
                    expiry,
                    uses_max,
                    labels_json(&wanted.labels),
                    wanted.approve,
                    domain.map(u64::cast_signed),
                ],
            )?;
            if let Some(role) = wanted.role {
                let sql = "UPDATE core_cluster_tickets SET role = ?2 WHERE name = ?1";
                tx.execute(sql, (name.as_str(), role_json(role)))?;
            }
            Ok(certificate)
        };
        let certificate = self.system_db.internal().try_local_transaction(add).await?;
        self.refresh_ticket_key().await?;
        let fingerprint = Fingerprint::of_pem(&certificate).map_err(db::Error::other)?;
        let mut addresses = request.addresses;
        if addresses.is_empty() {
            let trusted = self.local.trust.current();
            let by_name = |address| trusted.at(address).and_then(|member| member.host.clone());
            let stable = |address| by_name(address).unwrap_or_else(|| HostAddress::from(address));
            addresses = self.local.member_addresses().await?.into_iter().map(stable).collect();
        }
        tracing::info!(ticket = %request.name, approve = request.approve, "a ticket was created");
        let mut ticket = Ticket::new(request.name, secret, fingerprint, addresses);
        (ticket.failure_domain, ticket.role) = (domain, request.role);
        Ok(ticket.encode())
    }

    /// Revokes a ticket, and deletes the registrations that are waiting with it.
    pub async fn revoke_ticket(&self, name: Name) -> Result<(), Error> {
        let revoked = name.clone();
        self.system_db.internal().try_local_transaction(move |tx| revoke(tx, &revoked)).await?;
        tracing::info!(ticket = %name, "a ticket was revoked");
        Ok(())
    }

    /// Updates the key pair presented to registering machines to match the current tickets.
    pub async fn refresh_ticket_key(&self) -> Result<(), db::Error> {
        let pair = self.system_db.query_row(Consistency::Local, SELECT_KEY, (), key_pair).await?;
        let pair = pair.map(|(certificate, key)| KeyPair::parse(&certificate, &Secret::new(key))).transpose();
        self.ticket_key.set(pair.map_err(db::Error::other)?);
        Ok(())
    }
}

const SELECT_KEY: &str = "SELECT certificate, key FROM core_cluster_tickets ORDER BY created_at, name LIMIT 1";
/// `*` is for the column `role`, which the table may not have yet.
const SELECT: &str = "SELECT name, secret, created_at, expires_at, uses_max, uses, labels, approve, failure_domain, * \
                      FROM core_cluster_tickets ORDER BY name";

/// All tickets, by name.
pub fn all(db: &Connection) -> rusqlite::Result<Vec<TicketRow>> {
    db.prepare_cached(SELECT)?.query_map((), from_row)?.collect()
}

/// All tickets, by name.
pub fn all_in(tx: &Transaction<'_>) -> Result<Vec<TicketRow>, db::Error> {
    tx.query(SELECT, (), from_row)
}

fn revoke(tx: &Transaction<'_>, name: &Name) -> Result<(), Error> {
    registrations::forget_ticket(tx, name)?;
    match tx.execute("DELETE FROM core_cluster_tickets WHERE name = ?1", [name.as_str()])? {
        0 => Err(Error::not_found(format!("there is no ticket {name}; `microctl tickets list` shows the tickets"))),
        _ => Ok(()),
    }
}

/// Revokes the ticket that expired first. Returns whether there is one.
fn evict_expired(tx: &Transaction<'_>, now: Timestamp) -> Result<bool, Error> {
    let sql =
        "SELECT name FROM core_cluster_tickets WHERE expires_at BETWEEN 1 AND ?1 ORDER BY expires_at, name LIMIT 1";
    let Some(name) = tx.query_optional(sql, [now.unix_seconds()], |row| parsed(row, 0))? else { return Ok(false) };
    revoke(tx, &name).map(|()| true)
}

/// Counts the approval of a machine.
pub fn note_use(tx: &Transaction<'_>, name: &Name) -> Result<(), db::Error> {
    tx.execute("UPDATE core_cluster_tickets SET uses = uses + 1 WHERE name = ?1", [name.as_str()]).map(drop)
}

/// The certificate and the key, as PEM.
fn key_pair(row: &Row<'_>) -> rusqlite::Result<(String, String)> {
    Ok((row.get(0)?, row.get(1)?))
}

fn from_row(row: &Row<'_>) -> rusqlite::Result<TicketRow> {
    let mut record = TicketRecord::new(parsed(row, 0)?, time(row, 2)?, time(row, 3)?);
    record.uses_max = row.get::<_, i64>(4)?.unsigned_abs();
    record.uses = row.get::<_, i64>(5)?.unsigned_abs();
    record.labels = labels(row, 6)?;
    record.approve = row.get(7)?;
    record.failure_domain = row.get::<_, Option<i64>>(8)?.map(i64::cast_unsigned);
    record.role = marks::role(row)?;
    Ok(TicketRow { record, secret: parsed(row, 1)? })
}

fn too_many(what: &str, count: u64, max: u64) -> Error {
    Error::bad_request(format!("too many {what}: {count}; at most {max} are allowed"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::tables::schema;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn only_expired_tickets_are_evicted_and_the_oldest_first() {
        let (_cluster, db) = schema::database().await;
        let remaining = db.internal().try_local_transaction(|tx| {
            let sql = "INSERT INTO core_cluster_tickets \
                       (name, secret, certificate, key, created_at, expires_at, uses_max, uses, labels, approve) \
                       VALUES (?1, ?1, '', '', 1, ?2, 0, 0, '{}', 0)";
            for ticket in [("a", 0), ("b", 20), ("c", 10), ("d", 40)] {
                tx.execute(sql, ticket)?;
            }
            let mut remaining = Vec::new();
            while evict_expired(tx, Timestamp::from_unix_seconds(30).unwrap())? {
                let sql = "SELECT group_concat(name, '' ORDER BY name) FROM core_cluster_tickets";
                remaining.push(tx.query_row(sql, (), |row| row.get::<_, String>(0))?);
            }
            Ok::<_, Error>(remaining)
        });
        assert_eq!(remaining.await.unwrap(), ["abd", "ad"]);
    }
}
