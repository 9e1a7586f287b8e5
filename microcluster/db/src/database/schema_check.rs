//! A condition that schema changes from clients must keep, such as that change feeds can follow their tables.

use std::sync::Arc;

use microcluster_client::sql::statements;
use rusqlite::Connection;

use super::{Consistency, Database};
use crate::entry::{Error, Statement};
use crate::sql::{begins_with, contains, tokens};
use crate::support::internal_handle::Internal;

/// Returns the reason to reject the schema behind a connection, if there is one. A new ordinary table, a view, a
/// trigger or an index that is not unique must never be a reason.
pub type SchemaCheck = Arc<dyn Fn(&Connection) -> Option<String> + Send + Sync>;

impl Database {
    /// Fails with `violation`, unless the present schema violates the condition too: then the change may be a step of
    /// the repair.
    pub(super) async fn reject_if_new(&self, violation: Option<String>) -> Result<(), Error> {
        let Some((message, check)) = violation.zip(self.inner.schema_check.get().cloned()) else { return Ok(()) };
        match self.unrestricted().read(Consistency::Local, move |connection| Ok(check(connection))).await? {
            Some(_) => Ok(()),
            None => Err(Error::Refused { message }),
        }
    }
}

/// Checks clients' changes of the schema.
impl Internal<Database> {
    /// Sets the condition. Only the first call has an effect.
    pub fn set_schema_check(&self, check: SchemaCheck) {
        self.inner.schema_check.get_or_init(|| check);
    }

    /// Fails if the schema would violate the condition after these statements.
    pub async fn check_schema_change(&self, parts: &[Statement]) -> Result<(), Error> {
        let check = self.inner.schema_check.get().filter(|_| parts.iter().any(|part| may_violate(&part.sql)));
        let Some(check) = check.cloned() else { return Ok(()) };
        // Boxed, so that all other requests have a small future and no allocation.
        let violation = Box::pin(self.try_on_schema(parts.to_vec(), move |connection| check(connection))).await?;
        Box::pin(self.reject_if_new(violation.flatten())).await
    }
}

/// Whether a text needs the check, which copies the whole schema.
fn may_violate(text: &str) -> bool {
    let has = |sql: &str, word| contains(sql, word) && tokens(sql).any(|(_, it)| it.eq_ignore_ascii_case(word));
    let defines = |sql: &str| ["CREATE", "DROP", "ALTER"].into_iter().any(|word| has(sql, word));
    let adds =
        |sql: &str| ["TABLE", "VIEW", "TRIGGER", "INDEX"].into_iter().any(|it| begins_with(sql, &["CREATE", it]));
    defines(text) && statements(text).any(|statement| defines(statement.text) && !adds(statement.text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_additions_need_no_check() {
        let trigger = "CREATE TRIGGER r AFTER INSERT ON t BEGIN SELECT 1; END";
        assert!(!may_violate(&format!("create table t (a); CREATE INDEX i ON t (a); {trigger}; SELECT 'DROP'")));
        for sql in ["CREATE UNIQUE INDEX i ON t (-a)", "CREATE VIRTUAL TABLE f USING fts5(a)", "DROP TABLE t"] {
            assert!(may_violate(&format!("{trigger}; {sql}")), "{sql}");
        }
    }
}
