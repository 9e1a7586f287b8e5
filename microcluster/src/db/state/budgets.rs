//! The memory and disk space that requests may use on a member.

use crate::config::BudgetSizes;
use crate::memory_budget::MemoryBudget;

/// The limits of one member. They reject requests, but never a committed entry.
#[derive(Clone, Debug)]
pub(crate) struct Budgets {
    pub memory: MemoryBudget,
    /// The total size of SQLite's temporary files.
    pub temp_file_bytes: u64,
    /// The size of the write-ahead log from which reads have to release it.
    pub wal_bytes: u64,
}

impl Budgets {
    /// The budgets with these sizes, and the defaults for the others.
    pub fn of(sizes: BudgetSizes) -> Budgets {
        let default = Budgets::default();
        let memory = sizes.memory.map(|bytes| MemoryBudget::new(usize::try_from(bytes).unwrap_or(usize::MAX)));
        Budgets {
            memory: memory.unwrap_or(default.memory),
            temp_file_bytes: sizes.temp_files.unwrap_or(default.temp_file_bytes),
            wal_bytes: sizes.wal.unwrap_or(default.wal_bytes),
        }
    }
}

impl Default for Budgets {
    fn default() -> Self {
        Budgets { memory: MemoryBudget::default(), temp_file_bytes: 16 << 30, wal_bytes: 128 << 20 }
    }
}
