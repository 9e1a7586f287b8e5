//! The reasons for which a work unit stops, and the errors that its caller gets.

use std::ffi::c_int;
use std::time::Duration;

use rusqlite::ffi;

use super::WorkUnit;
use crate::entry::{Error, Failure, REQUEST_BYTES_MAX, Shortage};
use crate::support::memory_budget::OverBudget;

/// Why a work unit has to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stopped {
    Deadline,
    /// The compiler needed too much stack or memory.
    TooComplex,
    Cancelled,
    /// The caller no longer waits for the result.
    Abandoned,
    Shutdown,
    /// An open transaction got no statement for this long.
    Idle(Duration),
    /// An open transaction has kept another write waiting for this long.
    Contended(Duration),
    /// The member no longer holds the write lock.
    LockLost,
    /// A closure that started without the write lock has tried to write.
    NeedsLock,
    /// The statements of a transaction have this many bytes, too many for a log entry.
    TooLarge(usize),
    /// A read has held the write-ahead log, which has passed this limit in bytes.
    WalLimit(u64),
    MemoryBudget(OverBudget),
    TempFileLimit(OverBudget),
    /// The system has rejected an allocation.
    NoMemory,
    /// The disk is full, or would be except for its reserve.
    NoSpace,
    /// A file access has failed, with this extended result code.
    Io(c_int),
    /// A page does not match its checksum.
    Corrupt,
}

impl Stopped {
    /// Whether the member lacked something, so that the same request may succeed later.
    pub fn is_shortage(self) -> bool {
        use Stopped::{Corrupt, Io, MemoryBudget, NoMemory, NoSpace, Shutdown, TempFileLimit};
        matches!(self, MemoryBudget(_) | TempFileLimit(_) | NoMemory | NoSpace | Io(_) | Corrupt | Shutdown)
    }

    pub(super) fn into_sqlite(self) -> rusqlite::Error {
        let code = match self {
            Stopped::NoMemory => ffi::SQLITE_NOMEM,
            Stopped::NoSpace => ffi::SQLITE_FULL,
            Stopped::Io(code) => code,
            Stopped::Corrupt => ffi::SQLITE_IOERR_DATA,
            _ => ffi::SQLITE_INTERRUPT,
        };
        rusqlite::Error::SqliteFailure(ffi::Error::new(code), None)
    }
}

impl WorkUnit {
    /// The error of `what`, such as "the read", after it was stopped for `reason`.
    pub fn error(&self, what: &'static str, reason: Stopped) -> Error {
        match reason {
            Stopped::Deadline => Error::TooLong { what, limit: self.timeout() },
            Stopped::Contended(limit) => Error::TooLong { what, limit },
            Stopped::TooLarge(size) => Error::TooLarge { what, size, limit: REQUEST_BYTES_MAX },
            Stopped::Corrupt => reason.into_sqlite().into(),
            reason => self.failure(reason).into(),
        }
    }

    /// The failure of a request that was stopped for `reason`.
    pub fn failure(&self, reason: Stopped) -> Failure {
        let cancelled = |reason: &str| Failure::Cancelled { reason: reason.to_owned() };
        match reason {
            Stopped::Deadline => Failure::TooLong { limit: self.timeout() },
            Stopped::TooComplex => Failure::Refused {
                message: "the statement is nested too deeply or expands too far, counting its subqueries, views, \
                          triggers and generated columns; split it into simpler statements"
                    .to_owned(),
            },
            Stopped::Cancelled => cancelled("an operator cancelled it"),
            Stopped::Abandoned => cancelled("its caller no longer waits for it"),
            Stopped::Shutdown => Shortage::Shutdown.into(),
            Stopped::Contended(limit) => Failure::TooLong { limit },
            Stopped::WalLimit(limit) => cancelled(&format!(
                "it held the write-ahead log while writes grew that past its limit of {} MiB; repeat or shorten the \
                 read, or raise --wal-limit (the limit is lower while disk space is short)",
                limit >> 20
            )),
            Stopped::Idle(_) | Stopped::LockLost | Stopped::NeedsLock | Stopped::TooLarge(_) => Failure::Conflict,
            Stopped::MemoryBudget(over) if over.is_temporary => Shortage::MemoryBudgetInUse.into(),
            Stopped::MemoryBudget(over) => Shortage::Lasting(&over.to_string()).into(),
            Stopped::TempFileLimit(over) if over.is_temporary => Shortage::TempFilesInUse.into(),
            Stopped::TempFileLimit(OverBudget { share, limit, .. }) => Shortage::Lasting(&format!(
                "the request needs more than {} MiB of temporary files, one client's share of the member's limit of \
                 {} MiB; sort or change fewer rows, or raise --temp-file-limit",
                share >> 20,
                limit >> 20
            ))
            .into(),
            Stopped::NoMemory => Shortage::Lasting(
                "the member that ran the request is out of memory; split the request, or give the member more memory",
            )
            .into(),
            Stopped::NoSpace => Shortage::Lasting(
                "the request does not fit on the disk of the member that ran it; split the request, or free up disk \
                 space",
            )
            .into(),
            // Another leader can run the request.
            Stopped::Corrupt => Shortage::Io.into(),
            Stopped::Io(code) => {
                tracing::warn!(error = %ffi::Error::new(code), "a request failed to read or write a database file");
                Shortage::Io.into()
            }
        }
    }
}

/// The error of a request for which an [`attempt`](super::attempt) has failed.
pub(crate) fn explain(error: rusqlite::Error) -> Error {
    let reason = match error.sqlite_extended_error_code().map(|code| (code & 0xff, code)) {
        Some((_, ffi::SQLITE_IOERR_DATA)) => return error.into(),
        Some((ffi::SQLITE_NOMEM, _)) => Stopped::NoMemory,
        Some((ffi::SQLITE_FULL, _)) => Stopped::NoSpace,
        Some((ffi::SQLITE_IOERR | ffi::SQLITE_CANTOPEN, code)) => Stopped::Io(code),
        _ => return error.into(),
    };
    WorkUnit::unlimited().failure(reason).into()
}
