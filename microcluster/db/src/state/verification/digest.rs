//! Digests of the state, for comparing members. At a mark in the log, each member pins its state and hashes and checks
//! it while writes continue.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

// Faster than `sha2` on a CPU without SHA instructions.
use data_encoding::HEXLOWER;
use ring::digest::{Context, SHA256};
use rusqlite::Connection;
use rusqlite::types::ValueRef;

use super::scrub;
use crate::entry::is_local_fault;
use crate::sql::identifier;
use crate::state::disk::corruption::means_corruption;
use crate::state::divergence;
use crate::state::dump::{columns, is_without_rowid};
use crate::state::replica::Replica;
use crate::state::replica::digests::{Digest, TableSums};
use crate::state::replica::wal_status::Holder;
use crate::state::snapshot::PinnedSnapshot;
use crate::state::state_file;
use crate::state::work_unit::without_depth_limit;
use crate::support::errors::chain;
use crate::support::progress::Step;
use crate::support::worker;

/// Short values are hashed together, because each call has an overhead.
const BUFFER_BYTES: usize = 16 << 10;

/// Pins the present state of the file at `path`, which is that of `index`, and computes its digest on another thread.
pub(crate) fn start(index: u64, path: PathBuf, shared: &Arc<Replica>) {
    // A member that catches up passes many old marks, whose digests are not needed.
    let Ok(running) = Arc::clone(&shared.digests.running).try_acquire_owned() else { return };
    if shared.corruption.verdict().is_some() {
        shared.corruption.request_check();
    }
    shared.digests.set(index, Digest::Pending, None);
    let (hold, step) = (shared.wal.hold(Holder::Verification), shared.steps.start("verifying its database", 0));
    let pinned = match shared.check_sound().and_then(|()| PinnedSnapshot::take(&shared.readers)) {
        Ok(pinned) => pinned,
        Err(error) => return shared.digests.set(index, unreadable(shared, &error), None),
    };
    let replica = Arc::clone(shared);
    let work = move || {
        let _running = (running, hold);
        if let Err(error) = scrub::check_log(&replica) {
            return replica.digests.set(index, unreadable(&replica, &error), None);
        }
        let hashed = pinned.read(|connection| without_depth_limit(|| digest(connection, &step)));
        match hashed.and_then(|hash| Ok((hash, scrub::check_view(&replica, pinned, &step.meter(), || false)?))) {
            Ok(((hash, sums), findings)) => match make_durable(&path, &replica) {
                Ok(()) => replica.digests.set(index, Digest::Done(hash), Some((findings, sums))),
                Err(error) => replica.digests.set(index, unreadable(&replica, &error), None),
            },
            Err(error) => replica.digests.set(index, unreadable(&replica, &error), None),
        }
    };
    // Not joined: the thread has its own connection, and exits when it is done.
    if let Err(error) = worker::detach("checksum", work) {
        shared.digests.set(index, unreadable(shared, &error), None);
    }
}

/// Syncs the compared entries, because the comparison's verdict is stored, and clears any earlier divergence. If a
/// power loss undid these entries, another binary could apply them differently under that verdict.
fn make_durable(path: &Path, shared: &Replica) -> io::Result<()> {
    match state_file::sync(path, &shared.disk) {
        // The file that has replaced it was synced first.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        synced => synced,
    }
}

