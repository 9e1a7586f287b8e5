//! `Internal::write`, the entry point of every SQL write outside a transaction.
//!
//! It validates the SQL, and adds the caller's permissions and idempotency key. `microcluster_client::sql::statements`
//! splits scripts before they are sent, and SQLite's parser when they run. Property tests check that both agree.

use futures_util::future::BoxFuture;
use microcluster_client::sql::statements;
use sha2::{Digest, Sha256};

use super::Database;
use super::scripts::{parts, without_end};
use crate::entry::{Body, Error, IdempotencyKey, QueryResult, Statement, Write};
use crate::sql::{begins_with, contains, unsupported_vacuum, unused_setting, unused_temporary};
use crate::state::WriteTarget;
use crate::support::internal_handle::Internal;
use crate::write::Repetition;

/// What the texts of a write may contain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WriteForm {
    /// Each text is one statement.
    Statements,
    /// One script without parameters.
    Script,
    /// A text without parameters may have any number of statements, and errors name their position.
    Parts,
    /// Like `Parts`, for one chunk of a longer script. A transaction, or a span without foreign keys, may begin in one
    /// chunk and end in another.
    Chunk,
}

#[allow(missing_docs)]
pub struct WriteOptions<'a> {
    pub form: WriteForm,
    pub key: Option<SentKey<'a>>,
    /// The SQL is the daemon's own, or the caller has validated it and knows that it writes.
    pub is_checked: bool,
}

/// The largest number of a key. It is enough for the milliseconds since 1970.
const KEY_NUMBER_MAX: u64 = (1 << 43) - 1;

/// An idempotency key as a client has sent it.
#[allow(missing_docs)]
pub struct SentKey<'a> {
    /// Identifies the user. Keys of different owners are unrelated.
    pub owner: &'a str,
    pub name: &'a str,
    pub number: Option<u64>,
}

impl From<WriteForm> for WriteOptions<'_> {
    fn from(form: WriteForm) -> Self {
        WriteOptions { form, key: None, is_checked: false }
    }
}

impl Database {
    /// Sends `body` to the leader, with the handle's permissions. Returns its log index and its results.
    pub(super) async fn submit(
        &self,
        body: Body,
        key: Option<IdempotencyKey>,
    ) -> Result<(u64, Vec<QueryResult>), Error> {
        self.inner.transactions.check_not_inside()?;
        self.check_may_write()?;
        if Repetition::applies(self.caller.scope) {
            let results = Box::pin(self.inner.transactions.dry_run(&self.caller, body)).await?;
            return Ok((self.seen_index(), results));
        }
        let write = Write { permissions: self.caller.permissions.clone(), key: key.map(Box::new), ..body.into() };
        self.inner.forwarder.submit(&self.caller, write).await
    }

    /// Even statements that only read go through the log, because the first attempt may have dropped what they read.
    async fn submit_keyed(&self, key: SentKey<'_>, body: Body) -> Result<Vec<QueryResult>, Error> {
        if key.number.is_some_and(|number| number > KEY_NUMBER_MAX) {
            let message = format!("the number of a write is at most {KEY_NUMBER_MAX}; count from 1");
            return Err(Error::Refused { message });
        }
        let name = postcard::to_vec(&(key.owner, key.name, key.number.is_some())).map_err(Error::other)?;
        let statements = postcard::to_vec(&body).map_err(Error::other)?;
        let key = IdempotencyKey {
            name: digest(&name),
            number: key.number.map(u64::cast_signed),
            statements: i64::from_be_bytes(digest(&statements)),
            shared_id: None,
        };
        Ok(self.submit(body, Some(key)).await?.1)
    }
}

/// Submits a write with all its options.
impl Internal<Database> {
    /// Runs `texts` as one transaction. If their key was sent before, returns the results of the first attempt instead.
    ///
    /// # Errors
    /// As [`Database::sql`]. With a key, also [`KeyReused`](crate::internal::KeyReused) or
    /// [`Undone`](crate::internal::Undone) inside an [`Error::Other`], and [`Error::Conflict`] if the client has sent a
    /// higher number.
    pub fn write<'a>(
        &'a self,
        texts: Vec<Statement>,
        options: WriteOptions<'a>,
    ) -> BoxFuture<'a, Result<Vec<QueryResult>, Error>> {
        Box::pin(async move {
            let WriteOptions { form, key, is_checked } = options;
            if !is_checked {
                check(&texts, form)?;
                if self.is_read_only() {
                    return Box::pin(self.read_parts(texts)).await;
                }
            }
            let is_piece = form == WriteForm::Chunk;
            if let Some(key) = key {
                return Box::pin(self.submit_keyed(key, Body::Parts { parts: bound(texts)?, is_piece })).await;
            }
            let target = texts.last().and_then(|text| WriteTarget::of(&text.sql));
            let body = match form {
                WriteForm::Script => Body::Script(texts.into_iter().map(|text| text.sql).collect()),
                WriteForm::Parts | WriteForm::Chunk => Body::Parts { parts: texts, is_piece },
                WriteForm::Statements => Body::Statements(texts.into()),
            };
            let (_, results) = self.submit(body, None).await?;
            if let (Some(target), Some(result)) = (target, results.last()) {
                target.note(result);
            }
            Ok(results)
        })
    }
}

fn check(texts: &[Statement], form: WriteForm) -> Result<(), Error> {
    let texts = texts.iter().map(|text| text.sql.as_str());
    if form == WriteForm::Statements {
        return check_effect(texts);
    }
    texts.clone().try_for_each(|sql| without_end(sql).map(drop))?;
    // The sender of a chunk repeats its settings in the next one.
    if form == WriteForm::Chunk {
        return Ok(());
    }
    check_effect(texts)
}

/// Rejects a request whose sender expects a setting or a temporary table to outlast it.
pub(super) fn check_effect<'a>(texts: impl Iterator<Item = &'a str> + Clone) -> Result<(), Error> {
    // Most requests need not be split.
    if !texts.clone().any(|sql| contains(sql, "PRAGMA") || contains(sql, "TEMP") || begins_with(sql, &["VACUUM"])) {
        return Ok(());
    }
    let request = texts.flat_map(statements).map(|statement| statement.text);
    let reason = request.clone().find_map(unsupported_vacuum);
    let reason = reason.or_else(|| unused_setting(request.clone())).or_else(|| unused_temporary(request));
    reason.map_or(Ok(()), |message| Err(Error::Refused { message }))
}

/// Splits each text that has parameters into statements with their own values. The result is part of a key's digest,
/// so it must be the same in every version.
fn bound(texts: Vec<Statement>) -> Result<Vec<Statement>, Error> {
    let mut statements = Vec::new();
    for Statement { sql, parameters } in texts {
        let sql = without_end(&sql)?;
        let split = if parameters.is_empty() { None } else { parts(sql, &parameters)? };
        statements.extend(split.unwrap_or_else(|| vec![Statement { sql: sql.to_owned(), parameters }]));
    }
    Ok(statements)
}

/// The first `N` bytes of the SHA-256.
fn digest<const N: usize>(bytes: &[u8]) -> [u8; N] {
    let digest = Sha256::digest(bytes);
    std::array::from_fn(|index| digest[index])
}
