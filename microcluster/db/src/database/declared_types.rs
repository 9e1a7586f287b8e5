//! Looks up the declared types of result columns. SQLite reports them for a prepared statement, but a write's result
//! comes from the leader and does not include them.

use super::Database;
use crate::entry::{Error, Scope};
use crate::sql::Script;
use crate::support::internal_handle::Internal;

/// The declared type of each column, such as `DATETIME`; `None` for a computed column.
pub type DeclaredTypes = Vec<Option<String>>;

/// Finds the declared types of result columns.
impl Internal<Database> {
    /// The declared types of the columns of `results`, on this replica. `results` has the column names of each result
    /// with rows, in the order of the statements in `sql`. The list ends before the first statement that no longer
    /// compiles, for example because the text has dropped its table.
    ///
    /// # Errors
    /// As [`Database::read`].
    pub async fn declared_types(&self, sql: &str, results: Vec<Vec<String>>) -> Result<Vec<DeclaredTypes>, Error> {
        let text = sql.to_owned();
        self.read_sql(sql, move |readers, work_unit| {
            readers.with_work_unit(work_unit, |reader| {
                let connection = reader.connection();
                // SQLite notices a schema change of another connection when a statement runs, not when it compiles one.
                connection.prepare_cached("SELECT count(*) FROM sqlite_schema")?.query_row((), |_| Ok(()))?;
                reader.as_writer(Scope::User);
                let (mut statements, mut types) = (Script::new(&text), Vec::new());
                while let Some(names) = results.get(types.len())
                    && let Ok(Some(statement)) = statements.next(connection)
                {
                    // Statements without rows have no columns.
                    if statement.column_names().eq(names) {
                        let columns = statement.columns();
                        types.push(columns.map(|column| column.decl_type().map(str::to_owned)).collect());
                    }
                }
                Ok(types)
            })
        })
        .await
    }
}
