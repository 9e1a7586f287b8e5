//! Detects statements whose effect depends on SQLite's own random generator or on the state of a connection.
//!
//! Neither can be seeded, so the member that executes a write first rejects it, or has it applied on new connections.
//! These are all such uses in SQLite 3.54 and 3.55 that SQL can store:
//!
//! | source | observable as | remedy |
//! |---|---|---|
//! | `sqlite3ColumnsFromExprList` | the name of the sixth column with the same name | rejected |
//! | `OP_NewRowid` | a rowid after the largest one | rejected |
//! | FTS5's `aLocaleHdr` | the result of `fts5_locale()` | not on the allow-list |
//! | FTS5's cursor ids and read counter | the hidden column, and functions that take it | new connection |
//! | the primary key of `fts5vocab`, unknown before its first use | pragmas about indexes | new connection |
//! | the same | a foreign key | see the executor's `vocabulary_keys` |
//!
//! `random()` and `randomblob()` are replaced. The generator's other uses, such as WAL salts and names of temporary
//! files, and the one name made of an address (the trigger behind `RETURNING`) are not visible to SQL.

use rusqlite::Connection;
use rusqlite::hooks::AuthAction;

use crate::sql::identifier;

/// A rowid from SQLite's generator is below this with a probability of 2⁻³⁰.
pub(in crate::state) const LARGE_ROWID: i64 = 1 << 32;
/// SQLite numbers columns with the same name up to this suffix, and then picks random suffixes.
const LAST_FIXED_SUFFIX: u32 = 4;
/// FTS5's functions whose first argument is a cursor id.
const CURSOR_FUNCTIONS: &[&str] = &["bm25", "highlight", "snippet", "fts5_get_locale"];

/// What the authorizer saw while SQLite compiled a statement.
#[derive(Debug, Default)]
pub(crate) struct Suspects {
    /// In lower case.
    pub(super) functions: Vec<String>,
    /// Tables whose column `rank` is read. In a full-text table, that is the score.
    pub(super) ranked: Vec<String>,
    /// Tables that reveal the state of the connection if they are virtual. The statement lists their indexes, or reads
    /// the column with the table's own name, which is the hidden column of a full-text table.
    stateful: Vec<String>,
    /// Tables that are created, and tables or views whose column names are read.
    described: Vec<String>,
}

/// Why a statement cannot be applied like others.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Hazard {
    /// Members get the same result only on new connections.
    ConnectionState,
    /// Members would get different results. The message is for the client.
    Random(String),
    /// The request failed with this message, for lack of a name that another member may have.
    Unknown(String),
}

impl Suspects {
    pub fn note(suspects: &mut Option<Box<Suspects>>, action: &AuthAction<'_>) {
        let is = |name: &str, known: &[&str]| known.iter().any(|known| known.eq_ignore_ascii_case(name));
        let suspects = suspects.get_or_insert_default();
        match *action {
            AuthAction::Function { function_name } => add(&mut suspects.functions, &function_name.to_ascii_lowercase()),
            AuthAction::Read { table_name, column_name } if column_name.eq_ignore_ascii_case("rank") => {
                add(&mut suspects.ranked, table_name);
            }
            AuthAction::Read { table_name, column_name } if table_name.eq_ignore_ascii_case(column_name) => {
                add(&mut suspects.stateful, table_name);
            }
            AuthAction::CreateTable { table_name } | AuthAction::CreateTempTable { table_name } => {
                add(&mut suspects.described, table_name);
            }
            AuthAction::Pragma { pragma_name, pragma_value: Some(table) }
                if is(pragma_name, &["table_info", "table_xinfo"]) =>
            {
                add(&mut suspects.described, table);
            }
            AuthAction::Pragma { pragma_name, pragma_value: Some(table) }
                if is(pragma_name, &["index_list", "index_info", "index_xinfo"]) =>
            {
                add(&mut suspects.stateful, table);
            }
            _ => {}
        }
    }

    /// The hazard in `sql`, which has just run on `connection`.
    pub fn hazard(&self, connection: &Connection, sql: &str) -> Option<Hazard> {
        // A failed query means a view that does not compile, so the statement has not seen its columns either.
        if let Some(column) = self.described.iter().find_map(|table| random_column(connection, table, sql).ok()?) {
            return Some(Hazard::Random(format!(
                "six or more columns are named {column:?}, and SQLite would number them at random on each member; \
                 give them distinct names with AS"
            )));
        }
        let is_virtual = |table: &String| {
            let sql = "SELECT EXISTS (SELECT 1 FROM sqlite_schema
                WHERE name = ?1 COLLATE NOCASE AND type = 'table' AND rootpage = 0)";
            connection.query_row(sql, [table], |row| row.get(0)).unwrap_or(true)
        };
        let calls_cursor_function = self.functions.iter().any(|name| CURSOR_FUNCTIONS.contains(&&**name));
        (calls_cursor_function || self.stateful.iter().any(is_virtual)).then_some(Hazard::ConnectionState)
    }
}

/// The hazard in inserts of large rowids into `table`. Writes cannot store the largest rowid, but a file that 0.1.2 or
/// earlier restored may contain it.
pub(in crate::state) fn check_rowids(connection: &Connection, table: &str) -> Option<Hazard> {
    let has_largest = |rowid: &&str| {
        let sql = format!("SELECT EXISTS (SELECT 1 FROM {} WHERE {rowid} = {})", identifier(table), i64::MAX);
        connection.query_row(&sql, [], |row| row.get(0)).unwrap_or(false)
    };
    // A column can hide each of these names, so all of them have to agree.
    ["_rowid_", "rowid", "oid"].iter().all(has_largest).then(|| {
        Hazard::Random(format!(
            "table {table} has a row with rowid {}, after which SQLite picks random rowids on each member; delete \
             that row or change its rowid",
            i64::MAX
        ))
    })
}

/// The name of a column of `table` that has a random suffix: one that neither `sql` nor the other tables spell out.
fn random_column(connection: &Connection, table: &str, sql: &str) -> rusqlite::Result<Option<String>> {
    let mut columns = connection.prepare(
        "SELECT name FROM pragma_table_xinfo(?1) AS c WHERE name GLOB '*:[0-9]*'
         AND NOT EXISTS (SELECT 1 FROM sqlite_schema AS s WHERE instr(s.sql, c.name) AND (s.name <> ?1 OR ?2))",
    )?;
    // The definition of a table that already existed is the same on all members.
    let is_stored = !crate::sql::begins_with(sql, &["CREATE"]);
    let names = columns.query_map((table, is_stored), |row| row.get::<_, String>(0))?;
    let random = |name: String| {
        let (base, suffix) = name.rsplit_once(':')?;
        let is_random = suffix.parse::<u32>().ok()? > LAST_FIXED_SUFFIX && !sql.contains(&format!(":{suffix}"));
        is_random.then(|| base.to_owned())
    };
    Ok(names.collect::<rusqlite::Result<Vec<_>>>()?.into_iter().find_map(random))
}

fn add(names: &mut Vec<String>, name: &str) {
    if !names.iter().any(|known| known == name) {
        names.push(name.to_owned());
    }
}
