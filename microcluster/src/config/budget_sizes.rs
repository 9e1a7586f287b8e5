//! The sizes that the application or the operator has set for a member's budgets.

use microcluster_db::internal::Budgets;
use microcluster_db::internal::support::memory_budget::MemoryBudget;

/// In bytes; `None` selects the default.
#[derive(Clone, Copy, Debug, Default)]
pub struct BudgetSizes {
    pub memory: Option<u64>,
    pub temp_files: Option<u64>,
    pub wal: Option<u64>,
}

impl BudgetSizes {
    /// The budgets with these sizes, and the defaults for the others.
    pub(crate) fn budgets(self) -> Budgets {
        let default = Budgets::default();
        let memory = self.memory.map(|bytes| MemoryBudget::new(usize::try_from(bytes).unwrap_or(usize::MAX)));
        Budgets {
            memory: memory.unwrap_or(default.memory),
            temp_file_bytes: self.temp_files.unwrap_or(default.temp_file_bytes),
            wal_bytes: self.wal.unwrap_or(default.wal_bytes),
        }
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        for (setting, size, least_mib) in [
            ("--memory-budget (Builder::memory_budget)", self.memory, 32),
            ("--temp-file-limit (Builder::temp_file_limit)", self.temp_files, 1),
            ("--wal-limit (Builder::wal_limit)", self.wal, 8),
        ] {
            if let Some(bytes) = size.filter(|bytes| *bytes < least_mib << 20) {
                return Err(format!(
                    "{setting} is {bytes} bytes, too little for ordinary requests; set at least {least_mib}MiB"
                ));
            }
        }
        Ok(())
    }
}
