//! Keeps the stored outcomes of keyed writes in step with the data that a restore brings.
//!
//! The cluster keeps its table of keys, so no write runs twice. But a repetition must not report a success that the
//! restore has undone. The preparation therefore copies the file's keys into a table that stays in the file, and the
//! statements of the restore's entry compare the two.

use rusqlite::Connection;

use crate::entry::{Failure, Outcome, Statement, Undone};

/// The keys in a restore file.
#[derive(Debug, Default)]
pub struct KeyedWrites {
    /// The name of their copy; `None` for a file without keys.
    copy: Option<String>,
}

impl KeyedWrites {
    /// The table of the keys.
    pub const TABLE: &str = "core_cluster_idempotency_keys";

    /// Copies the keys in a file that still has the tables of its cluster.
    pub fn copy(&mut self, file: &Connection) -> rusqlite::Result<()> {
        if !file.table_exists(None, KeyedWrites::TABLE)? {
            return Ok(());
        }
        // Random, so that no application has it.
        let copy = self.copy.insert(format!("restored_{:016x}_keys", rand::random::<u64>()));
        file.execute_batch(&format!(
            "CREATE TABLE {copy} (name PRIMARY KEY, number, statements, outcome) WITHOUT ROWID;
             INSERT INTO {copy} SELECT name, number, statements, outcome FROM {}",
            KeyedWrites::TABLE
        ))
    }

    /// The statements for the restore's entry, one for each range of the cluster's rows. A write that the file lacks
    /// becomes `absent`. Any other gets the outcome that it has in the file, which also reverts the marks of a restore
    /// that is undone. A stored failure has written nothing, and stays.
    pub fn statements(&self, id_ranges: &[(i64, i64)], absent: Undone) -> Vec<Statement> {
        let (table, absent) = (KeyedWrites::TABLE, literal(Failure::Undone(absent)));
        let outcome = match &self.copy {
            None => absent,
            Some(copy) => format!(
                "ifnull((SELECT f.outcome FROM {copy} f WHERE f.name = {table}.name AND f.number IS {table}.number \
                 AND f.statements = {table}.statements), {absent})"
            ),
        };
        let marks = [true, false].map(|is_certain| literal(Failure::Undone(Undone { is_certain }))).join(", ");
        // The first byte is the variant, and `Outcome::Done` is the first one.
        let was_applied = format!("(outcome < x'01' OR outcome IN ({}, {marks}))", literal(Failure::ResultLost));
        let sql = format!(
            "UPDATE {table} SET outcome = {outcome} WHERE id BETWEEN ?1 AND ?2 AND {was_applied} \
             AND outcome <> {outcome}"
        );
        let updates = id_ranges.iter().map(|(first, last)| Statement::new(sql.as_str()).bind(*first).bind(*last));
        updates.chain(self.copy.iter().map(|copy| Statement::new(format!("DROP TABLE {copy}")))).collect()
    }
}

/// The stored form of a failure, as an SQL literal.
fn literal(failure: Failure) -> String {
    // Encoding an enum into a vector cannot fail.
    let bytes = postcard::to_stdvec(&Outcome::Failed(failure)).unwrap_or_default();
    format!("x'{}'", bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>())
}
