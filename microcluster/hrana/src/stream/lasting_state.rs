//! Rejects a statement whose only effect may end with the pipeline that has sent it.
//!
//! Most drivers close the stream after a statement outside a transaction. The client would then continue as if its
//! transaction or pragma were in force: a write that it rolls back would already be committed, and a deletion would
//! cascade.
//!
//! Go's driver closes the stream in a later request. So `PRAGMA foreign_keys=OFF`, whose loss deletes rows, needs a
//! statement in its own pipeline even if that leaves the stream open.

use microcluster::client::sql::statements;
use microcluster::db::TransactionControl;
use microcluster_db::internal::{Pragma, Verb};

use super::Stream;
use crate::error::{Code, Error, FOREIGN_KEYS_OFF_URL};
use crate::request::{Request, Sql};

/// The lasting settings that are off in a new stream.
const SETTINGS: [&str; 3] = ["ignore_check_constraints", "legacy_alter_table", "query_only"];

impl Stream {
    /// Whether the requests close the stream without a statement that could use a transaction or a pragma.
    pub(super) fn closes_unused(&self, requests: &[Request]) -> bool {
        let Some(close) = requests.iter().position(|request| matches!(request, Request::Close)) else { return false };
        !requests[..close].iter().any(|request| self.has_statement(request, |sql| !sets_state(sql)))
    }

    /// Whether the request has a statement for which [`is_use`] holds.
    pub(super) fn has_use(&self, request: &Request) -> bool {
        self.has_statement(request, is_use)
    }

    pub(super) fn is_use(&self, sql: &Sql) -> bool {
        self.stored.text(sql).ok().is_none_or(is_use)
    }

    /// Fails if what `sql` sets may end unused. `is_followed` says whether the pipeline has a later use.
    pub(super) fn check_lasting(&self, sql: &str, is_followed: bool) -> Result<(), Error> {
        if !self.session.is_autocommit() {
            return Ok(());
        }
        if self.restores_foreign_keys && !is_followed && switched_keys(sql) == Some(false) {
            let message = format!(
                "PRAGMA foreign_keys=OFF may have no effect, because drivers close their connection after it; run it \
                 after BEGIN, or in one batch with the statements after it. {FOREIGN_KEYS_OFF_URL}"
            );
            return Err(Error::new(Code::SqliteError, message));
        }
        if !self.discards_state {
            return Ok(());
        }
        let (statement, advice) = match (TransactionControl::parse(sql), Pragma::parse(sql)) {
            (Some(TransactionControl::Savepoint(_)), _) => ("SAVEPOINT".to_owned(), "send BEGIN before it"),
            (Some(_), _) => ("BEGIN".to_owned(), "use the driver's transaction() or batch()"),
            (_, Some(pragma)) if pragma.is_on() == Some(true) && is_setting(&pragma.name) => {
                (format!("PRAGMA {}", pragma.name), "run it after BEGIN, or in one batch with the statements after it")
            }
            _ => return Ok(()),
        };
        let message =
            format!("{statement} would have no effect, because the driver closes its connection after it; {advice}");
        Err(Error::new(Code::SqliteError, message))
    }

    /// SQL that the pipeline has yet to store counts as wanted.
    fn has_statement(&self, request: &Request, is_wanted: fn(&str) -> bool) -> bool {
        let text = |sql| self.stored.text(sql).ok();
        match request {
            Request::Execute(stmt) => text(&stmt.sql).is_none_or(is_wanted),
            Request::Batch(steps) | Request::Series(steps) => {
                steps.iter().any(|step| text(&step.stmt.sql).is_none_or(is_wanted))
            }
            Request::Sequence(sql) => text(sql).is_none_or(|text| statements(text).any(|it| is_wanted(it.text))),
            _ => false,
        }
    }
}

/// The index of the last item that has a use, or 0. A use follows exactly the items before that index.
pub(super) fn last_use<T>(items: &[T], has_use: impl Fn(&T) -> bool) -> usize {
    items.get(1..).and_then(|later| later.iter().rposition(has_use)).map_or(0, |index| index + 1)
}

/// Whether a statement could use an earlier `PRAGMA foreign_keys=OFF`, or reverts it.
pub(super) fn is_use(sql: &str) -> bool {
    !sets_pragma(sql) || switched_keys(sql) == Some(true)
}

/// The value to which a statement sets `foreign_keys`.
fn switched_keys(sql: &str) -> Option<bool> {
    let pragma = (Verb::of(sql) == Verb::Pragma).then(|| Pragma::parse(sql))??;
    pragma.is_on().filter(|_| pragma.name.eq_ignore_ascii_case("foreign_keys"))
}

fn is_setting(name: &str) -> bool {
    SETTINGS.iter().any(|setting| setting.eq_ignore_ascii_case(name))
}

/// Whether a statement at most begins a transaction or sets a pragma.
fn sets_state(sql: &str) -> bool {
    use TransactionControl::{Begin, BeginImmediate, BeginReadOnly, Savepoint};
    sets_pragma(sql)
        || matches!(TransactionControl::parse(sql), Some(Begin | BeginImmediate | BeginReadOnly | Savepoint(_)))
}

/// Whether a statement at most sets a pragma.
fn sets_pragma(sql: &str) -> bool {
    match Verb::of(sql) {
        Verb::None => true,
        Verb::Pragma => Pragma::parse(sql).is_some_and(|pragma| pragma.value.is_some()),
        _ => false,
    }
}
