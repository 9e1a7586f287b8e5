//! How many users, credentials and groups there can be.
//!
//! Expired users and credentials stay, because the clock may be wrong. They are evicted only to make way at a limit.
//!
//! The one that expired first is evicted first. Expired tickets are evicted in the same way once there are 256 tickets,
//! and expired join tokens once there are more than 1,000 of them.

use microcluster_client::{Name, Timestamp};

use crate::db::Transaction;
use crate::error::Error;
use crate::membership::tables::columns::parsed;

/// The maximum numbers of users and of credentials in the cluster.
const USERS_MAX: i64 = 10_000;
const CREDENTIALS_MAX: i64 = 20_000;
/// The maximum number of valid credentials of one user. As many expired ones are kept, so that no valid credential is
/// deleted when a wrong clock makes all of them look expired.
pub(super) const OWN_CREDENTIALS_MAX: i64 = 32;
/// The maximum number of groups of one user.
pub(super) const GROUPS_MAX: usize = 32;

pub(super) fn check_count(count: i64, max: i64, what: &'static str) -> Result<(), Error> {
    if count < max {
        Ok(())
    } else {
        Err(Error::conflict(format!("there are already {max} {what}, which is the maximum; revoke some first")))
    }
}

/// Checks that another user can be added. At the limit, returns the user to evict: the one who has had no valid
/// credential for the longest time.
pub(super) fn admit_user(tx: &Transaction<'_>, now: Timestamp) -> Result<Option<Name>, Error> {
    let users: i64 = tx.query_row("SELECT count(*) FROM core_cluster_users", (), |row| row.get(0))?;
    if users < USERS_MAX {
        return Ok(None);
    }
    let oldest = "SELECT name, (SELECT coalesce(max(expires_at), 0) FROM core_cluster_credentials WHERE user = name) \
                  AS at FROM core_cluster_users WHERE at <= ?1 ORDER BY at, name LIMIT 1";
    match tx.query_optional(oldest, [now.unix_seconds()], |row| parsed::<Name>(row, 0))? {
        Some(name) => Ok(Some(name)),
        None => check_count(users, USERS_MAX, "users").map(|()| None),
    }
}

/// Checks that another credential can be added. At the limit, evicts those that expired first.
pub(super) fn admit_credential(tx: &Transaction<'_>, now: Timestamp) -> Result<(), Error> {
    let rows: i64 = tx.query_row("SELECT count(*) FROM core_cluster_credentials", (), |row| row.get(0))?;
    if rows >= CREDENTIALS_MAX {
        let valid = "SELECT count(*) FROM core_cluster_credentials WHERE expires_at > ?1";
        check_count(tx.query_row(valid, [now.unix_seconds()], |row| row.get(0))?, CREDENTIALS_MAX, "credentials")?;
        let sql = "DELETE FROM core_cluster_credentials WHERE fingerprint IN (SELECT fingerprint \
                   FROM core_cluster_credentials WHERE expires_at <= ?1 ORDER BY expires_at, fingerprint LIMIT ?2)";
        tx.execute(sql, (now.unix_seconds(), rows + 1 - CREDENTIALS_MAX))?;
    }
    Ok(())
}
