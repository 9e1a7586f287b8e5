//! The defaults of a daemon: the number of voters, the heartbeat interval, the hook and drain timeouts, and others.

use std::path::PathBuf;
use std::time::Duration;

use super::{RoleCounts, Settings};

impl Default for RoleCounts {
    /// Three voters survive the loss of one; stand-bys have the log and replace a voter immediately.
    fn default() -> Self {
        RoleCounts { voters: 3, stand_bys: 3 }
    }
}

impl Settings {
    pub fn new(state_dir: PathBuf) -> Self {
        Settings {
            state_dir,
            version: env!("CARGO_PKG_VERSION").into(),
            heartbeat_interval: Duration::from_secs(10),
            verify_interval: Duration::from_secs(24 * 3600),
            requests_max: 4096,
            drain_timeout: Duration::from_secs(5),
            hook_timeout: Duration::from_secs(60),
            has_built_in_ca: false,
            pending_timeout: Duration::from_secs(60),
            extra_response_time: Duration::ZERO,
            sqlite: u64::from(rusqlite::version_number().unsigned_abs()),
            ..Settings::default()
        }
    }
}
