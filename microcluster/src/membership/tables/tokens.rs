//! The table of join tokens, and the check of a presented token.

use microcluster_client::{Name, Secret, Timestamp};
use rusqlite::{Connection, Row};
use subtle::ConstantTimeEq;

use crate::db::{self, Transaction};
use crate::error::{Error, TransactionError};
use crate::membership::tables::columns::parsed;
use crate::membership::tables::members::{self, RowRole};
use crate::membership::tables::{marks, registrations};

/// Expired tokens stay, because the clock may be wrong. Beyond this number, each new token evicts the two oldest.
const EXPIRED_MAX: usize = 1_000;

/// One row of the token table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TokenRow {
    pub id: i64,
    pub name: Name,
    pub secret: Secret,
    /// Zero for never.
    pub expires_at: Timestamp,
}

/// Why a joiner's token is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum InvalidToken {
    #[error(
        "unknown join token: it was used, revoked, or created before the cluster was recovered; create a new one \
         with `microctl tokens add {name}` on a member"
    )]
    Unknown { name: Name },
    #[error(
        "the join token expired at {at}, and it is now {now}; create a new one with `microctl tokens add {name}` \
         on a member"
    )]
    Expired { name: Name, at: Timestamp, now: Timestamp },
    #[error(
        "the join token is for the name {token_name}, not for {name}; join with that name, or create a token with \
         `microctl tokens add {name}` on a member"
    )]
    ForOther { name: Name, token_name: Name },
}

impl TokenRow {
    pub fn is_expired(&self, now: Timestamp) -> bool {
        !self.expires_at.is_zero() && self.expires_at <= now
    }
}

/// All rows, by name.
pub(crate) fn all(db: &Connection) -> rusqlite::Result<Vec<TokenRow>> {
    db.prepare_cached(SELECT)?.query_map((), from_row)?.collect()
}

/// All rows, by name.
pub(crate) fn all_in(tx: &Transaction<'_>) -> Result<Vec<TokenRow>, db::Error> {
    tx.query(SELECT, (), from_row)
}

/// Adds a token for a name that no member has. Replaces an expired token that no joiner uses.
pub fn add(
    tx: &Transaction<'_>,
    name: &Name,
    secret: &Secret,
    expires_at: Timestamp,
    now: Timestamp,
) -> Result<(), TransactionError> {
    let members = members::all_in(tx)?;
    // These names count as free: a pending joiner's is reserved by its own token, and a leaving member's is released
    // soon.
    if members.iter().any(|row| row.identity.name == *name && !matches!(row.role, RowRole::Pending | RowRole::Leaving))
    {
        return Err(Error::conflict(format!(
            "a remote with name \"{name}\" already exists; it is a member: remove it first with `microctl cluster \
             remove {name} --keep-rows`, or use another name"
        ))
        .into());
    }
    let is_replaceable = |row: &TokenRow| row.is_expired(now) && members.iter().all(|one| one.token_id != Some(row.id));
    let count: i64 = tx.query_row("SELECT count(*) FROM core_token_records", (), |row| row.get(0))?;
    // The other tokens matter only if there are enough for an eviction.
    let may_evict = usize::try_from(count).is_ok_and(|count| count > EXPIRED_MAX);
    let rows = if may_evict { all_in(tx)? } else { tx.query(SELECT_ONE, [name.as_str()], from_row)? };
    let (present, mut others): (Vec<_>, Vec<_>) = rows.into_iter().partition(|row| row.name == *name);
    if !present.iter().all(is_replaceable) {
        return Err(name_taken(name).into());
    }
    others.retain(is_replaceable);
    others.sort_by_key(|row| row.expires_at);
    others.truncate(others.len().saturating_sub(EXPIRED_MAX).min(2));
    present.iter().chain(&others).try_for_each(|row| delete(tx, row.id))?;
    tx.execute(INSERT, (name.as_str(), secret.expose(), expires_at.to_string()))?;
    Ok(())
}

/// Adds a token that never expires, replaces any other for that name, and returns its id.
pub(crate) fn replace(tx: &Transaction<'_>, name: &Name, secret: &Secret) -> Result<i64, db::Error> {
    tx.execute("DELETE FROM core_token_records WHERE name = ?1", [name.as_str()])?;
    tx.execute(INSERT, (name.as_str(), secret.expose(), Timestamp::ZERO.to_string()))?;
    Ok(tx.last_insert_rowid())
}

/// Deletes a token after its use.
pub(crate) fn spend(tx: &Transaction<'_>, id: i64) -> Result<(), db::Error> {
    registrations::spent(tx, id)?;
    marks::spent(tx, id)?;
    delete(tx, id)
}

fn delete(tx: &Transaction<'_>, id: i64) -> Result<(), db::Error> {
    tx.execute("DELETE FROM core_token_records WHERE id = ?1", [id]).map(|_| ())
}

/// The token with this secret, if it lets a daemon join as `name` now.
pub fn check<'a>(
    tokens: &'a [TokenRow],
    secret: &Secret,
    name: &Name,
    now: Timestamp,
) -> Result<&'a TokenRow, InvalidToken> {
    let token = find(tokens, secret).ok_or_else(|| InvalidToken::Unknown { name: name.clone() })?;
    if token.name != *name {
        return Err(InvalidToken::ForOther { name: name.clone(), token_name: token.name.clone() });
    }
    if token.is_expired(now) {
        return Err(InvalidToken::Expired { name: name.clone(), at: token.expires_at, now });
    }
    Ok(token)
}

