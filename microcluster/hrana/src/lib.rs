//! Serves a [microcluster] database to libSQL drivers, such as `@libsql/client`, Python's `libsql` and Go's
//! `libsql-client-go`, and so to the ORMs that build on them.
//!
//! The crate implements [Hrana over HTTP], versions 1 to 3, in JSON. Clients connect to any member's cluster address
//! with a user's bearer token, and their SQL runs with that user's SQL permissions.
//!
//! ```
//! use microcluster::Daemon;
//! use microcluster_hrana::Hrana;
//!
//! let daemon = Daemon::builder("/var/lib/myapp").module(Hrana::new());
//! # let _ = daemon;
//! ```
//!
//! `doc/hrana.md` in the repository describes transactions, failover, limits and error codes.
//!
//! [Hrana over HTTP]: https://github.com/tursodatabase/libsql/blob/main/docs/HRANA_3_SPEC.md

mod baton;
mod error;
mod request;
mod response;
mod routes;
mod stream;
mod streams;

use std::sync::Arc;
use std::time::Duration;

use microcluster::{Module, Server};

use streams::Streams;

/// The settings of the Hrana module. Add it with [`Builder::module`](microcluster::Builder::module).
///
/// The module has no tables, so members can enable and disable it one at a time.
#[doc(alias("libsql", "turso", "sqld"))]
#[derive(Clone, Debug)]
#[must_use]
pub struct Hrana {
    prefix: String,
    has_version_1: bool,
    streams_max: usize,
    stream_timeout: Duration,
    result_limit: usize,
}

impl Hrana {
    /// Serves `/v2` and `/v3` on the cluster address and the control socket, with the default limits.
    pub fn new() -> Hrana {
        let stream_timeout = Duration::from_secs(30);
        Hrana { prefix: String::new(), has_version_1: false, streams_max: 1024, stream_timeout, result_limit: 32 << 20 }
    }

    /// Also serves `/v1/execute` and `/v1/batch`, which Django's backend needs. They are off by default, because many
    /// applications have their own routes below `/v1`.
    pub fn with_version_1(mut self) -> Hrana {
        self.has_version_1 = true;
        self
    }

    /// Serves the routes below a path, for an application whose own routes would collide. With `at("sql")`, the
    /// drivers' URL is `https://HOST:PORT/sql/`. Use the same path on all members.
    pub fn at(mut self, prefix: impl Into<String>) -> Hrana {
        self.prefix = prefix.into();
        self
    }

    /// Sets how many streams a member keeps open. One user gets at most 8/9 of those that the others leave, and then a
    /// 429. Default: 1,024.
    pub fn streams_max(mut self, count: usize) -> Hrana {
        self.streams_max = count;
        self
    }

    /// Sets how long a member keeps an idle stream that has a transaction, stored SQL or changed pragmas. Default:
    /// 30 s. A transaction with the write lock also has the daemon's
    /// [write timeouts](microcluster::db::WriteTimeouts).
    pub fn stream_timeout(mut self, timeout: Duration) -> Hrana {
        self.stream_timeout = timeout;
        self
    }

    /// Sets the approximate maximum size of the results in one response, in bytes. A statement whose rows exceed it
    /// fails with the code `RESPONSE_TOO_LARGE`. Default: 32 MiB.
    pub fn result_limit(mut self, bytes: usize) -> Hrana {
        self.result_limit = bytes;
        self
    }
}

impl Default for Hrana {
    fn default() -> Hrana {
        Hrana::new()
    }
}

impl From<Hrana> for Module {
    fn from(settings: Hrana) -> Module {
        let server =
            Server::core_api().serve_unix().resources(routes::resources(&settings.prefix, settings.has_version_1));
        Module::new("hrana").shared(Arc::new(Streams::new(settings))).server("hrana", server)
    }
}
