//! Recognises a statement that cannot run for long: neither its program nor those of its triggers have a loop over a
//! table or a slow function.
//!
//! The tests notice if a new version of SQLite changes the opcodes. No result depends on them, only the choice of a
//! thread.

use std::collections::BTreeSet;

use super::TransactionExecutor;

/// These opcodes start or continue a loop, visit a whole table, or call a virtual table or an aggregate.
const UNBOUNDED: [&str; 10] =
    ["AggStep", "Clear", "Count", "Prev", "RowSetRead", "Sort", "SorterNext", "VBegin", "VFilter", "VUpdate"];
/// The functions that defaults and checks often have. Their time is linear in their arguments.
const QUICK_FUNCTIONS: [&str; 7] =
    ["current_date", "current_time", "current_timestamp", "datetime", "length", "strftime", "unixepoch"];
/// The functions with which a trigger records a row, as that of a feed does. A statement itself could nest them to
/// produce large values.
const RECORDING_FUNCTIONS: [&str; 11] = [
    "abs",
    "format",
    "hex",
    "json",
    "json_array",
    "json_object",
    "json_quote",
    "lower",
    "octet_length",
    "round",
    "typeof",
];

impl TransactionExecutor {
    /// Whether an [ordinary](super::Analysis::is_ordinary) statement is brief with any parameters.
    pub fn is_brief(&self, sql: &str) -> rusqlite::Result<bool> {
        self.as_engine(|connection| is_brief(connection, sql))
    }
}

fn is_brief(connection: &rusqlite::Connection, sql: &str) -> rusqlite::Result<bool> {
    let (mut explained, mut opcodes) = (connection.prepare(&format!("EXPLAIN {sql}"))?, Vec::<String>::new());
    let (mut program, mut is_trigger, mut counters) = (explained.raw_query(), false, BTreeSet::new());
    while let Some(instruction) = program.next()? {
        // The programs of triggers follow that of the statement.
        is_trigger |= instruction.get::<_, i64>("addr")? == 0 && !opcodes.is_empty();
        let opcode: String = instruction.get("opcode")?;
        let is_bounded = match opcode.as_str() {
            "Function" | "PureFunc" => {
                let function: String = instruction.get("p4")?;
                let name = function.split('(').next().unwrap_or_default();
                QUICK_FUNCTIONS.contains(&name) || is_trigger && RECORDING_FUNCTIONS.contains(&name)
            }
            // Otherwise the program may call itself, as the action of a foreign key does.
            "Program" => instruction.get::<_, i64>("p5")? != 0,
            "Yield" => is_trigger,
            "MemMax" => {
                counters.insert(instruction.get::<_, i64>("p1")?);
                true
            }
            opcode => !UNBOUNDED.contains(&opcode),
        };
        if !is_bounded {
            return Ok(false);
        }
        opcodes.push(opcode);
    }
    let count = |name: &str| opcodes.iter().filter(|opcode| *opcode == name).count();
    // `AUTOINCREMENT` searches the counters, and `RETURNING` reads back the rows that the statement has written.
    let harmless_loops = counters.len() + usize::from(count("FkCheck") > 0);
    // A subquery of one row yields once, and so does its reader.
    Ok(count("Rewind").max(count("Next")) <= harmless_loops && count("Yield") <= 2 * count("EndCoroutine"))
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
            CREATE TABLE recorded (id INTEGER PRIMARY KEY AUTOINCREMENT, n);
            CREATE TRIGGER record AFTER INSERT ON recorded BEGIN
                INSERT INTO counted (name) SELECT json_object('n', round(NEW.n)) WHERE NEW.n > 0; END;
            CREATE TRIGGER copy AFTER DELETE ON recorded BEGIN INSERT INTO child SELECT kind FROM t; END;
            CREATE TRIGGER list AFTER UPDATE ON recorded BEGIN INSERT INTO child VALUES (1), (2), (3); END;
            CREATE TABLE chain (id INTEGER PRIMARY KEY, next INTEGER UNIQUE REFERENCES chain ON DELETE CASCADE);
            CREATE VIEW newest AS SELECT max(note) FROM t;
            CREATE VIRTUAL TABLE words USING fts5(text);";
        connection.execute_batch(schema).unwrap();
        for sql in [
            "INSERT INTO t (name) VALUES (?)",
            "INSERT INTO t (name) VALUES (?) ON CONFLICT (name) DO UPDATE SET note = note + ?",
            "INSERT INTO counted (name) VALUES (?) RETURNING id",
            "INSERT INTO child VALUES (?)",
            "INSERT INTO recorded (n) VALUES (?)",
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
            "INSERT INTO t (name) VALUES (hex(?))",
            "DELETE FROM recorded WHERE id = ?",
            "UPDATE recorded SET n = 1 WHERE id = ?",
            "DELETE FROM chain WHERE id = ?",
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
