//! Observes what a write of a transaction does beyond its result, so that a session can report it as SQLite does.

use std::sync::atomic::Ordering;

use rusqlite::ffi;

use super::{Analysis, TransactionExecutor};
use crate::state::execution::executor::Stop;

/// No write may insert this rowid.
const NO_ROWID: i64 = i64::MAX;

/// The second operand of SQLite's instructions `Halt` and `HaltIfNull` for the conflict resolution `FAIL`.
const FAIL: i32 = 3;

/// The effects of a statement, before the executor has undone a failed one.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Effects {
    /// The rowid that it inserted last, or 0.
    pub rowid: i64,
    /// The result of `changes()`.
    pub changes: u64,
    /// SQLite's extended result code, if it failed.
    pub code: Option<i32>,
    /// It or its triggers have changed rows, and the transaction is still open.
    pub has_written: bool,
}

impl TransactionExecutor {
    /// The effects of the last write of a closure.
    pub fn take_effects(&self) -> Effects {
        self.effects.take()
    }

    /// The rowids that the update hook has reported for the last write of a closure. `None` if there were too many.
    pub fn take_written_rows(&self) -> Option<Vec<i64>> {
        self.written_rows.take()
    }

    /// Whether `sql` resolves the violation with this code and message by `FAIL`. SQLite tells that only through the
    /// compiled program, which includes those of the triggers.
    pub fn resolves_by_fail(&self, sql: &str, code: Option<i32>, message: &str) -> rusqlite::Result<bool> {
        let start = crate::sql::tokens(sql).find(|(_, token)| *token != ";").map_or(0, |(start, _)| start);
        self.as_engine(|connection| {
            let mut program = connection.prepare(&format!("EXPLAIN {}", &sql[start..]))?;
            let (mut instructions, mut loaded) = (program.raw_query(), None);
            while let Some(row) = instructions.next()? {
                let opcode: String = row.get("opcode")?;
                let text = row.get::<_, String>("p4").ok();
                if opcode.starts_with("Halt") && row.get("p1").ok() == code && row.get::<_, i32>("p2")? == FAIL {
                    // `RAISE` loads its message in the instruction before. A computed one could be any.
                    if text.as_ref().or(loaded.as_ref()).is_none_or(|text| message.ends_with(text)) {
                        return Ok(true);
                    }
                }
                loaded = text.filter(|_| opcode == "String8");
            }
            Ok(false)
        })
    }

    pub(super) fn observe(&self, analysis: &Analysis, run: impl FnOnce() -> Result<(), Stop>) -> Result<(), Stop> {
        let (earlier_rowid, earlier_total) = (self.last_insert_rowid(), self.connection.total_changes());
        // Otherwise a new row with the earlier rowid would look like no new row.
        if analysis.counts_changes && !analysis.asks_for_connection_state {
            self.set_last_insert_rowid(NO_ROWID);
        }
        self.rowids.has_any.store(false, Ordering::Relaxed);
        *self.rowids.listed.lock() = Some(Vec::new());
        let ran = run();
        self.written_rows.set(self.rowids.listed.lock().take());
        let rowid = Some(self.last_insert_rowid()).filter(|rowid| *rowid != NO_ROWID);
        self.set_last_insert_rowid(rowid.unwrap_or(earlier_rowid));
        // The hook misses tables without rowids, and the total misses the failed statement of a trigger.
        let has_written =
            self.rowids.has_any.load(Ordering::Relaxed) || self.connection.total_changes() != earlier_total;
        self.effects.set(Effects {
            rowid: rowid.unwrap_or_default(),
            changes: self.connection.changes(),
            code: if let Err(Stop::Sqlite(error)) = &ran { error.sqlite_extended_error_code() } else { None },
            has_written: has_written && self.is_in_transaction(),
        });
        ran
    }

    #[allow(unsafe_code)]
    fn set_last_insert_rowid(&self, rowid: i64) {
        // SAFETY: the connection is open, and only this thread uses it.
        unsafe { ffi::sqlite3_set_last_insert_rowid(self.connection.handle(), rowid) }
    }
}
