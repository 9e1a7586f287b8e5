//! What a failed write leaves behind.
//!
//! With the conflict resolution `FAIL`, SQLite keeps the changes that a statement made before its violation. The log
//! has no form for a part of a statement, so the session reports that these changes were undone.

use rusqlite::ffi;

use super::{Session, SessionError, begin_under_lock};
use crate::database::Consistency;
use crate::entry::{Error, Statement, StatementResult};
use crate::sql::tokens;
use crate::state::reads::local_queries::Limits;
use crate::write::AsyncTransaction;

impl Session {
    /// Handles the `error` of a write outside a transaction. The leader tells neither what it has undone nor the result
    /// code, so a statement for which these are in doubt runs again on this member. The first run has changed nothing.
    pub(super) async fn examine(&self, statement: Statement, error: Error) -> Result<StatementResult, SessionError> {
        let error = SessionError::from(error);
        let keyword = match error.code() {
            // This action has the same message, but the code of a trigger.
            Some(ffi::SQLITE_CONSTRAINT_FOREIGNKEY) => "RESTRICT",
            Some(code) if code & 0xff == ffi::SQLITE_CONSTRAINT => "FAIL",
            _ => return Err(error),
        };
        if !self.may_use(keyword, &statement.sql).await? {
            return Err(self.refine(error).await);
        }
        self.write_locked(statement).await
    }

    /// Runs a write on this member, in a transaction of its own.
    pub(super) async fn write_locked(&self, statement: Statement) -> Result<StatementResult, SessionError> {
        let transaction = begin_under_lock(&self.database, self.settings.directives()).await?;
        let result = run_locked(&transaction, statement, self.limits, false).await?;
        transaction.commit().await?;
        Ok(result)
    }

    /// Resets `changes()` after a failed `INSERT`, `UPDATE` or `DELETE`, unless SQLite could not have started it.
    pub(super) async fn count_failure(&mut self, sql: &str, parameters: usize, error: &SessionError) {
        let has_started = match error.code().map(|extended| extended & 0xff) {
            Some(ffi::SQLITE_ERROR | ffi::SQLITE_TOOBIG) => {
                self.compile(sql).await.is_ok_and(|description| description.parameters.len() == parameters)
            }
            Some(ffi::SQLITE_AUTH) | None => false,
            Some(_) => true,
        };
        if has_started {
            self.counters.changes = 0;
        }
    }

    /// Whether `sql` or the schema has this keyword.
    async fn may_use(&self, keyword: &str, sql: &str) -> Result<bool, Error> {
        let has_keyword = |sql: &str| tokens(sql).any(|(_, token)| token.eq_ignore_ascii_case(keyword));
        let database = self.database.unrestricted();
        let consistency = Consistency::AtLeast(database.seen_index());
        let candidates = "SELECT sql FROM sqlite_schema WHERE sql LIKE '%' || ?1 || '%'";
        let schema: Vec<String> = database.query(consistency, candidates, [keyword], |row| row.get(0)).await?;
        Ok(has_keyword(sql) || schema.iter().any(|sql| has_keyword(sql)))
    }
}

/// Runs a statement under the write lock. A batch undoes everything after an error, so `FAIL` does not matter in it.
pub(super) async fn run_locked(
    transaction: &AsyncTransaction,
    statement: Statement,
    limits: Limits,
    is_in_batch: bool,
) -> Result<StatementResult, SessionError> {
    let sql = statement.sql.clone();
    let error = match transaction.run(statement, limits).await {
        Err(error @ Error::Constraint { .. }) => error,
        result => return Ok(result?),
    };
    let (code, keeps_changes) = transaction.last_violation(sql, error.to_string()).await?;
    if !keeps_changes || is_in_batch {
        return Err(SessionError::from(error).with_code(code));
    }
    let message = format!(
        "FAIL cannot keep a part of a statement in a replicated database, so all of it was undone; use ABORT or \
         IGNORE, or write one row at a time. The cause: {error}"
    );
    Err(Error::Refused { message }.into())
}
