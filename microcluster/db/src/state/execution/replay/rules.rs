//! The generations of the rules for SQL. The authorizer and the executor compare with them wherever a release has
//! changed what a statement does. A converted cluster has at least [`Rules::SecureRandom`].

use rusqlite::Connection;

use crate::state::versions::feature_level::{Level, level};

/// The rules for SQL. All members change them with the same log entry, so earlier entries keep their results.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rules {
    /// The rules of the first release: no directives, recursive triggers, all names that begin with `core_` are
    /// reserved.
    First,
    /// Statements do what they do in `sqlite3`, as far as a replicated database can.
    SqliteCompatibility,
    /// As [`Rules::SqliteCompatibility`], and the work of a request is bounded, also that within a function.
    WorkLimits,
    /// As [`Rules::WorkLimits`], with savepoints, temporary tables and more pragmas. A request that disables foreign
    /// keys may keep old violations.
    Savepoints,
    /// As [`Rules::Savepoints`]. `DELETE FROM sqlite_sequence` and `PRAGMA defer_foreign_keys = OFF` take effect, and
    /// new writes get a key for their random values.
    SecureRandom,
    /// As [`Rules::SecureRandom`]. A text whose rows come in any order may keep only each table's own violations.
    ExactGuards,
}

/// The rejections that earlier versions worded differently.
#[derive(Clone, Copy)]
pub(crate) enum Rejection {
    Pragma,
    DataVersion,
    Explain,
    LastRowid,
}

impl Rules {
    /// The rules for SQL that is applied to the state behind `connection`.
    pub fn of(connection: &Connection) -> rusqlite::Result<Rules> {
        Ok(match level(connection)?.internal {
            Level::EXACT_GUARDS.. => Rules::ExactGuards,
            Level::SECURE_RANDOM.. => Rules::SecureRandom,
            Level::SAVEPOINTS.. => Rules::Savepoints,
            Level::WORK_LIMITS.. => Rules::WorkLimits,
            Level::SQLITE_COMPATIBILITY.. => Rules::SqliteCompatibility,
            _ => Rules::First,
        })
    }

    /// The wording of a rejection. Its message is part of the replicated state, so all members must store the same one.
    pub fn worded(self, rejection: Rejection) -> &'static str {
        let (present, earlier) = match rejection {
            Rejection::Pragma => (
                "is not allowed here: it would read or change a setting of one member only",
                "is not allowed here: it would change, or tell of, this member alone",
            ),
            Rejection::DataVersion => (
                "PRAGMA data_version is not allowed here: its value differs between members",
                "PRAGMA data_version is not allowed here: it tells of this member alone",
            ),
            Rejection::Explain => (
                "EXPLAIN is not allowed in a request that writes: its output differs between members",
                "EXPLAIN is not allowed beside writes: what it tells differs between members",
            ),
            Rejection::LastRowid => (
                "rowid 9223372036854775807 is not allowed: later rowids would be random, and differ between members",
                "rowid 9223372036854775807 is not allowed: after it SQLite draws rowids at random, on each member others",
            ),
        };
        if self < Rules::SecureRandom { earlier } else { present }
    }

    /// The rejection of statements that begin or end a transaction.
    pub fn transactions(self) -> &'static str {
        if self < Rules::Savepoints {
            return "BEGIN, COMMIT, ROLLBACK and SAVEPOINT are not allowed: the statements of one request are one \
                    transaction already";
        }
        "a request is one transaction already: ROLLBACK is not allowed, and only a script may have BEGIN with COMMIT; \
         SAVEPOINT needs its RELEASE in the same request"
    }
}
