//! A session's values of `last_insert_rowid()`, `changes()` and `total_changes()`. No SQLite connection has them, so
//! the calls in a statement are replaced by the values.

use microcluster_client::sql::tokens::unquoted;

use super::Session;
use crate::entry::{Statement, StatementResult};
use crate::sql::{Verb, contains, tokens};

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Counters {
    pub last_insert_rowid: i64,
    pub changes: u64,
    total_changes: u64,
}

/// The expressions that have replaced calls, each with the text of its call.
#[derive(Default)]
pub(super) struct Substitutions(Vec<(String, String)>);

impl Counters {
    pub const FUNCTIONS: &[&str] = &["changes", "last_insert_rowid", "total_changes"];

    /// The functions whose values the session still knows after a statement with `verb` in the same request.
    pub fn known_after(verb: Verb) -> &'static [&'static str] {
        match verb {
            Verb::Insert => &[],
            Verb::Change => &["last_insert_rowid"],
            _ => Counters::FUNCTIONS,
        }
    }

    /// Counts the changes of a statement, and completes its result.
    pub fn note(&mut self, verb: Verb, mut result: StatementResult) -> StatementResult {
        if verb.changes_rows() {
            self.changes = result.rows_affected;
            self.total_changes += result.rows_affected;
        } else {
            result.rows_affected = 0;
        }
        // A request starts with the rowid 0, and an insert that adds no rowid leaves it there.
        if verb == Verb::Insert && result.rows_affected > 0 && result.last_insert_rowid != 0 {
            self.last_insert_rowid = result.last_insert_rowid;
        }
        StatementResult { last_insert_rowid: self.last_insert_rowid, ..result }
    }

    /// Replaces the calls of `functions`, whose values the session knows, except those in definitions.
    pub fn substitute(&self, statement: &mut Statement, verb: Verb, functions: &[&str]) -> Substitutions {
        let sql = &statement.sql;
        let mut substitutions = Substitutions::default();
        let may_call = sql.contains('(') && (contains(sql, "changes") || contains(sql, "last_insert_rowid"));
        if verb == Verb::Define || !may_call {
            return substitutions;
        }
        let all: Vec<_> = tokens(sql).collect();
        let (mut replaced, mut copied) = (String::new(), 0);
        let mut follows_insert = verb == Verb::Insert && may_insert_several(&all);
        for window in all.windows(3) {
            follows_insert |= verb == Verb::Insert && window[0].1.eq_ignore_ascii_case("RETURNING");
            let [(start, name), (_, "("), (end, ")")] = *window else { continue };
            let name = unquoted(name).unwrap_or_default().to_ascii_lowercase();
            let value = match (name.as_str(), functions.contains(&name.as_str())) {
                ("changes", true) => self.changes.cast_signed(),
                ("total_changes", true) => self.total_changes.cast_signed(),
                ("last_insert_rowid", _) => self.last_insert_rowid,
                _ => continue,
            };
            let newer = match name.as_str() {
                // SQLite's own value is 0 until the request has added a row.
                "last_insert_rowid" if follows_insert || functions.is_empty() => "nullif(last_insert_rowid(), 0)",
                _ => "NULL",
            };
            // After ORDER BY, a plain number would mean a column. The comment makes the expression unique.
            let expression = format!("(ifnull({newer}, /*{start}*/{value}))");
            replaced.push_str(&sql[copied..start]);
            replaced.push_str(&expression);
            copied = end + 1;
            substitutions.0.push((expression, sql[start..copied].to_owned()));
        }
        replaced.push_str(&sql[copied..]);
        statement.sql = replaced;
        substitutions
    }
}

/// Whether an `INSERT` has a query, or a list of several rows.
fn may_insert_several(tokens: &[(usize, &str)]) -> bool {
    tokens.windows(3).any(|it| it[0].1.eq_ignore_ascii_case("SELECT") || matches!(it, [(_, ")"), (_, ","), (_, "(")]))
}

impl Session {
    /// Returns the values of `last_insert_rowid()`, `changes()` and `total_changes()` if the session has no other
    /// state: no transaction and no changed pragma. A server can then drop the session, and [resume](Session::resume)
    /// it later on any member.
    pub fn suspend(&self) -> Option<[i64; 3]> {
        self.suspend_except(0)
    }

    /// Like [`Session::suspend`], for a caller that keeps the settings with the bits of `kept` itself.
    pub(crate) fn suspend_except(&self, kept: u8) -> Option<[i64; 3]> {
        let Counters { last_insert_rowid, changes, total_changes } = self.counters;
        let values = [last_insert_rowid, changes.cast_signed(), total_changes.cast_signed()];
        (self.is_autocommit() && self.settings.are_default_except(kept)).then_some(values)
    }

    /// Sets the values that [`Session::suspend`] has returned.
    pub fn resume(&mut self, [last_insert_rowid, changes, total_changes]: [i64; 3]) {
        let count = |value: i64| u64::try_from(value).unwrap_or_default();
        self.counters = Counters { last_insert_rowid, changes: count(changes), total_changes: count(total_changes) };
    }
}

impl Substitutions {
    /// Gives the columns the names that they have in the original statement.
    pub fn undo(&self, mut result: StatementResult) -> StatementResult {
        for (expression, call) in &self.0 {
            result.columns.iter_mut().for_each(|column| column.name = column.name.replace(expression, call));
        }
        result
    }
}
