//! The generations of the rules for SQL. The authorizer and the executor compare with them wherever a release has
//! changed what a statement does. A converted cluster has at least [`Rules::Frameworks`].

use rusqlite::Connection;

use crate::state::feature_level::{Level, level};

/// The rules for SQL. All members change them with the same log entry, so earlier entries keep their results.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rules {
    /// The rules of the first release: no directives, recursive triggers, all names that begin with `core_` are
    /// reserved.
    First,
    /// Statements do what they do in `sqlite3`, as far as a replicated database can.
    Sqlite,
    /// As [`Rules::Sqlite`], and the work of a request is bounded, also that within a function.
    Bounded,
    /// As [`Rules::Bounded`], with savepoints, temporary tables and more pragmas. A request that disables foreign keys
    /// may keep old violations.
    Frameworks,
    /// As [`Rules::Frameworks`]. `DELETE FROM sqlite_sequence` and `PRAGMA defer_foreign_keys = OFF` take effect, and
    /// new writes get a key for their random values.
    Exact,
}

impl Rules {
    /// The rules for SQL that is applied to the state behind `connection`.
    pub fn of(connection: &Connection) -> rusqlite::Result<Rules> {
        Ok(match level(connection)?.internal {
            Level::EXACT_COMMITS.. => Rules::Exact,
            Level::FRAMEWORKS.. => Rules::Frameworks,
            Level::BOUNDED.. => Rules::Bounded,
            Level::STATEMENTS.. => Rules::Sqlite,
            _ => Rules::First,
        })
    }

    /// The rejection of statements that begin or end a transaction.
    pub fn transactions(self) -> &'static str {
        if self < Rules::Frameworks {
            return "BEGIN, COMMIT, ROLLBACK and SAVEPOINT are not allowed: the statements of one request are one \
                    transaction already";
        }
        "a request is one transaction already: ROLLBACK is not allowed, and only a script may have BEGIN with COMMIT; \
         SAVEPOINT needs its RELEASE in the same request"
    }
}
