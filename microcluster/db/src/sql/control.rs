//! Parses the statements that begin and end transactions and savepoints.

use microcluster_client::sql::tokens::{statement_tokens, tokens, unquoted};

/// A statement that begins or ends a transaction or a savepoint.
///
/// ```
/// # mod microcluster { pub use microcluster_db as db; }
/// use microcluster::db::TransactionControl;
///
/// assert_eq!(TransactionControl::parse("end transaction;"), Some(TransactionControl::Commit));
/// assert_eq!(TransactionControl::parse("SELECT 1"), None);
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransactionControl {
    /// `BEGIN` or `BEGIN DEFERRED`.
    Begin,
    /// `BEGIN IMMEDIATE` or `BEGIN EXCLUSIVE`.
    BeginImmediate,
    /// libSQL's `BEGIN TRANSACTION READONLY`.
    BeginReadOnly,
    /// `COMMIT` or `END`.
    Commit,
    /// `ROLLBACK`.
    Rollback,
    /// `SAVEPOINT`, with the name.
    Savepoint(String),
    /// `RELEASE`, with the savepoint's name.
    Release(String),
    /// `ROLLBACK TO`, with the savepoint's name.
    RollbackTo(String),
}

impl TransactionControl {
    /// Parses one statement. Returns `None` for any other statement, for several, and for invalid syntax.
    pub fn parse(sql: &str) -> Option<TransactionControl> {
        let first = tokens(sql).map(|(_, token)| token).find(|token| *token != ";")?;
        let verbs = ["BEGIN", "COMMIT", "END", "ROLLBACK", "SAVEPOINT", "RELEASE"];
        let verb = verbs.into_iter().find(|verb| verb.eq_ignore_ascii_case(first))?;
        let all = statement_tokens(sql);
        let mut rest = Rest(all.get(1..)?);
        let control = match verb {
            "BEGIN" => {
                let is_immediate = !rest.take("DEFERRED") && (rest.take("IMMEDIATE") || rest.take("EXCLUSIVE"));
                let is_named = rest.take("TRANSACTION");
                let is_read_only = !is_immediate && rest.take("READONLY");
                if is_named {
                    rest.name();
                }
                match (is_immediate, is_read_only) {
                    (true, _) => TransactionControl::BeginImmediate,
                    (_, true) => TransactionControl::BeginReadOnly,
                    _ => TransactionControl::Begin,
                }
            }
            "SAVEPOINT" => TransactionControl::Savepoint(rest.name()?),
            "RELEASE" => TransactionControl::Release(rest.savepoint()?),
            _ => {
                // SQLite ignores the name of a transaction.
                if rest.take("TRANSACTION") && !rest.is_next("TO") {
                    rest.name();
                }
                match verb {
                    "ROLLBACK" if rest.take("TO") => TransactionControl::RollbackTo(rest.savepoint()?),
                    "ROLLBACK" => TransactionControl::Rollback,
                    _ => TransactionControl::Commit,
                }
            }
        };
        rest.0.is_empty().then_some(control)
    }

    /// Whether the statement is about a savepoint.
    pub(crate) fn is_nested(&self) -> bool {
        matches!(self, Self::Savepoint(_) | Self::Release(_) | Self::RollbackTo(_))
    }
}

/// The tokens that are not parsed yet.
struct Rest<'a>(&'a [&'a str]);

impl Rest<'_> {
    fn is_next(&self, keyword: &str) -> bool {
        self.0.first().is_some_and(|token| token.eq_ignore_ascii_case(keyword))
    }

    fn take(&mut self, keyword: &str) -> bool {
        let is_next = self.is_next(keyword);
        self.0 = &self.0[usize::from(is_next)..];
        is_next
    }

    fn name(&mut self) -> Option<String> {
        let (token, rest) = self.0.split_first()?;
        let name = unquoted(token).filter(|_| !token.starts_with(|first: char| first.is_ascii_digit()))?;
        self.0 = rest;
        Some(name)
    }

    fn savepoint(&mut self) -> Option<String> {
        if self.0.len() > 1 {
            self.take("SAVEPOINT");
        }
        self.name()
    }
}

#[cfg(test)]
mod tests {
    use super::TransactionControl::{self, *};

    #[test]
    fn parses_sqlites_forms() {
        let name = || "s \"1".to_owned();
        for (sql, expected) in [
            ("begin", Begin),
            ("BEGIN DEFERRED TRANSACTION t;", Begin),
            ("BEGIN EXCLUSIVE", BeginImmediate),
            ("BEGIN TRANSACTION READONLY", BeginReadOnly),
            ("END TRANSACTION 't'", Commit),
            ("ROLLBACK TRANSACTION", Rollback),
            ("savepoint \"s \"\"1\";", Savepoint(name())),
            ("; RELEASE /* it */ SAVEPOINT [s \"1]", Release(name())),
            ("ROLLBACK TRANSACTION TO 's \"1'", RollbackTo(name())),
        ] {
            assert_eq!(TransactionControl::parse(sql), Some(expected), "{sql}");
        }
        for other in ["SAVEPOINT", "SAVEPOINT 1", "SAVEPOINT 'a", "BEGIN; DELETE FROM t", "BEGIN WORK", ";", ""] {
            assert_eq!(TransactionControl::parse(other), None, "{other}");
        }
    }
}
