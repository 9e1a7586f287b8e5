//! Connects [`Connection::open`](crate::Connection::open) to a daemon.

use std::path::Path;

use microcluster::{Builder, Handle, LazyDatabase, RunError};

pub use crate::migration::migrate;
use crate::{registry, runtime};

/// Starts a daemon on threads of its own, and makes `path` name its database. Blocks until the daemon is
/// [ready for queries](Builder::start_ready). No file is created at `path`.
///
/// # Errors
/// Fails if the daemon cannot start, or a migration fails.
pub fn start(path: impl AsRef<Path>, daemon: Builder) -> Result<Handle, RunError> {
    attach(path, daemon.lazy_database());
    block_on(daemon.start_ready())
}

/// Makes `path` name the database of a daemon that the application starts itself. Pass its `Builder`, `State` or
/// [`LazyDatabase`]. Connections that are already open keep their database.
///
/// A statement in a transaction takes up to 50 ms longer while all threads of that daemon's runtime are blocked, so
/// call from `spawn_blocking` there, or prefer [`start`].
pub fn attach(path: impl AsRef<Path>, daemon: impl Into<LazyDatabase>) {
    registry::insert(path.as_ref(), daemon.into());
}

/// Runs a future on the threads of [`start`], and waits for it. With it, a service without an async runtime can call
/// [`Handle::shutdown`] and [`Handle::wait`].
pub fn block_on<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> T {
    runtime::wait_for(&runtime::DAEMONS, future)
}
