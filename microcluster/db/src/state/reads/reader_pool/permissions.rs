//! Reads with a client's [`Permissions`].

use std::sync::Arc;

use super::Reader;
use crate::entry::{Error, Permissions, QueryResult, Scope, Statement};
use crate::sql::Script;
use crate::state::reads::local_queries::read_rows;

impl Reader {
    /// Calls `read` with the text to compile for `sql`, under `permissions` if there are any.
    pub fn restricted<T>(
        &self,
        permissions: Option<&Arc<Permissions>>,
        sql: &str,
        read: impl FnOnce(&str) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let Some(permissions) = permissions else { return read(sql) };
        self.guard.restrict(&self.connection, Arc::clone(permissions))?;
        self.guard.begin_restricted_text(sql);
        let result = self.guard.check_text(sql).map_err(Error::from).and_then(|()| {
            let filtered = self.guard.filter_schema(sql)?;
            read(&permissions.tagged(filtered.as_deref().unwrap_or(sql)))
        });
        let denial = self.guard.take_denial();
        self.guard.lift_restriction();
        result.map_err(|error| denial.map_or(error, |message| Error::Forbidden { message }))
    }

    /// Runs the scripts and statements of a client whose `permissions` allow no write.
    pub fn read_parts(
        &self,
        permissions: Option<&Arc<Permissions>>,
        parts: &[Statement],
    ) -> Result<Vec<QueryResult>, Error> {
        self.as_writer(Scope::User);
        let (mut results, mut size) = (Vec::new(), 0);
        for Statement { sql, parameters } in parts {
            self.restricted(permissions, sql, |sql| {
                let mut script = Script::new(sql);
                while let Some(mut statement) = script.next(&self.connection)? {
                    if !statement.readonly() {
                        return Err(Permissions::read_only());
                    }
                    self.check_mistakes(&statement, script.sql())?;
                    let result = read_rows(&mut statement, parameters, size)?;
                    size += result.size();
                    results.push(result);
                }
                Ok(())
            })?;
        }
        Ok(results)
    }
}
