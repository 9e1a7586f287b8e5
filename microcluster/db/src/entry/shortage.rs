//! The rejection of a request for which a member lacks memory, disk space or the time before its shutdown.
//!
//! It is stored and sent as `Failure::Refused`, which every version can decode, and is recognised by its message.
//! These messages are therefore a format between versions, and must not change, even if a flag gets another name.

use super::error::Error;

const LASTING: &str = "insufficient resources: ";
const MEMORY_BUDGET_IN_USE: &str = "other requests are using this client's share of the member's --memory-budget";
const TEMP_FILES_IN_USE: &str = "other requests are using this client's share of the member's --temp-file-limit";
const IO: &str = "a member failed to read or write a database file, and has logged the cause";
const SHUTDOWN: &str = "the member that ran the write is shutting down";

/// What a request lacks.
#[derive(Clone, Copy)]
pub enum Shortage<'a> {
    /// A retry fails too, for this reason.
    Lasting(&'a str),
    MemoryBudgetInUse,
    TempFilesInUse,
    Io,
    Shutdown,
}

impl Shortage<'_> {
    pub(super) fn message(self) -> String {
        match self {
            Shortage::Lasting(reason) => format!("{LASTING}{reason}"),
            Shortage::MemoryBudgetInUse => MEMORY_BUDGET_IN_USE.to_owned(),
            Shortage::TempFilesInUse => TEMP_FILES_IN_USE.to_owned(),
            Shortage::Io => IO.to_owned(),
            Shortage::Shutdown => SHUTDOWN.to_owned(),
        }
    }
}

/// The error for a `Failure::Refused`.
pub(super) fn rejection(message: String) -> Error {
    match [MEMORY_BUDGET_IN_USE, TEMP_FILES_IN_USE, IO, SHUTDOWN].into_iter().find(|detail| *detail == message) {
        Some(detail) => Error::Busy { detail },
        None if message.starts_with(LASTING) => Error::NoRoom { message },
        None => Error::Refused { message },
    }
}
