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
//! `doc/clients.md` in the repository describes the drivers, transactions, failover and limits.
//!
//! # Routes
//!
//! The module has no tables, so you can enable it one member at a time. It serves these routes on the cluster address
//! and the control socket. `Hrana::at` puts them below a prefix, and version 1 needs `Hrana::with_version_1`.
//!
//! | route | purpose |
//! |---|---|
//! | `GET /v2`, `GET /v3` | version check; needs no token |
//! | `POST /v1/execute`, `POST /v1/batch` | one statement or batch; errors have the HTTP status 400 or 500 |
//! | `POST /v2/pipeline`, `POST /v3/pipeline` | all eight request types |
//! | `POST /v3/cursor` | a batch whose results are lines of JSON |
//!
//! `rows_read` counts returned rows, not scanned ones. In version 1, a batch without conditions stops at its first
//! error and rolls back its transaction, because Django's backend ignores the errors of steps. A cursor's batch
//! completes before the response starts, so a slow reader holds no lock. Only a single query outside a transaction
//! streams, once its rows exceed 32 MiB. If it then fails, the last entry is its error, and the response is aborted.
//!
//! # Authentication
//!
//! The driver's auth token is a user's API token or an OIDC token. A revocation also rolls back the user's open
//! transactions. An open transaction keeps the permissions of the token that began it, until that expires. The audit
//! log has a line for each request, without its SQL, and another with the field `denied` if a statement exceeded the
//! permissions.
//!
//! # Streams
//!
//! Each response contains a *baton*, a random token that identifies the stream in the next request. It belongs to one
//! user, and works once.
//!
//! - A stream with a transaction, stored SQL, `legacy_alter_table` or `defer_foreign_keys` stays on the member that
//!   opened it. Other members forward its requests there. It is lost with that member, or after 30 s without a request.
//!   The client can then send `ROLLBACK` to continue without that state.
//! - Any other stream needs no state on the server, so every member can resume it from its baton at any time. Idle
//!   connections in a pool therefore never expire, and survive a failover. The member that accepted such a baton
//!   rejects its reuse for up to a minute. Later, or on another member, the baton opens a new stream.
//!
//! Most drivers close the stream after each statement outside a transaction. The member guards against the loss of its
//! state:
//!
//! - **`BEGIN` and `SAVEPOINT`** fail if the same request also closes the stream, as in the JavaScript and Python
//!   drivers. So does turning on `legacy_alter_table`, `ignore_check_constraints` or `query_only`.
//! - **Go's driver** closes the stream in a later request, so these three pragmas succeed and are then lost. The member
//!   that received `legacy_alter_table=ON` rejects a later rename that depends on it, for at least an hour. To keep a
//!   pragma, use a transaction or `db.Conn`.
//! - **`PRAGMA foreign_keys=OFF`** fails unless it is in a transaction, or a statement follows in the same request, as
//!   in the JavaScript driver's `client.migrate()`. Unlike in SQLite, the pragma takes effect after `BEGIN`. Below the
//!   URL suffix `/foreign-keys-off/`, it always succeeds.
//!
//! # Differences from Turso's servers
//!
//! Turso's `serverless` drivers work too. This server departs from their specification in these points, because other
//! drivers rely on its behaviour:
//!
//! | here | effect |
//! |---|---|
//! | `code` is the extended code; there is no `extended_code` | compare only the prefix with `SQLITE_CONSTRAINT` |
//! | a cursor has no final `replication_index` entry | none; `@libsql/hrana-client` would reject that entry |
//! | infinity is `1e999`, not null | Python's `libsql` and Go's `serverless` fail; select the value as text |
//! | a `SELECT` or `UPDATE` repeats the stream's `last_insert_rowid` | read that field only after an `INSERT` |
//!
//! # Error codes
//!
//! An HTTP error closes the stream and rolls its transaction back, immediately or at its timeout:
//!
//! | status | code | cause |
//! |---|---|---|
//! | 400 | `REQUEST_INVALID` | malformed body; nothing has run |
//! | 400 | `BATON_INVALID` | the baton is malformed, or another user's |
//! | 400 | `STREAM_EXPIRED` | the baton was already used |
//! | 401 | `UNAUTHORIZED` | the token is invalid or revoked |
//! | 403 | `FORBIDDEN` | the token is malformed, or its user has no SQL permissions |
//! | 413, 507 | `REQUEST_TOO_LARGE` | the body exceeds its limit or the memory budget |
//! | 429 | `TOO_MANY_REQUESTS` | too many streams or concurrent requests, or they hold the memory budget |
//! | 503 | `UNAVAILABLE` | the member is starting, stopping or waiting for an upgrade |
//! | 504 | `OUTCOME_UNKNOWN` | the stream's member failed while it had the request |
//!
//! Errors of single requests and statements leave the stream open:
//!
//! | code | cause |
//! |---|---|
//! | `SQLITE_ERROR`, `SQLITE_CONSTRAINT`, `SQLITE_MISMATCH`, `SQLITE_READONLY` | as in SQLite |
//! | `SQLITE_CONSTRAINT_UNIQUE`, `_PRIMARYKEY`, `_ROWID`, `_FOREIGNKEY` | SQLite's extended codes |
//! | `SQLITE_CONSTRAINT_NOTNULL`, `_CHECK`, `_TRIGGER`, `_DATATYPE` | the same |
//! | `SQLITE_TOOBIG`, `SQLITE_FULL` | a value or write is too large; the disk is full |
//! | `SQLITE_AUTH` | the statement cannot be replicated, or depends on a pragma that was lost with its stream |
//! | `SQLITE_BUSY` | a write conflict, or a timeout while waiting for the lock |
//! | `SQLITE_INTERRUPT` | the statement timed out or was cancelled |
//! | `FORBIDDEN` | the statement exceeds the user's permissions |
//! | `TRANSACTION_CLOSED` | the transaction was rolled back |
//! | `UNAVAILABLE` | there is no quorum; nothing was changed |
//! | `OUTCOME_UNKNOWN` | the write may have been committed |
//! | `RESPONSE_TOO_LARGE` | the rows exceed the limit or the memory budget |
//! | `TOO_MANY_REQUESTS` | other requests hold the memory budget; nothing was changed |
//! | `RESULT_LOST` | the write was committed, but its rows cannot be returned |
//! | `ARGS_INVALID` | a named argument is missing or unknown, or positional arguments meet `$2` before `$1` |
//! | `SQL_NOT_FOUND`, `SQL_ID_IN_USE`, `SQL_STORE_FULL` | wrong use of stored SQL |
//! | `STREAM_CLOSED` | the request follows a `close` |
//! | `INTERNAL` | see the daemon's log |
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

/// The limit of the results in a response that is not streamed.
const RESULT_LIMIT_DEFAULT: usize = 32 << 20;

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
    result_limit: Option<usize>,
}

impl Hrana {
    /// Serves `/v2` and `/v3` on the cluster address and the control socket, with the default limits.
    pub fn new() -> Hrana {
        let stream_timeout = Duration::from_secs(30);
        Hrana { prefix: String::new(), has_version_1: false, streams_max: 1024, stream_timeout, result_limit: None }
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
    /// fails with the code `RESPONSE_TOO_LARGE`, also in a cursor. By default, the limit is 32 MiB, and a cursor with
    /// only one query streams any number of rows.
    pub fn result_limit(mut self, bytes: usize) -> Hrana {
        self.result_limit = Some(bytes);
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
