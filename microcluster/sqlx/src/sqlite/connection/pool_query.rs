//! Rejects a query on the pool itself whose effect would end with it, because its connection is then reset.

use std::panic::Location;
use std::path::Path;

use microcluster::db::{Statement, TransactionControl};
use microcluster_db::internal::{Pragma, Verb};
use sqlx_core::Error;

/// Fails if `caller` is a pool, and the statements leave a transaction open or writes forbidden.
///
/// sqlx does not tell a driver whether a query borrows its connection, so the place of the call has to. The version of
/// `sqlx-core` is pinned, and a test fails if that place moves.
pub(super) fn check_lasting(statements: &[Statement], caller: &Location<'_>) -> Result<(), Error> {
    let Some(effect) = lasting_effect(statements) else { return Ok(()) };
    if !Path::new(caller.file()).ends_with("src/pool/executor.rs") {
        return Ok(());
    }
    Err(Error::InvalidArgument(format!(
        "{effect} on the pool would not apply to the next statement, which gets another connection; use begin(), or \
         one connection from acquire()"
    )))
}

fn lasting_effect(statements: &[Statement]) -> Option<&'static str> {
    use TransactionControl::{Commit, Release, Rollback, RollbackTo, Savepoint};
    // The open savepoints, after `None` for a transaction from `BEGIN`.
    let (mut open, mut is_query_only) = (Vec::<Option<String>>::new(), false);
    for Statement { sql, .. } in statements {
        match TransactionControl::parse(sql) {
            Some(Commit | Rollback) => open.clear(),
            Some(Savepoint(name)) => open.push(Some(name)),
            Some(Release(name)) => open.truncate(position(&open, &name).unwrap_or(usize::MAX)),
            Some(RollbackTo(name)) => open.truncate(position(&open, &name).map_or(usize::MAX, |at| at + 1)),
            Some(_) => open.push(None),
            None if Verb::of(sql) == Verb::Pragma => {
                let pragma = Pragma::parse(sql).filter(|pragma| pragma.name.eq_ignore_ascii_case("query_only"));
                is_query_only = pragma.and_then(|pragma| pragma.is_on()).unwrap_or(is_query_only);
            }
            None => {}
        }
    }
    match open.first() {
        Some(Some(_)) => Some("SAVEPOINT"),
        Some(None) => Some("BEGIN"),
        None => is_query_only.then_some("PRAGMA query_only"),
    }
}

fn position(open: &[Option<String>], savepoint: &str) -> Option<usize> {
    open.iter().rposition(|name| name.as_ref().is_some_and(|name| name.eq_ignore_ascii_case(savepoint)))
}