/// Whether an error shows a corrupt state, or only leaves the digest unknown.
fn unreadable(shared: &Replica, error: &(dyn std::error::Error + 'static)) -> Digest {
    if means_corruption(error) {
        shared.corruption.report(chain(error));
    }
    if let Some(reason) = shared.corruption.reason() {
        return Digest::Damaged(reason);
    }
    tracing::warn!(error = chain(error), "cannot compute a digest of the state");
    Digest::Unknown
}

/// The hash of the whole state, and the checksum of the current table.
#[derive(Clone)]
struct Hashes {
    state: Context,
    table: u32,
    buffer: Vec<u8>,
}

impl Hashes {
    fn new() -> Hashes {
        Hashes { state: Context::new(&SHA256), table: 0, buffer: Vec::new() }
    }

    fn update(&mut self, bytes: impl AsRef<[u8]>) {
        for chunk in bytes.as_ref().chunks(BUFFER_BYTES) {
            self.buffer.extend_from_slice(chunk);
            if self.buffer.len() >= BUFFER_BYTES {
                self.flush();
            }
        }
    }

    fn flush(&mut self) {
        self.table = crc32c::crc32c_append(self.table, &self.buffer);
        self.state.update(&self.buffer);
        self.buffer.clear();
    }

    fn finish(mut self) -> String {
        self.flush();
        HEXLOWER.encode(self.state.finish().as_ref())
    }

    /// Adds the bytes since the last call to the checksum of `table`.
    fn assign_to(&mut self, table: &str, sums: &mut TableSums) {
        self.flush();
        let sum = sums.entry(table.to_owned()).or_default();
        *sum = sum.wrapping_add(std::mem::take(&mut self.table));
    }
}

/// The digest of the state that `connection` sees. Reads the tables in the order of their names, and the rows in the
/// order of their keys, so the digest does not depend on their places in the file.
fn digest(connection: &Connection, step: &Step) -> rusqlite::Result<(String, TableSums)> {
    let (mut hash, mut sums) = (Hashes::new(), TableSums::new());
    let mut tables: Vec<String> = Vec::new();
    let mut schema = connection.prepare(
        "SELECT type, name, sql, rootpage > 0, tbl_name FROM sqlite_schema WHERE name <> ?1 ORDER BY name, type",
    )?;
    let mut rows = schema.query([divergence::TABLE])?;
    while let Some(row) = rows.next()? {
        for column in 0..3 {
            feed(&mut hash, row.get_ref(column)?);
        }
        hash.assign_to(&String::from_utf8_lossy(row.get_ref(4)?.as_bytes()?), &mut sums);
        // The content of a virtual table is in ordinary tables.
        if row.get_ref(0)?.as_str()? == "table" && row.get(3)? {
            tables.push(row.get(1)?);
        }
    }
    for table in tables {
        feed(&mut hash, ValueRef::Text(table.as_bytes()));
        feed_table(connection, &table, &mut hash, step)?;
        hash.assign_to(&table, &mut sums);
    }
    Ok((hash.finish(), sums))
}

/// Hashes all columns, as released versions do. If SQLite cannot compute a generated column (it depends on itself,
/// calls an unknown function, or fails for a row), only the columns that are stored in the file are hashed.
fn feed_table(connection: &Connection, table: &str, hash: &mut Hashes, step: &Step) -> rusqlite::Result<()> {
    let before = hash.clone();
    match feed_rows(connection, table, "*", hash, step) {
        Err(error) if !is_local_fault(&error) && !means_corruption(&error) => {
            *hash = before;
            let stored = columns(connection, table)?.into_iter().filter(|column| !column.is_virtual);
            let names: Vec<String> = stored.map(|column| identifier(&column.name)).collect();
            feed_rows(connection, table, &names.join(","), hash, step)
        }
        result => result,
    }
}

fn feed_rows(
    connection: &Connection,
    table: &str,
    columns: &str,
    hash: &mut Hashes,
    step: &Step,
) -> rusqlite::Result<()> {
    let name = identifier(table);
    // NOT INDEXED reads the table itself instead of an index. Tables without a rowid are in the order of their key.
    let sql = if is_without_rowid(connection, table)? {
        format!("SELECT {columns} FROM {name}")
    } else if table.starts_with("sqlite_stat") {
        // ANALYZE visits the tables in an order that depends on the connection. So the rows are the same on all
        // members, but not their rowids.
        let order = if table == "sqlite_stat1" { "tbl, idx, stat" } else { "tbl, idx, nlt, sample" };
        format!("SELECT * FROM {name} NOT INDEXED ORDER BY {order}")
    } else {
        format!("SELECT _rowid_, {columns} FROM {name} NOT INDEXED ORDER BY _rowid_")
    };
    let mut statement = connection.prepare(&sql)?;
    let width = statement.column_count();
    let mut rows = statement.query([])?;
    while let Some(row) = rows.next()? {
        let mut bytes = 0;
        for column in 0..width {
            let value = row.get_ref(column)?;
            bytes += size_of::<u64>() + value.as_bytes().map_or(0, <[u8]>::len);
            feed(hash, value);
        }
        step.advance(bytes as u64);
    }
    Ok(())
}

fn feed(hash: &mut Hashes, value: ValueRef<'_>) {
    let (kind, bytes): (u8, &[u8]) = match value {
        ValueRef::Null => (0, &[]),
        ValueRef::Integer(value) => return hash.update([&[1][..], &value.to_le_bytes()].concat()),
        ValueRef::Real(value) => return hash.update([&[2][..], &value.to_bits().to_le_bytes()].concat()),
        ValueRef::Text(bytes) => (3, bytes),
        ValueRef::Blob(bytes) => (4, bytes),
    };
    hash.update([kind]);
    hash.update((bytes.len() as u64).to_le_bytes());
    hash.update(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(connection: &Connection) -> rusqlite::Result<String> {
        let step = Step::unlisted("", 0);
        Ok(super::digest(connection, &step)?.0)
    }

    /// Members of different versions compare these values.
    #[test]
    fn the_buffer_changes_neither_the_hash_nor_the_checksums() {
        use sha2::{Digest as _, Sha256};
        let (mut hash, mut sums, mut all) = (Hashes::new(), TableSums::new(), Vec::new());
        for (table, step) in [("a", 1), ("b", 9), ("c", BUFFER_BYTES), ("d", 2 * BUFFER_BYTES + 1)] {
            let bytes: Vec<u8> = (step..step + 3 * BUFFER_BYTES + 7).map(|n| (n % 251) as u8).collect();
            bytes.chunks(step).for_each(|value| hash.update(value));
            hash.assign_to(table, &mut sums);
            assert_eq!(sums[table], crc32c::crc32c(&bytes));
            all.extend(bytes);
        }
        assert_eq!(hash.finish(), HEXLOWER.encode(&Sha256::digest(all)));
    }

    fn database(sql: &str) -> String {
        let connection = Connection::open_in_memory().unwrap();
        connection
            .execute_batch("CREATE TABLE t(a PRIMARY KEY, b); CREATE TABLE w(k PRIMARY KEY, v) WITHOUT ROWID")
            .unwrap();
        connection.execute_batch(sql).unwrap();
        digest(&connection).unwrap()
    }

    #[test]
    fn the_digest_depends_only_on_the_rows() {
        let direct = database("INSERT INTO t VALUES (1, 'x'), (2, 'y'); INSERT INTO w VALUES ('a', 1), ('b', 2)");
        let detour = database(
            "INSERT INTO w VALUES ('b', 2), ('a', 1), ('c', 3); DELETE FROM w WHERE k = 'c';
             INSERT INTO t VALUES (1, 'x'), (2, 'z'), (3, zeroblob(100000)); DELETE FROM t WHERE a = 3;
             UPDATE t SET b = 'y' WHERE a = 2",
        );
        assert_eq!(direct, detour);
    }

    #[test]
    fn statistics_are_compared_without_their_order() {
        let analyzed = |first: &str, second: &str| {
            let rows = "INSERT INTO t VALUES (1, 'x'), (2, 'y'); INSERT INTO w VALUES ('a', 1), ('b', 2)";
            database(&format!("{rows}; ANALYZE {first}; ANALYZE {second}"))
        };
        assert_eq!(analyzed("t", "w"), analyzed("w", "t"));
        assert_ne!(analyzed("t", "w"), analyzed("w", "w"));
    }

    #[test]
    fn rows_are_compared_although_a_generated_column_fails() {
        let with_row = |text: &str| {
            database(&format!("INSERT INTO t VALUES (1, '{text}'); ALTER TABLE t ADD COLUMN g AS (json(b))"))
        };
        assert_eq!(with_row("no JSON"), with_row("no JSON"));
        assert_ne!(with_row("no JSON"), with_row("neither"));
    }

    #[test]
    fn every_difference_changes_the_digest() {
        let base = "INSERT INTO t VALUES (1, 'x'); ";
        let mut digests = std::collections::BTreeSet::new();
        for more in [
            "",
            "INSERT INTO t VALUES (2, NULL)",
            "INSERT INTO t VALUES (2, '')",
            "INSERT INTO t VALUES (2, x'')",
            "INSERT INTO t VALUES (2, 1)",
            "INSERT INTO t VALUES (2, 1.0)",
            "INSERT INTO t VALUES (2, '1')",
            "UPDATE t SET rowid = 7",
            "INSERT INTO w VALUES (1, 1)",
            "CREATE INDEX i ON t(b)",
        ] {
            assert!(digests.insert(database(&format!("{base}{more}"))), "{more}");
        }
    }
}
