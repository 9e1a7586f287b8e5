//! A daemon's log levels.

use serde::{Deserialize, Serialize};

/// A daemon's log levels. A change lasts until the daemon restarts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct LogLevels {
    /// A level such as `info`, or per-module levels such as `warn,microcluster=debug`.
    pub levels: String,
}

impl LogLevels {
    /// Creates the value from a level filter.
    #[must_use]
    pub fn new(levels: impl Into<String>) -> LogLevels {
        LogLevels { levels: levels.into() }
    }
}
