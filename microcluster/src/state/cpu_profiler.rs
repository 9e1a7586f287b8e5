//! The CPU profiler that an application can provide for bug reports.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;

/// Samples the process for the given time, and returns folded stacks.
type Sample = dyn Fn(Duration) -> Result<String, String> + Send + Sync;

/// The application's CPU profiler.
pub(crate) struct CpuProfiler {
    pub sample: Box<Sample>,
    /// Locked while a profile is running.
    pub lock: Arc<Mutex<()>>,
}
