//! Builder methods for the memory, disk space and time that requests may use.

use super::Builder;

/// # Resource limits
impl Builder {
    /// Sets how many bytes of memory all requests together may use on this member. Default: half of the memory that the
    /// machine, the cgroup and the resource limits allow, at most 1 GiB. Startup fails below 32 MiB.
    ///
    /// ```
    /// let daemon = microcluster::Daemon::builder("/var/lib/myapp").memory_budget(256 << 20);
    /// ```
    ///
    /// The budget counts request bodies, SQLite's allocations, rows, open transactions and unsent responses. One client
    /// gets at most 7/16 of it. A request beyond that fails with 507, or with 429 or 503 if a retry can succeed. The
    /// process needs more than the budget: for its code, caches, Raft, and the application's own data.
    #[doc(alias = "memory_limit")]
    pub fn memory_budget(mut self, bytes: u64) -> Self {
        self.application.settings.budgets.memory = Some(bytes);
        self
    }

    /// Sets how many bytes the temporary files of all statements together may have on this member. SQLite uses them for
    /// large sorts and index builds. One client can use 7/16 of them, and a statement beyond that fails. Default:
    /// 16 GiB. Startup fails below 1 MiB.
    pub fn temp_file_limit(mut self, bytes: u64) -> Self {
        self.application.settings.budgets.temp_files = Some(bytes);
        self
    }

    /// Sets the size in bytes of SQLite's write-ahead log from which this member stops the reads that keep the log from
    /// shrinking. Default: 128 MiB. Startup fails below 8 MiB.
    pub fn wal_limit(mut self, bytes: u64) -> Self {
        self.application.settings.budgets.wal = Some(bytes);
        self
    }

    /// Sets the deadlines of the writes and transactions that start on this member.
    pub fn write_timeouts(mut self, timeouts: crate::db::WriteTimeouts) -> Self {
        self.application.settings.write_timeouts = timeouts;
        self
    }

    /// Sets how many records of [tracked requests](crate::Action::tracked) and [keyed writes](crate::Once) the cluster
    /// keeps for one caller. Default: 100,000. Further requests get 429 until records expire. Startup fails at 0.
    pub fn operation_records_max(mut self, records: u64) -> Self {
        self.application.settings.operation_limits.records = records;
        self
    }

    /// Sets the total size in bytes of one caller's [records](Builder::operation_records_max). Default: 64 MiB. Startup
    /// fails below 128 KiB.
    pub fn operation_bytes_max(mut self, bytes: u64) -> Self {
        self.application.settings.operation_limits.bytes = bytes;
        self
    }

    /// Sets how long such a record stays after its request has ended. A later repetition runs again. Default: one day.
    /// Stored records keep the retention that they started with. Startup fails below one second, and above 365 days.
    pub fn operation_retention(mut self, retention: std::time::Duration) -> Self {
        self.application.settings.operation_limits.retention = retention;
        self
    }
}
