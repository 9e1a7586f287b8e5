//! The progress handler of a writing connection. It interrupts a stopped work unit, and enforces the
//! [step limits](crate::state::execution::replay::step_limits) on entries that have them.

use std::sync::Arc;

use rusqlite::limits::Limit;
use rusqlite::{Connection, ErrorCode, ffi};

use super::{Executor, Stop};
use crate::entry::VALUE_BYTES_MAX;
use crate::state::execution::authorizer::Guard;
use crate::state::execution::replay::step_limits::StepCounter;
use crate::state::work_unit;

/// SQLite calls the progress handler after this many steps of a statement.
const STEPS_PER_CHECK: u16 = 1_000;

/// The connection of an executor for its own progress handler, because rusqlite does not pass it there.
struct RawConnection(*mut ffi::sqlite3);

// SAFETY: only the progress handler has the pointer, and runs on the thread that uses the connection.
#[allow(unsafe_code)]
unsafe impl Send for RawConnection {}

impl RawConnection {
    /// As `Connection::set_limit`, for the length of a value.
    ///
    /// SQLite's documentation forbids a progress handler to modify its connection. But 0.1.2 lowered this limit here,
    /// at exactly these steps, and did not log which statements it stopped. SQLite has no other callback at these
    /// steps, so without this call a replay of that version's log could commit a write that had failed.
    #[allow(unsafe_code)]
    fn limit_values(&self, bytes: i32) {
        // SAFETY: the connection owns the handler, so it is open. The call stores a number that SQLite reads again for
        // each value, as when a program changes the limit between two rows of a statement.
        unsafe { ffi::sqlite3_limit(self.0, ffi::SQLITE_LIMIT_LENGTH, bytes) };
    }
}

/// Installs the progress handler.
pub(super) fn install(connection: &mut Connection, work: Arc<StepCounter>, guard: Guard) -> rusqlite::Result<()> {
    // SAFETY: see `RawConnection::limit_values`, which is the only use.
    #[allow(unsafe_code)]
    let raw = RawConnection(unsafe { connection.handle() });
    let must_end = move || {
        let may_continue = work.add(STEPS_PER_CHECK.into());
        if let Some(bytes) = work.recursion_value_bytes_max().filter(|_| guard.is_recursive()) {
            raw.limit_values(i32::try_from(bytes).unwrap_or(i32::MAX).min(VALUE_BYTES_MAX));
        }
        !may_continue || work_unit::should_stop()
    };
    connection.progress_handler(STEPS_PER_CHECK.into(), Some(must_end))
}

impl Executor {
    /// Restores the limit of a value after a statement, and explains a failure that the lower limit has caused.
    pub(super) fn end_recursion(&self, ran: Result<(), Stop>) -> Result<(), Stop> {
        if !self.guard.is_recursive() {
            return ran;
        }
        let limit = self.connection.set_limit(Limit::SQLITE_LIMIT_LENGTH, VALUE_BYTES_MAX)?;
        match ran {
            Err(Stop::Sqlite(error))
                if error.sqlite_error_code() == Some(ErrorCode::TooBig) && limit < VALUE_BYTES_MAX =>
            {
                Err(Stop::refused(
                    "the SQL kept the database busy for too long: a recursive query went through too many large \
                     values and was interrupted; give the recursion an end, or split it into smaller requests",
                ))
            }
            ran => ran,
        }
    }
}
