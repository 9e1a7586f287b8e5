//! The memory and disk space that requests may use on a member.

use crate::support::memory_budget::MemoryBudget;

/// The limits of one member. They reject requests, but never a committed entry.
#[derive(Clone, Debug)]
#[allow(missing_docs)]
pub struct Budgets {
    pub memory: MemoryBudget,
    /// The total size of SQLite's temporary files.
    pub temp_file_bytes: u64,
    /// The size of the write-ahead log from which reads have to release it.
    pub wal_bytes: u64,
}

impl Default for Budgets {
    fn default() -> Self {
        Budgets { memory: MemoryBudget::default(), temp_file_bytes: 16 << 30, wal_bytes: 128 << 20 }
    }
}
