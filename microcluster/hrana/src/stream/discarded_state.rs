//! Rejects a statement whose only effect ends with the pipeline that has sent it.
//!
//! Drivers close the stream after a statement outside a transaction. The client would then continue as if its
//! transaction or pragma were in force, and a write that it rolls back would already be committed.
//!
//! Schema tools send `PRAGMA foreign_keys` in this way, often without needing it. So that pragma is accepted, and the
//! session rejects a later statement that would cascade.

use microcluster::client::sql::statements;
use microcluster::db::TransactionControl;
use microcluster_db::internal::{Pragma, Verb};

use super::Stream;
use crate::error::{Code, Error};
use crate::request::{Request, Sql};

/// The lasting settings that are off in a new stream.
const SETTINGS: [&str; 3] = ["ignore_check_constraints", "legacy_alter_table", "query_only"];

impl Stream {
    /// Whether the requests close the stream without a statement that could use a transaction or a pragma.
    pub(super) fn closes_unused(&self, requests: &[Request]) -> bool {
        let Some(close) = requests.iter().position(|request| matches!(request, Request::Close)) else { return false };
        let is_state = |sql: &Sql| self.stored.text(sql).is_ok_and(sets_state);
        requests[..close].iter().all(|request| match request {
            Request::Execute(stmt) => is_state(&stmt.sql),
            Request::Batch(steps) | Request::Series(steps) => steps.iter().all(|step| is_state(&step.stmt.sql)),
            Request::Sequence(sql) => {
                self.stored.text(sql).is_ok_and(|text| statements(text).all(|statement| sets_state(statement.text)))
            }
            _ => true,
        })
    }

    /// Fails if the current pipeline would discard what `sql` sets.
    pub(super) fn check_lasting(&self, sql: &str) -> Result<(), Error> {
        if !self.discards_state || !self.session.is_autocommit() {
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
}

fn is_setting(name: &str) -> bool {
    SETTINGS.iter().any(|setting| setting.eq_ignore_ascii_case(name))
}

/// Whether a statement at most begins a transaction or sets a pragma.
fn sets_state(sql: &str) -> bool {
    use TransactionControl::{Begin, BeginImmediate, BeginReadOnly, Savepoint};
    match Verb::of(sql) {
        Verb::None => true,
        Verb::Pragma => Pragma::parse(sql).is_some_and(|pragma| pragma.value.is_some()),
        _ => matches!(TransactionControl::parse(sql), Some(Begin | BeginImmediate | BeginReadOnly | Savepoint(_))),
    }
}
