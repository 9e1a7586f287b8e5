//! The logged writes that a binary cannot apply, and the operator's ways past them.

use std::fmt;

use crate::entry::{LogEntries, LogId};

/// Writes that have succeeded in their first run, and fail with this binary.
#[derive(Clone, Debug)]
pub struct UnrepeatableWrites {
    /// From the entry of the first write to that of the last.
    pub(crate) entries: LogEntries,
    count: u64,
    /// The statement at which the first write fails, without its values.
    statement: String,
    cause: String,
    /// The first write needs a name that this binary lacks, and the binary declares none of the application's.
    lacks_functions: bool,
    is_tool: bool,
}

impl UnrepeatableWrites {
    pub(crate) fn one(
        entry: LogEntries,
        statement: String,
        cause: String,
        lacks_functions: bool,
    ) -> UnrepeatableWrites {
        UnrepeatableWrites { entries: entry, count: 1, statement, cause, lacks_functions, is_tool: false }
    }

    /// Adds a later write.
    pub(crate) fn add(&mut self, log_id: LogId) {
        self.entries.extend_to(log_id);
        self.count += 1;
    }

    /// Words the advice for a command-line tool. Unlike a daemon, it may lack functions although its release is right.
    pub(crate) fn advise_for_tool(&mut self) {
        self.is_tool = true;
    }
}

impl fmt::Display for UnrepeatableWrites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let UnrepeatableWrites { entries, count, statement, cause, lacks_functions, is_tool } = self;
        let (first, last) = entries.index_range();
        write!(f, "this binary cannot apply log entry {first} ({cause}) in: {statement}. ")?;
        match count - 1 {
            0 => {}
            1 => write!(f, "It also cannot apply a later write, in log entry {last}. ")?,
            later => write!(f, "It also cannot apply {later} later writes, up to log entry {last}. ")?,
        }
        f.write_str(if *is_tool && *lacks_functions {
            "This program has no SQL functions of the application; microctl never has them. First run the command with \
             the application's own command-line tool, from the release that wrote it. Only if no such tool can apply \
             the log,"
        } else {
            "First try the release of the application that wrote it, with its SQL functions registered and declared. \
             Otherwise"
        })?;
        let writes = if *count == 1 { "the write".to_owned() } else { format!("these {count} writes") };
        write!(f, " add the option `--skip-entry {entries}` to drop {writes}, which may have been acknowledged")
    }
}
