//! Lends a reader's connection to the application, and keeps it out of the pool if the application defines something on
//! it. Otherwise the result of a later read would depend on which connection it gets.

use rusqlite::{Connection, StatementStatus};

use super::Reader;
use crate::entry::Error;
use crate::state::execution::determinism::allow_list::FUNCTION_MODULES;
use crate::state::work_unit::allocated_bytes;

impl Reader {
    /// As [`Reader::in_transaction`], for code that may define functions, collations or modules.
    pub fn lend<T>(&self, read: impl FnOnce(&Connection) -> Result<T, Error>) -> Result<T, Error> {
        let before = self.definitions.take().map_or_else(|| self.engine_query(count_definitions), Ok)?;
        // SQLite compiles all statements again after a definition is replaced.
        let mut witness = self.connection.prepare("SELECT 1")?;
        self.is_customised.set(true);
        let allocated = allocated_bytes();
        let result = self.in_transaction(read);
        // A new definition takes memory. Counting them would double the cost of a point read, which takes none.
        let has_allocated = allocated_bytes() != allocated;
        let is_unchanged = self.engine_query(|connection| {
            witness.exists([])?;
            let has_added = has_allocated && count_definitions(connection)? != before;
            Ok(!has_added && witness.get_status(StatementStatus::RePrepare) == 0)
        });
        // After an error, the connection is closed too.
        if is_unchanged.is_ok_and(|is_unchanged| is_unchanged) {
            self.definitions.set(Some(before));
            self.is_customised.set(false);
        }
        result
    }
}

fn count_definitions(connection: &Connection) -> rusqlite::Result<usize> {
    let mut count = 0;
    for list in ["function_list", "collation_list", "module_list"] {
        connection.pragma_query(None, list, |row| {
            // SQLite registers these modules on their first use.
            let is_own = |name: &str| name.starts_with("pragma_") || FUNCTION_MODULES.contains(&name);
            count += usize::from(list != "module_list" || !is_own(row.get_ref(0)?.as_str()?));
            Ok(())
        })?;
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rusqlite::functions::FunctionFlags;

    use super::super::Readers;
    use super::*;

    #[test]
    fn only_a_connection_without_new_definitions_returns_to_the_pool() {
        type Read = fn(&Connection) -> rusqlite::Result<()>;
        const FLAGS: FunctionFlags = FunctionFlags::SQLITE_UTF8;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.db");
        Connection::open(&path).unwrap().execute_batch("CREATE TABLE t(a)").unwrap();
        let readers = Readers::new(path, Default::default());
        let reads: [(Read, usize); 6] = [
            (|db| db.query_row("SELECT 1 FROM json_each('[1]'), pragma_table_info('t')", [], |_| Ok(())), 1),
            (|db| db.create_scalar_function("new", 0, FLAGS, |_| Ok(1)), 0),
            (|db| db.create_scalar_function("lower", 1, FLAGS, |_| Ok(1)), 0),
            (|db| db.create_scalar_function("sqrt", 1, FLAGS, |_| Ok(1)), 0),
            (|db| db.create_collation("new", str::cmp), 0),
            (|db| db.create_collation("NOCASE", str::cmp), 0),
        ];
        for (index, (read, idle)) in reads.into_iter().enumerate() {
            // The first use of a connection always allocates.
            for read in [|_: &Connection| Ok(()), read] {
                readers.with(Duration::from_mins(1), |reader| reader.lend(|db| Ok(read(db)?))).unwrap();
            }
            assert_eq!(readers.pool.lock().idle.len(), idle, "read {index}");
        }
    }
}
