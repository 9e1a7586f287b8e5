//! Reports to the current request whether a write may have been committed, so that its response does not invite a
//! repetition. Plain writes, closures and interactive transactions all report here.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use microcluster_client::internal::CallScope;
pub(super) use microcluster_client::internal::Effect;
use microcluster_client::sql::statements;

use crate::entry::{Body, Error, QueryResult, Write};
use crate::sql::{Verb, begins_with, tokens};
use crate::state::Replica;
use crate::support::requester::Requester;
use crate::support::tasks;

/// The largest write that is examined for having changed nothing. A larger one always counts as an effect, so that no
/// request retains much SQL.
const EXAMINED_BYTES_MAX: usize = 16 << 10;
const PROOF_TIMEOUT: Duration = Duration::from_secs(2);
const CATCH_UP_PAUSE: Duration = Duration::from_millis(2);

/// `outcome` is whether the write has committed a change, or its error.
pub(super) fn settle(effect: Effect, outcome: Result<bool, &Error>) {
    match outcome {
        Ok(true) | Err(Error::OutcomeUnknown { .. } | Error::ResultLost | Error::ResultMismatch { .. }) => {}
        Ok(false) => effect.withdraw(),
        Err(_) => {
            Requester::note_failure();
            effect.withdraw();
        }
    }
}

/// The SQL of a request's plain write, if it could turn out to change nothing. A write with an idempotency key always
/// has an effect, because the key is stored.
pub(super) fn to_examine(write: &Write) -> Option<Body> {
    let is_examined = CallScope::current().is_some() && write.key.is_none() && write.size() <= EXAMINED_BYTES_MAX;
    is_examined.then(|| write.body.clone())
}

/// Settles the effect of a plain write that was applied at `index`. Empty results alone do not prove that it has
/// changed nothing, because they do not count the changes of triggers.
pub(super) fn settle_applied(effect: Effect, sql: Body, index: u64, results: &[QueryResult], replica: &Arc<Replica>) {
    let is_empty = |result: &QueryResult| match result {
        QueryResult::Changed { rows_affected } => *rows_affected == 0,
        QueryResult::Rows { rows, .. } => rows.is_empty(),
    };
    if !results.iter().any(is_empty) {
        return;
    }
    let are_empty: Vec<bool> = results.iter().map(is_empty).collect();
    let replica = Arc::downgrade(replica);
    effect.withdraw_if(async move {
        let texts: Vec<&str> = match &sql {
            Body::Statements(all) => all.iter().map(|one| one.sql.as_str()).collect(),
            Body::Parts { parts, .. } => {
                parts.iter().flat_map(|part| statements(&part.sql)).map(|it| it.text).collect()
            }
            Body::Script(script) => statements(script).map(|it| it.text).collect(),
            _ => return false,
        };
        let is_void = |(text, is_empty): (&&str, bool)| match Verb::of(text) {
            Verb::Insert | Verb::Change => is_empty,
            _ => begins_with(text, &["SELECT"]),
        };
        if texts.len() != are_empty.len() || !texts.iter().zip(are_empty).all(is_void) {
            return false;
        }
        let tables = Box::pin(tokio::time::timeout(PROOF_TIMEOUT, tables_with_early_triggers(replica, index)));
        let Ok(Some(tables)) = tables.await else { return false };
        // A name has many quoted forms.
        let bare = |name: &str| name.replace(['"', '\'', '`', '[', ']'], "").to_ascii_lowercase();
        let tables: Vec<String> = tables.iter().map(|table| bare(table)).collect();
        !texts.iter().flat_map(|text| tokens(text)).any(|(_, token)| tables.contains(&bare(token)))
    });
}

/// The tables and views that had a `BEFORE` or `INSTEAD OF` trigger at `index`. Only such a trigger runs although its
/// statement changes no row. `None` if the schema has changed since.
async fn tables_with_early_triggers(replica: Weak<Replica>, index: u64) -> Option<Vec<String>> {
    let replica = replica.upgrade()?;
    replica.applied.subscribe().wait_for(|applied| *applied >= index).await.ok()?;
    let reading = Arc::clone(&replica);
    let triggers = tasks::caught(move || {
        reading.readers.with(PROOF_TIMEOUT, |reader| {
            let mut query =
                reader.connection().prepare("SELECT tbl_name, sql FROM sqlite_schema WHERE type = 'trigger'")?;
            let rows = query.query_map([], |row| <(String, String)>::try_from(row))?;
            Ok(rows.collect::<Result<Vec<_>, _>>()?)
        })
    });
    let triggers = triggers.await.ok()?.ok()?;
    let read_at = replica.visible.load(Ordering::Acquire);
    let changed_at = loop {
        match replica.tables.last_schema_change(read_at) {
            Some(changed_at) => break changed_at,
            None => tokio::time::sleep(CATCH_UP_PAUSE).await,
        }
    };
    // SQLite stores `CREATE TRIGGER name`, followed by the time.
    let is_early = |sql: &str| tokens(sql).nth(3).is_none_or(|(_, time)| !time.eq_ignore_ascii_case("AFTER"));
    (changed_at < index)
        .then(|| triggers.into_iter().filter(|(_, sql)| is_early(sql)).map(|(table, _)| table).collect())
}
