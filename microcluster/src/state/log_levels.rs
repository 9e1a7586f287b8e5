//! The application's log levels, which can be changed at runtime.

use std::sync::Arc;

/// Changes the levels if some are given, and returns those in force.
type Change = dyn Fn(Option<&str>) -> Result<String, String> + Send + Sync;

/// How the application changes the levels of its log.
#[derive(Clone)]
pub(crate) struct LogLevels(pub Arc<Change>);
