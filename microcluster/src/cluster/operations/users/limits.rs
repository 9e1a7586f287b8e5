//! How many users, credentials and groups there can be.
//!
//! Expired users and credentials stay, because the clock may be wrong. They are evicted only to make way at a limit.

use microcluster_client::{Name, Timestamp};

use super::UserError;
use crate::cluster::tables::columns::parsed;
use crate::db::{self, Transaction};

/// Most users, and most credentials of all users and of one.
const USERS_MAX: i64 = 10_000;
pub(super) const CREDENTIALS_MAX: i64 = 20_000;
/// Of the expired credentials of a user, as many stay as there can be valid ones. So a wrong clock, by which all have
/// expired, deletes no valid one.
pub(super) const OWN_CREDENTIALS_MAX: i64 = 32;
/// Most groups of one user.
pub(super) const GROUPS_MAX: usize = 32;

pub(super) fn check_count(count: i64, max: i64, what: &'static str) -> Result<(), db::Error> {
    if count < max { Ok(()) } else { Err(db::Error::other(UserError::TooMany { what, max })) }
}

/// Checks that there may be another user. At the limit, returns the user to evict: the one who has had no valid
/// credential for the longest time. Access that modules have granted to the name stays, as it does for an expired user.
pub(super) fn admit_user(tx: &Transaction<'_>, now: Timestamp) -> Result<Option<Name>, db::Error> {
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

/// Evicts the credentials that expired first, so that the table is within its limit with one more.
pub(super) fn evict_credentials(tx: &Transaction<'_>, now: Timestamp) -> Result<(), db::Error> {
    let rows: i64 = tx.query_row("SELECT count(*) FROM core_cluster_credentials", (), |row| row.get(0))?;
    if rows >= CREDENTIALS_MAX {
        let sql = "DELETE FROM core_cluster_credentials WHERE fingerprint IN (SELECT fingerprint \
                   FROM core_cluster_credentials WHERE expires_at <= ?1 ORDER BY expires_at, fingerprint LIMIT ?2)";
        tx.execute(sql, (now.unix_seconds(), rows + 1 - CREDENTIALS_MAX))?;
    }
    Ok(())
}
