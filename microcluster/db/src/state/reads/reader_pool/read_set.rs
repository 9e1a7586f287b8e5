//! What a read transaction has seen: each query, with a hash of its rows or of its error.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, Hash, Hasher, RandomState};

use rusqlite::Connection;

use crate::entry::{Error, Statement, StatementResult, Value};
use crate::sql::tokens;
use crate::state::execution::authorizer::{BOOKKEEPING_PREFIX, SEQUENCES, is_cluster_table};
use crate::state::reads::local_queries::Limits;
use crate::state::work_unit::WorkUnit;
use crate::support::memory_budget::Charge;

/// The size of the statements that a transaction remembers. Beyond it, or beyond the memory budget, the transaction
/// cannot move past a write of the application.
const READS_BYTES_MAX: usize = 1 << 20;

/// The rows or the error of a query.
type Seen<'a> = Result<&'a StatementResult, &'a Error>;

#[derive(Default)]
pub(super) struct ReadSet {
    reads: Vec<Read>,
    bytes: usize,
    hasher: RandomState,
    /// Whether one of the queries names a table of the cluster.
    names_cluster_table: bool,
    /// The version of the schema with which a statement has failed to compile.
    pub schema: Option<i64>,
}

pub(super) struct Read {
    pub statement: Statement,
    pub limits: Limits,
    hash: u64,
    _charge: Charge,
}

/// The names through which a query can see what the cluster writes: its tables, and these views and virtual tables.
#[derive(Default)]
pub(super) struct ClusterNames(BTreeSet<String>);

impl ReadSet {
    pub fn remember(&mut self, statement: &Statement, limits: Limits, seen: Seen<'_>, work_unit: &WorkUnit) {
        if !may_read_tables(&statement.sql) || seen.is_err_and(|error| !tells_of_state(error)) {
            return;
        }
        self.names_cluster_table |= ClusterNames::default().are_in(&statement.sql);
        self.bytes = self.bytes.saturating_add(statement.size());
        match self.is_complete().then(|| work_unit.charge(statement.size())).flatten() {
            Some(charge) => {
                let limits = Limits { bytes: seen.map_or(limits.bytes, StatementResult::size), ..limits };
                self.reads.push(Read { statement: statement.clone(), limits, hash: self.hash(seen), _charge: charge });
            }
            None => (self.reads, self.bytes) = (Vec::new(), usize::MAX),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.bytes == 0 && self.schema.is_none()
    }

    /// Whether it has all queries of the transaction.
    pub fn is_complete(&self) -> bool {
        self.bytes <= READS_BYTES_MAX
    }

    /// Whether any query, even one that it no longer has, may have used one of these names.
    pub fn may_have_used(&self, names: &ClusterNames) -> bool {
        self.names_cluster_table || !names.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Read> {
        self.reads.iter()
    }

    /// Whether `read` has given the same as `now`.
    pub fn matches(&self, read: &Read, now: Seen<'_>) -> bool {
        self.hash(now) == read.hash
    }

    fn hash(&self, seen: Seen<'_>) -> u64 {
        let result = match seen {
            Ok(result) => result,
            Err(error) => return self.hasher.hash_one((std::mem::discriminant(error), error.to_string())),
        };
        let mut hasher = self.hasher.build_hasher();
        result.columns.iter().for_each(|column| column.name.hash(&mut hasher));
        result.spool.as_ref().map(|spool| spool.digest()).hash(&mut hasher);
        for value in result.rows.iter().flatten() {
            std::mem::discriminant(value).hash(&mut hasher);
            match value {
                Value::Null => {}
                Value::Integer(integer) => integer.hash(&mut hasher),
                Value::Real(real) => real.to_bits().hash(&mut hasher),
                Value::Text(text) => text.hash(&mut hasher),
                Value::Blob(bytes) => bytes.hash(&mut hasher),
            }
        }
        hasher.finish()
    }
}

impl ClusterNames {
    pub fn of(connection: &Connection) -> rusqlite::Result<ClusterNames> {
        let sql = "SELECT lower(name), sql FROM sqlite_schema WHERE type IN ('view', 'table') AND rootpage = 0";
        let mut select = connection.prepare(sql)?;
        let definitions = select.query_map([], |row| Ok((row.get(0)?, row.get(1)?)))?;
        let mut others: Vec<(String, String)> = definitions.collect::<rusqlite::Result<_>>()?;
        let mut names = ClusterNames::default();
        while let Some(found) = others.iter().position(|(_, sql)| names.are_in(sql)) {
            names.0.insert(others.swap_remove(found).0);
        }
        Ok(names)
    }

    pub fn are_in(&self, sql: &str) -> bool {
        let sql = sql.to_ascii_lowercase();
        let is_written =
            |name: &str| is_cluster_table(name) || name.starts_with(BOOKKEEPING_PREFIX) || name == SEQUENCES;
        // A name with a quote is spelled in several ways.
        let is_view_in = |view: &String| view.contains(['"', '\'', '`']) || sql.contains(view);
        tokens(&sql).any(|(_, token)| is_written(token.trim_matches(['"', '\'', '`', '[', ']'])))
            || self.0.iter().any(is_view_in)
    }
}

/// Whether an error follows from the schema or the rows, such as a missing table. The others come from this member.
pub(super) fn tells_of_state(error: &Error) -> bool {
    matches!(error, Error::Sql { .. } | Error::TooLarge { .. } | Error::Refused { .. } | Error::Forbidden { .. })
}

/// Whether a query can depend on the database. `SELECT random()` cannot, and would never give the same rows again.
fn may_read_tables(sql: &str) -> bool {
    tokens(sql).any(|(_, token)| ["FROM", "IN", "PRAGMA"].iter().any(|keyword| keyword.eq_ignore_ascii_case(token)))
}