/// The token with this secret. Compares all rows, each in constant time, so that the time reveals neither the secret
/// nor the row.
pub(crate) fn find<'a>(tokens: &'a [TokenRow], secret: &Secret) -> Option<&'a TokenRow> {
    let given = secret.expose().as_bytes();
    let mut matching_row = None;
    for row in tokens {
        if bool::from(row.secret.expose().as_bytes().ct_eq(given)) {
            matching_row = Some(row);
        }
    }
    matching_row
}

/// An SQL condition: no member has joined with the token. Otherwise a member has joined with it or is being
/// rebuilt with it, and that member deletes it.
pub const IS_UNUSED: &str = "NOT EXISTS (SELECT 1 FROM core_cluster_members m \
                       WHERE m.role <> 'PENDING' AND m.token_id = core_token_records.id)";

/// The tokens that no member has joined with, by name.
pub fn unused(db: &Connection) -> rusqlite::Result<Vec<TokenRow>> {
    let sql = format!("SELECT id, name, secret, expires_at FROM core_token_records WHERE {IS_UNUSED} ORDER BY name");
    db.prepare_cached(&sql)?.query_map((), from_row)?.collect()
}

const INSERT: &str = "INSERT INTO core_token_records (name, secret, expires_at) VALUES (?1, ?2, ?3)";
const SELECT: &str = "SELECT id, name, secret, expires_at FROM core_token_records ORDER BY name";
const SELECT_ONE: &str = "SELECT id, name, secret, expires_at FROM core_token_records WHERE name = ?1";

fn from_row(row: &Row<'_>) -> rusqlite::Result<TokenRow> {
    let secret = Secret::new(row.get::<_, String>(2)?);
    Ok(TokenRow { id: row.get(0)?, name: parsed(row, 1)?, secret, expires_at: parsed(row, 3)? })
}

pub(crate) fn name_taken(name: &Name) -> Error {
    Error::conflict(format!(
        "a join token for {name} already exists; revoke it with `microctl tokens revoke {name}` or use another name \
         (UNIQUE constraint failed: internal_token_records.name)"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::db::Consistency;
    use crate::membership::join::token_encoding;
    use crate::membership::tables::members::NewMember;
    use crate::membership::tables::members::RowRole;
    use crate::membership::tables::members::tests::new_member;
    use crate::membership::tables::schema;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_token_is_listed_until_its_joiner_is_a_member() {
        let (_cluster, db) = schema::database().await;
        let roles =
            [RowRole::Pending, RowRole::Rebuilding, RowRole::Voter, RowRole::StandBy, RowRole::Spare, RowRole::Leaving];
        let added = db.local_transaction(move |tx| {
            replace(tx, &"unused".parse().unwrap(), &token_encoding::new_secret())?;
            for (number, role) in (2..).zip(roles) {
                let new = new_member(number, role);
                let token_id = Some(replace(tx, &new.identity.name, &token_encoding::new_secret())?);
                members::insert(tx, &NewMember { token_id, ..new })?;
            }
            Ok(())
        });
        added.await.unwrap();
        let unused = db.read(Consistency::Local, unused).await.unwrap();
        let names: Vec<_> = unused.iter().map(|token| token.name.as_str()).collect();
        assert_eq!(names, ["c2", "unused"]);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn adding_a_token_reads_only_the_token_of_its_name() {
        let (_cluster, db) = schema::database().await;
        let added = db.local_transaction(move |tx| {
            // Reading this row would fail.
            tx.execute(INSERT, ("other", "secret", "no time"))?;
            let name: Name = "new".parse().unwrap();
            let try_add = || add(tx, &name, &token_encoding::new_secret(), Timestamp::ZERO, Timestamp::now()).is_ok();
            Ok([all_in(tx).is_ok(), try_add(), try_add()])
        });
        assert_eq!(added.await.unwrap(), [false, true, false]);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_oldest_expired_tokens_are_evicted_if_there_are_many() {
        let (_cluster, db) = schema::database().await;
        let at = |second: usize| Timestamp::from_unix_seconds(second.try_into().unwrap()).unwrap();
        let first_names = db.local_transaction(move |tx| {
            for number in 1..=EXPIRED_MAX + 4 {
                tx.execute(INSERT, (format!("t{number:04}"), number.to_string(), at(number).to_string()))?;
            }
            // A joiner uses the oldest one.
            members::insert(tx, &NewMember { token_id: Some(1), ..new_member(2, RowRole::Pending) })?;
            let mut first_names = Vec::new();
            for name in ["x", "y", "z"] {
                add(tx, &name.parse().unwrap(), &token_encoding::new_secret(), Timestamp::ZERO, Timestamp::now())
                    .unwrap();
                let rows = all_in(tx)?;
                first_names.push(format!("{} {}", rows[0].name, rows[1].name));
            }
            Ok(first_names)
        });
        assert_eq!(first_names.await.unwrap(), ["t0001 t0004", "t0001 t0005", "t0001 t0005"]);
    }
}
