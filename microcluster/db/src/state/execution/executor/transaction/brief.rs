//! Recognises a statement that cannot run for long: its program has no loop over a table, trigger or slow function.
//!
//! The tests notice if a new version of SQLite changes the opcodes. No result depends on them, only the choice of a
//! thread.

use super::TransactionExecutor;

/// These opcodes start or continue a loop, run a trigger, visit a whole table, or call a virtual table or an aggregate.
const UNBOUNDED: [&str; 12] = [
    "AggStep",
    "Clear",
    "Count",
    "Prev",
    "Program",
    "RowSetRead",
    "Sort",
    "SorterNext",
    "VBegin",
    "VFilter",
    "VUpdate",
    "Yield",
];
/// The functions that defaults and checks often have. Their time is linear in their arguments.
const QUICK_FUNCTIONS: [&str; 7] =
    ["current_date", "current_time", "current_timestamp", "datetime", "length", "strftime", "unixepoch"];

impl TransactionExecutor {
    /// Whether an [ordinary](super::Analysis::is_ordinary) statement is brief with any parameters.
    pub fn is_brief(&self, sql: &str) -> rusqlite::Result<bool> {
        self.as_engine(|connection| is_brief(connection, sql))
    }
}

fn is_brief(connection: &rusqlite::Connection, sql: &str) -> rusqlite::Result<bool> {
    let (mut explained, mut opcodes) = (connection.prepare(&format!("EXPLAIN {sql}"))?, Vec::<String>::new());
    let mut program = explained.raw_query();
    while let Some(instruction) = program.next()? {
        let opcode: String = instruction.get("opcode")?;
        let is_slow_call = matches!(opcode.as_str(), "Function" | "PureFunc") && {
            let function: String = instruction.get("p4")?;
            !function.split_once('(').is_some_and(|(name, _)| QUICK_FUNCTIONS.contains(&name))
        };
        if is_slow_call || UNBOUNDED.contains(&opcode.as_str()) {
            return Ok(false);
        }
        opcodes.push(opcode);
    }
    let count = |name: &str| opcodes.iter().filter(|opcode| *opcode == name).count();
    // `AUTOINCREMENT` searches the counters, and `RETURNING` reads back the rows that the statement has written.
    let harmless_loops = usize::from(count("MemMax") > 0) + usize::from(count("FkCheck") > 0);
    Ok(count("Rewind").max(count("Next")) <= harmless_loops)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_statement_whose_rows_are_found_by_unique_keys_is_brief() {
        let connection = rusqlite::Connection::open_in_memory().unwrap();
        let schema = "PRAGMA foreign_keys = ON;
            CREATE TABLE t (id INTEGER PRIMARY KEY, name UNIQUE, kind, note, at DEFAULT CURRENT_TIMESTAMP);
            CREATE INDEX t_by_kind ON t (kind);
            CREATE TABLE counted (id INTEGER PRIMARY KEY AUTOINCREMENT, name CHECK (length(name) > 0));
            CREATE TABLE parent (id INTEGER PRIMARY KEY);
            CREATE TABLE child (parent REFERENCES parent);
            CREATE TABLE watched (n);
            CREATE TRIGGER watch AFTER INSERT ON watched BEGIN UPDATE t SET note = 1; END;
            CREATE VIEW newest AS SELECT max(note) FROM t;
            CREATE VIRTUAL TABLE words USING fts5(text);";
        connection.execute_batch(schema).unwrap();
        for sql in [
            "INSERT INTO t (name) VALUES (?)",
            "INSERT INTO t (name) VALUES (?) ON CONFLICT (name) DO UPDATE SET note = note + ?",
            "INSERT INTO counted (name) VALUES (?) RETURNING id",
            "INSERT INTO child VALUES (?)",
            "UPDATE t SET note = ? WHERE name = ?",
            "DELETE FROM t WHERE id = ? RETURNING name",
            "SELECT a.name FROM t a JOIN t b ON b.id = a.kind WHERE a.id = ?",
        ] {
            assert!(is_brief(&connection, sql).unwrap(), "{sql}");
        }
        for sql in [
            "INSERT INTO t (name) SELECT name FROM counted",
            "INSERT INTO counted (name) SELECT name FROM t RETURNING id",
            "INSERT INTO t (name) VALUES (replace(?, ?, ?))",
            "INSERT INTO watched VALUES (?)",
            "INSERT INTO words VALUES (?)",
            "UPDATE t SET note = ? WHERE kind = ?",
            "UPDATE t SET note = ? WHERE id < ? RETURNING id",
            "DELETE FROM parent WHERE id = ?",
            "SELECT * FROM newest",
            "SELECT * FROM t ORDER BY id DESC",
            "SELECT * FROM words WHERE rowid = ?",
            "SELECT count(*) FROM t",
            "WITH RECURSIVE n(i) AS (SELECT ? UNION ALL SELECT i FROM n) SELECT i FROM n",
            "WITH RECURSIVE n(i) AS MATERIALIZED (SELECT ? UNION ALL SELECT i FROM n) SELECT i FROM n",
        ] {
            assert!(!is_brief(&connection, sql).unwrap(), "{sql}");
        }
    }
}
